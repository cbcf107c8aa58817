//! Which points an archive can restore, and which of its objects are no longer needed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::group::{Chain, Group};
use super::layout::{GroupId, Mark, Object};
use super::{Archive, ArchiveError, REQUESTS_AT_ONCE};
use crate::format::{Route, ShardId, StoreInfo};

/// What an archive had when it was listed, from [`Archive::history`].
#[derive(Clone)]
pub struct History {
    pub(super) archive: Archive,
    pub(super) store: StoreInfo,
    pub(super) groups: BTreeMap<GroupId, Listed>,
    /// The marks whose stamps were ahead of the time of day.
    ahead: Vec<Mark>,
}

/// A time in which the store can be restored to any millisecond.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// The first point.
    pub from: SystemTime,
    /// The last point.
    pub until: SystemTime,
}

#[derive(Clone)]
pub(super) struct Listed {
    pub(super) objects: Group,
    chains: Vec<Chain>,
    depths: BTreeMap<u8, u64>,
}

/// One shard at a stamp.
#[derive(Debug, Clone, Copy)]
pub(super) struct Source {
    pub(super) group: GroupId,
    pub(super) route: Route,
    pub(super) chain: Chain,
}

impl Archive {
    /// Lists the archive. It reads no object, so only [`History::verify`] finds a damaged one.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`], if the archive cannot be listed or has not exactly one store.
    pub async fn history(&self) -> Result<History, ArchiveError> {
        let names = self.list_top().await?;
        let store =
            self.identify(&names)?.ok_or_else(|| ArchiveError::Empty { location: self.to_string() })?;
        let ids = names.iter().filter_map(|name| GroupId::parse(name)).filter(|id| id.store == store.id);
        let list = async |id: GroupId| Ok((id, Listed::new(self.list(id).await?)));
        let listings = Vec::from_iter(ids.map(list));
        let groups: Result<_, ArchiveError> =
            stream::iter(listings).buffered(REQUESTS_AT_ONCE).try_collect().await;
        Ok(History::new(self.clone(), store, groups?))
    }
}

impl Listed {
    fn new(objects: Group) -> Self {
        Self { chains: objects.chains(), depths: objects.depths(), objects }
    }
}

impl History {
    fn new(archive: Archive, store: StoreInfo, groups: BTreeMap<GroupId, Listed>) -> Self {
        let marks = || groups.values().flat_map(|group| group.objects.marks()).filter(|mark| mark.stamp > 0);
        let [oldest, newest] = [marks().min_by_key(|mark| mark.stamp), marks().max_by_key(|mark| mark.stamp)];
        let [oldest_ms, newest_ms] = [oldest, newest].map(|mark| mark.map_or(0, Mark::time_ms));
        // A clock that was far behind for a while would move every earlier time to after that.
        let is_credible = |mark: &Mark| mark.time_ms() >= oldest_ms || oldest_ms > newest_ms;
        let ahead = marks().filter(|mark| mark.ahead_ms > 0).filter(is_credible).collect();
        Self { archive, store, groups, ahead }
    }

    /// The id of its store.
    #[must_use]
    pub fn store(&self) -> u64 {
        self.store.id
    }

    /// What can be restored, the oldest period first. Between two of them the archive has a gap.
    #[must_use]
    pub fn periods(&self) -> Vec<Period> {
        let period = |(from, until)| Period { from: self.time_of(from), until: self.time_of(until) };
        self.spans().into_iter().map(period).collect()
    }

    /// The latest point.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Incomplete`] if the archive has later writes that cannot be restored, and [`ArchiveError::OutOfRange`] if it has
    /// no point.
    pub fn latest(&self) -> Result<SystemTime, ArchiveError> {
        self.latest_stamp().map(|stamp| self.time_of(stamp))
    }

