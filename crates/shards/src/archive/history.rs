//! Which points an archive can restore, and from which generation of each shard.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::{StreamExt, TryStreamExt, stream};

use super::group::{Chain, Group};
use super::layout::{GroupId, Label, Mark, Object};
use super::listing::Listing;
use super::replay::Unread;
use super::timeline::{Ahead, SPREAD_MAX_MS};
use super::{Archive, ArchiveError, REQUESTS_AT_ONCE};
use crate::format::{RECOVERED_GENERATION, Route, ShardId, StoreInfo};

/// What an archive had when it was listed, from [`Archive::history`].
///
/// Its points can be read until the store prunes them, also after it has merged their segments.
#[derive(Clone)]
pub struct History {
    pub(super) archive: Archive,
    pub(super) store: StoreInfo,
    pub(super) groups: BTreeMap<GroupId, Arc<Group>>,
    /// The objects that a reader has found damaged or missing.
    pub(super) unreadable: BTreeMap<GroupId, BTreeSet<Object>>,
    /// Of some marks whose stamps were ahead of the time of day. [`around`](Self::around) adds those that decide one time.
    labels: Vec<Label>,
    /// The newest stamp of the first listing. Every shard that seemed to lag behind it was listed again afterwards.
    listed_until: u64,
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
        self.patient().list_history().await
    }

    async fn list_history(&self) -> Result<History, ArchiveError> {
        let first = self.list_groups(BTreeMap::new()).await?;
        if first.latest_stamp().is_ok() {
            return Ok(first);
        }
        // The store goes on during a listing, so the groups that it has passed first may only seem to lag.
        let is_current =
            |group: &Group| group.chains().last().is_some_and(|chain| !first.lags(chain.end.stamp));
        let mut current = first.groups.clone();
        current.retain(|_, group| is_current(group));
        Ok(History { listed_until: first.listed_until, ..self.list_groups(current).await? })
    }

    /// Adds all groups that are not yet known.
    async fn list_groups(&self, mut groups: BTreeMap<GroupId, Arc<Group>>) -> Result<History, ArchiveError> {
        let names = self.list_top().await?;
        let store =
            self.identify(&names)?.ok_or_else(|| ArchiveError::Empty { location: self.to_string() })?;
        let ids = names.iter().filter_map(|name| GroupId::parse(name)).filter(|id| id.store == store.id);
        let mut ids = BTreeSet::from_iter(ids.filter(|id| !groups.contains_key(id)));
        let list = |id| async move {
            let mut listing = Listing::new(self, id);
            let group = self.summarize(&mut listing, &BTreeSet::new()).await?;
            Ok::<_, ArchiveError>((id, Arc::new(group), listing.page_max))
        };
        let mut at_once = 1;
        while !ids.is_empty() {
            let next = Vec::from_iter(std::iter::from_fn(|| ids.pop_first()).take(at_once));
            let listed: Vec<_> = stream::iter(next).map(list).buffered(at_once).boxed().try_collect().await?;
            // A place without pages gives all names of a folder at once.
            let page_max = listed.iter().map(|(_, _, page_max)| *page_max).fold(1, usize::max);
            at_once = (NAMES_MAX / page_max).clamp(1, 2 * REQUESTS_AT_ONCE);
            groups.extend(listed.into_iter().map(|(id, group, _)| (id, group)));
        }
        Ok(History::new(self.clone(), store, groups))
    }
}

impl History {
    fn new(archive: Archive, store: StoreInfo, groups: BTreeMap<GroupId, Arc<Group>>) -> Self {
        let mut labels = Vec::new();
        for group in groups.values() {
            let marks = group.timeline.ahead().flat_map(|ahead| [ahead.first, ahead.last]);
            labels.extend(marks.chain(group.edges()).filter_map(Mark::label));
        }
        let mut history =
            Self { archive, store, groups, unreadable: BTreeMap::new(), labels: Vec::new(), listed_until: 0 };
        history.listed_until = history.newest().map_or(0, |mark| mark.stamp);
        history.add_labels(labels);
        history
    }