    /// The first and last stamp of each period.
    fn spans(&self) -> Vec<(u64, u64)> {
        let mut edges = BTreeSet::new();
        for group in self.groups.values() {
            edges.extend(group.depths.values());
            // Of the images of one run, only that which was finished first adds a stamp. It may not be the one that began first.
            for run in group.chains.chunk_by(|one, next| one.end == next.end) {
                edges.extend(run.iter().map(|chain| chain.image.last.stamp).min());
                edges.insert(run[0].end.stamp + 1);
            }
        }
        let mut spans = Vec::<(u64, u64)>::new();
        for (&from, &next) in edges.iter().zip(edges.iter().skip(1)) {
            match spans.last_mut() {
                _ if self.sources(from).is_none() => {}
                Some((_, until)) if *until + 1 == from => *until = next - 1,
                _ => spans.push((from, next - 1)),
            }
        }
        spans
    }

    /// Every shard that the store had at a stamp. `None` unless all of them have archived it.
    pub(super) fn sources(&self, stamp: u64) -> Option<Vec<Source>> {
        let (mut sources, mut shards) = (Vec::new(), Vec::from_iter(0..self.store.shards));
        while let Some(shard) = shards.pop() {
            let source = self.source(shard, stamp)?;
            shards.extend(
                (self.store.birth(shard).depth..source.route.depth).map(|depth| shard + (1 << depth)),
            );
            sources.push(source);
        }
        Some(sources)
    }

    /// The newest image of the newest generation that covers the stamp.
    fn source(&self, shard: ShardId, stamp: u64) -> Option<Source> {
        self.generations(shard).rev().find_map(|(&group, listed)| {
            let chain = *listed.chains.iter().rfind(|chain| chain.covers(stamp))?;
            let mut route = self.store.birth(shard);
            let reached = listed.depths.iter().rfind(|(_, since)| **since <= stamp);
            route.depth = reached.map_or(route.depth, |(depth, _)| route.depth.max(*depth));
            Some(Source { group, route, chain })
        })
    }

    fn generations(&self, shard: ShardId) -> impl DoubleEndedIterator<Item = (&GroupId, &Listed)> {
        let id = |generation| GroupId { store: self.store.id, shard, generation };
        self.groups.range(id(0)..=id(u64::MAX))
    }

    /// The stamp for a time, or for the latest point.
    pub(super) fn find(&self, time: Option<SystemTime>) -> Result<u64, ArchiveError> {
        let Some(time) = time else { return self.latest_stamp() };
        let (time, stamp) = (time_at(milliseconds(time)), self.stamp_at(milliseconds(time)));
        let has_time = |(from, until): &(u64, u64)| {
            (self.time_of(*from)..=self.time_of(*until)).contains(&time) || (from..=until).contains(&&stamp)
        };
        match self.spans().into_iter().rfind(has_time) {
            Some((from, until)) => Ok(stamp.clamp(from, until)),
            None => Err(ArchiveError::OutOfRange { nearest: self.nearest(stamp) }),
        }
    }

    /// It never falls back to an earlier point in silence.
    fn latest_stamp(&self) -> Result<u64, ArchiveError> {
        let (_, stamp) = self.spans().pop().ok_or(ArchiveError::OutOfRange { nearest: None })?;
        let is_cut_short = |Source { group, chain, .. }: &Source| {
            chain.end.stamp == stamp && self.groups[group].objects.continues_after(chain.end)
        };
        let has_gap = self.sources(stamp).iter().flatten().any(is_cut_short);
        let newest =
            self.groups.values().flat_map(|group| group.objects.marks()).map(|mark| mark.stamp).max();
        let nearest = self.time_of(stamp);
        match has_gap || self.time_of(newest.unwrap_or(stamp)) > nearest + SPREAD_MAX {
            true => Err(ArchiveError::Incomplete { nearest }),
            false => Ok(stamp),
        }
    }

    /// The time of the nearest point that can be restored.
    pub(super) fn nearest(&self, stamp: u64) -> Option<SystemTime> {
        let points = self.spans().into_iter().map(|(from, until)| stamp.clamp(from, until));
        points.min_by_key(|point| point.abs_diff(stamp)).map(|point| self.time_of(point))
    }

    /// Stamps never go back. After a clock was far ahead they therefore stay ahead, and only their marks have the time of day.
    fn stamp_at(&self, time_ms: u64) -> u64 {
        let earlier = self.ahead.iter().filter(|mark| mark.time_ms() <= time_ms);
        earlier.map(|mark| mark.stamp).fold(time_ms.saturating_mul(1_000).saturating_add(999), u64::max)
    }

    pub(super) fn time_of(&self, stamp: u64) -> SystemTime {
        let later = self.ahead.iter().filter(|mark| mark.stamp >= stamp);
        time_at(later.map(|mark| mark.time_ms()).fold(stamp / 1_000, u64::min))
    }

    /// Treats an object as missing.
    pub(super) fn forget(&mut self, group: GroupId, object: Object) {
        if let Some(listed) = self.groups.get_mut(&group) {
            let mut objects = std::mem::take(&mut listed.objects);
            objects.remove(object);
            *listed = Listed::new(objects);
        }
    }

    /// The latest time after which the archive has `keep` of history. Time without uploads hardly counts, so neither an outage nor a
    /// clock that leaps ahead uses that up.
    pub(crate) fn kept_since_ms(&self, keep: Duration) -> u64 {
        let mut marks = Vec::from_iter(self.generations(0).flat_map(|(_, group)| group.objects.marks()));
        marks.sort_by_key(|mark| std::cmp::Reverse(mark.stamp));
        let mut kept = Duration::ZERO;
        for (newer, older) in marks.iter().zip(marks.iter().skip(1)) {
            kept += Duration::from_millis(newer.time_ms().saturating_sub(older.time_ms())).min(SPREAD_MAX);
            if kept >= keep {
                return older.time_ms();
            }
        }
        0
    }

    /// Deletes the objects that no point from `horizon_ms` on needs. It first reads those that replace them.
    pub(crate) async fn prune(&mut self, horizon_ms: u64) -> Result<(), ArchiveError> {
        // Only a point that can be restored replaces older objects. So the last one stays, however long uploads have failed.
        let horizon = self.stamp_at(horizon_ms);
        let point =
            self.spans().into_iter().rfind(|(from, _)| *from <= horizon).map(|(_, until)| until.min(horizon));
        let sources = point.and_then(|point| self.sources(point)).unwrap_or_default();
        let obsolete = self.obsolete(&sources);
        for source in &sources {
            if obsolete.iter().any(|(group, _)| group.shard == source.group.shard) {
                self.check_image(source).await?;
            }
        }
        let archive = &self.archive;
        let delete = async |(group, object): (GroupId, Object)| archive.delete(&group.name(object)).await;
        let deletions = stream::iter(obsolete.clone()).map(delete).buffered(REQUESTS_AT_ONCE);
        deletions.boxed().try_collect::<()>().await?;
        for (group, object) in obsolete {
            netkernel::host::reached("an object of the archive is pruned");
            self.groups.entry(group).and_modify(|listed| listed.objects.remove(object));
        }
        self.groups
            .values_mut()
            .for_each(|listed| *listed = Listed::new(std::mem::take(&mut listed.objects)));
        Ok(())
    }

    /// What these sources replace, and the children of abandoned splits.
    fn obsolete(&self, sources: &[Source]) -> Vec<(GroupId, Object)> {
        let mut obsolete = Vec::new();
        for (&id, Listed { objects, depths, .. }) in &self.groups {
            let is_abandoned = depths.is_empty()
                && self.generations(id.shard).any(|(other, _)| other.generation > id.generation);
            match sources.iter().find(|source| source.group.shard == id.shard) {
                Some(Source { group, chain, .. }) if *group == id => {
                    obsolete.extend(objects.replaced_by(chain.image).map(|object| (id, object)));
                }
                source
                    if is_abandoned
                        || source.is_some_and(|source| source.group.generation > id.generation) =>
                {
                    obsolete.extend(objects.objects().map(|object| (id, object)));
                }
                _ => {}
            }
        }
        obsolete
    }
}

impl fmt::Debug for History {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("History").field("archive", &self.archive).finish_non_exhaustive()
    }
}

pub(crate) fn time_at(time_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(time_ms.min(LAST_MS))
}

fn milliseconds(time: SystemTime) -> u64 {
    let since_1970 = time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_1970.as_millis()).unwrap_or(u64::MAX)
}

/// Idle shards upload once a minute, each at its own moment.
const SPREAD_MAX: Duration = Duration::from_secs(150);
/// The last second of the year 9999.
const LAST_MS: u64 = 253_402_300_799_000;