    fn add_labels(&mut self, labels: impl IntoIterator<Item = Label>) {
        let oldest = self.groups.values().filter_map(|group| group.oldest).min_by_key(|mark| mark.stamp);
        let [oldest_ms, newest_ms] = [oldest, self.newest()].map(|mark| mark.map_or(0, Mark::time_ms));
        // A clock that was far behind for a while would move every earlier time to after that.
        let is_credible = |label: &Label| label.time_ms >= oldest_ms || oldest_ms > newest_ms;
        self.labels.extend(labels.into_iter().filter(is_credible));
    }

    fn newest(&self) -> Option<Mark> {
        self.groups.values().filter_map(|group| group.newest).max_by_key(|mark| mark.stamp)
    }

    pub(crate) fn groups(&self) -> Vec<GroupId> {
        self.groups.keys().copied().collect()
    }

    pub(crate) fn segments(&self) -> u64 {
        self.groups.values().map(|group| group.timeline.segments).sum()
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
    pub(super) fn spans(&self) -> Vec<(u64, u64)> {
        let mut edges = BTreeSet::new();
        for group in self.groups.values() {
            edges.extend(group.depths.values());
            // Of the images of one run, only that which was finished first adds a stamp. It may not be the one that began first.
            for run in group.chains().chunk_by(|one, next| one.end == next.end) {
                edges.extend(run.iter().map(|chain| chain.from).min());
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
        let mut sources = Vec::new();
        let mut shards = Vec::from_iter((0..self.store.shards).map(|shard| (shard, None)));
        while let Some((shard, parent)) = shards.pop() {
            let source = self.source(shard, parent, stamp)?;
            let splits = self.store.birth(shard).depth..source.route.depth;
            shards.extend(splits.map(|depth| (shard + (1 << depth), Some(source.group))));
            sources.push(source);
        }
        (!self.straddles_recovery(&sources)).then_some(sources)
    }

    /// The newest image of the newest generation that covers the stamp, and belongs to that of its parent.
    fn source(&self, shard: ShardId, parent: Option<GroupId>, stamp: u64) -> Option<Source> {
        let own = |(id, _): &(GroupId, &Group)| parent.is_none_or(|parent| self.is_child_of(*id, parent));
        self.generations(shard).rev().filter(own).find_map(|(id, group)| {
            let chain = *group.chains().iter().rfind(|chain| chain.covers(stamp))?;
            let mut route = self.store.birth(shard);
            let reached = group.depths.iter().rfind(|(_, since)| **since <= stamp);
            route.depth = reached.map_or(route.depth, |(depth, _)| route.depth.max(*depth));
            Some(Source { group: id, route, chain })
        })
    }

    /// A recovery may undo a split. The earlier child is then not that of the recovered parent, nor a later one that of the earlier parent.
    fn is_child_of(&self, child: GroupId, parent: GroupId) -> bool {
        let birth = self.store.birth(child.shard).depth;
        let mut whole = self.generations(parent.shard).filter(|(_, group)| group.was_below(birth));
        !whole.any(|(id, _)| match id == parent {
            true => id.generation > child.generation,
            false => (parent.generation..child.generation).contains(&id.generation),
        })
    }

    /// Whether one source is from before a recovery and another from after it. Stamps that only the lost nodes knew are given out again.
    fn straddles_recovery(&self, sources: &[Source]) -> bool {
        let generations = BTreeSet::from_iter(sources.iter().map(|source| source.group.generation));
        generations.range(RECOVERED_GENERATION..).any(|&generation| {
            let mut earlier = sources.iter().filter(|source| source.group.generation < generation);
            earlier.any(|source| self.groups.contains_key(&GroupId { generation, ..source.group }))
        })
    }

    pub(super) fn generations(&self, shard: ShardId) -> impl DoubleEndedIterator<Item = (GroupId, &Group)> {
        let id = |generation| GroupId { store: self.store.id, shard, generation };
        self.groups.range(id(0)..=id(u64::MAX)).map(|(id, group)| (*id, &**group))
    }

    /// With all labels near a time. It makes no request unless stamps were ahead then.
    pub(super) async fn around(&self, time: Option<SystemTime>) -> Result<Self, ArchiveError> {
        let mut history = self.clone();
        let Some(time_ms) = time.map(milliseconds) else { return Ok(history) };
        for (&id, group) in &self.groups {
            let near = Vec::from_iter(group.timeline.ahead().filter(|ahead| ahead.surrounds(time_ms)));
            for ahead in near {
                history.add_labels(self.read_labels(id, ahead, time_ms).await?);
            }
        }
        Ok(history)
    }

    async fn read_labels(
        &self,
        group: GroupId,
        ahead: Ahead,
        time_ms: u64,
    ) -> Result<Vec<Label>, ArchiveError> {
        let before = ahead.first.index.saturating_sub(1);
        let mut listing = Listing::after(&self.archive, group, before);
        let mut labels = Vec::new();
        let mut missing = BTreeSet::new();
        // The entries up to this one have been seen. Some parts of a merged segment may precede it.
        let mut index = before;
        while index < ahead.last.index
            && let Some(segment) = listing.next_segment().await?
        {
            if segment.first > ahead.last.index || missing.contains(&segment) {
                continue;
            }
            labels.extend(segment.last.label());
            if segment.first <= index + 1 {
                index = segment.last.index;
            }
            if Ahead::of(segment).is_some_and(|ahead| ahead.surrounds(time_ms)) {
                match self.archive.read_labelled(group, segment).await? {
                    Ok((_, inner)) => labels.extend(inner),
                    Err(Unread::Missing) => {
                        missing.insert(segment);
                        index = before;
                        listing = Listing::after(&self.archive, group, before);
                    }
                    // The result has the time of the point that is read instead.
                    Err(Unread::Damaged) => {}
                }
            }
        }
        Ok(labels)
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
            chain.end.stamp == stamp && self.groups[group].continues_after(chain.end)
        };
        let sources = self.sources(stamp).unwrap_or_default();
        // The nodes that a recovery has given up may have had later stamps than the store has now.
        let successors = sources.iter().filter_map(|source| {
            let later = self.generations(source.group.shard).filter(|(id, _)| *id > source.group);
            later.filter_map(|(_, group)| group.chains().last()).rfind(|chain| chain.end.depth.is_some())
        });
        if let Some(end) = successors.map(|chain| chain.end.stamp).filter(|end| *end < stamp).min() {
            return Err(ArchiveError::Incomplete { nearest: self.nearest(end).expect("it has a point") });
        }
        match sources.iter().any(is_cut_short) || self.lags(stamp) {
            true => Err(ArchiveError::Incomplete { nearest: self.time_of(stamp) }),
            false => Ok(stamp),
        }
    }

    /// Whether a shard that ends with this stamp has missed an upload.
    fn lags(&self, stamp: u64) -> bool {
        let newest = self.newest().map_or(0, |mark| mark.stamp).min(self.listed_until);
        self.time_of(newest) > self.time_of(stamp) + Duration::from_millis(SPREAD_MAX_MS)
    }

    /// The time of the nearest point that can be restored.
    pub(super) fn nearest(&self, stamp: u64) -> Option<SystemTime> {
        let points = self.spans().into_iter().map(|(from, until)| stamp.clamp(from, until));
        points.min_by_key(|point| point.abs_diff(stamp)).map(|point| self.time_of(point))
    }

    /// Stamps never go back. After a clock was far ahead they therefore stay ahead, and only their marks have the time of day.
    pub(super) fn stamp_at(&self, time_ms: u64) -> u64 {
        let earlier = self.labels.iter().filter(|label| label.time_ms <= time_ms);
        earlier.map(|label| label.stamp).fold(time_ms.saturating_mul(1_000).saturating_add(999), u64::max)
    }

    pub(super) fn time_of(&self, stamp: u64) -> SystemTime {
        let later = self.labels.iter().filter(|label| label.stamp >= stamp);
        time_at(later.map(|label| label.time_ms).fold(stamp / 1_000, u64::min))
    }

    /// Lists a group again, and treats these objects as missing.
    pub(super) async fn list_without(
        &mut self,
        id: GroupId,
        objects: impl IntoIterator<Item = Object>,
    ) -> Result<(), ArchiveError> {
        let unreadable = self.unreadable.entry(id).or_default();
        unreadable.extend(objects);
        let group = self.archive.summarize(&mut Listing::new(&self.archive, id), unreadable).await?;
        self.add_labels(group.edges().filter_map(Mark::label));
        self.groups.insert(id, Arc::new(group));
        Ok(())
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

/// The names that the listings of all groups hold at once: about 10 MiB.
const NAMES_MAX: usize = 100_000;
/// The last second of the year 9999.
const LAST_MS: u64 = 253_402_300_799_000;
