//! The causal member map: its records, the events seen, and the merge of two replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use netcore::{Address, Incarnation, NodeId};

use crate::proto::rules::{Rule, Rules};

mod digest;
mod entry;
mod floor;
#[cfg(test)]
mod laws;
mod record;
mod seen;

pub use digest::Digest;
pub(crate) use entry::Entry;
pub use floor::Floor;
pub use record::{
    Actor, Context, Dot, Ended, Fact, Membership, OwnRecord, OwnVersion, Protocols, Record, Stamp, Standing,
    Version, Versions, What,
};
pub(crate) use record::{ENDED_MAX, RECORD_BYTES_MAX, StampClock, TAG_BYTES_MAX, ZONE_BYTES_MAX, tag_bytes};
pub use seen::Hash;
pub(crate) use seen::Seen;

/// A replica of the roster.
#[derive(Debug, Clone, Default)]
pub(crate) struct Roster {
    pub(crate) entries: BTreeMap<NodeId, Arc<Entry>>,
    pub(crate) floors: BTreeMap<NodeId, Arc<Floor>>,
    pub(crate) seen: Seen,
    /// The hash of all members' records. Tombstones add nothing, so that nodes may collect them at different times.
    live: Hash,
    /// The hash of the ages of all members' own records.
    owns: Hash,
    pub(crate) rules: Rules,
}

// Queries.
impl Roster {
    pub(crate) fn new(rules: Rules) -> Self {
        Self { rules, ..Self::default() }
    }

    /// The roster of these parts.
    pub(crate) fn restored(
        rules: Rules,
        context: &Context,
        entries: impl IntoIterator<Item = Arc<Entry>>,
        floors: impl IntoIterator<Item = Arc<Floor>>,
        retired: impl IntoIterator<Item = Ended>,
    ) -> Self {
        let mut roster = Self::new(rules);
        retired.into_iter().for_each(|ended| {
            roster.seen.retire(ended);
        });
        roster.seen.join(context);
        floors.into_iter().for_each(|floor| roster.set_floor(floor));
        entries.into_iter().for_each(|entry| roster.put(Arc::unwrap_or_clone(entry)));
        roster
    }

    pub(crate) fn entries(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.entries.values()
    }

    pub(crate) fn get(&self, id: &NodeId) -> Option<&Entry> {
        self.entries.get(id).map(Arc::as_ref)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&NodeId, &Entry)> {
        self.entries.iter().map(|(id, entry)| (id, entry.as_ref()))
    }

    /// The nodes that belong to the ring, by id.
    pub(crate) fn members(&self) -> impl Iterator<Item = (&NodeId, &Entry)> {
        self.iter().filter(|(_, entry)| entry.membership().is_some())
    }

    /// The members that were heard from, by id.
    pub(crate) fn joined(&self) -> impl Iterator<Item = &NodeId> {
        self.members().filter(|(_, entry)| entry.own().is_some()).map(|(id, _)| id)
    }

    pub(crate) fn is_member(&self, id: &NodeId) -> bool {
        self.get(id).is_some_and(|entry| entry.membership().is_some())
    }

    /// Whether a member was heard from; `None` if the node is no member.
    pub(crate) fn has_joined(&self, id: &NodeId) -> Option<bool> {
        self.get(id).filter(|entry| entry.membership().is_some()).map(|entry| entry.own().is_some())
    }

    pub(crate) fn floor(&self, id: &NodeId) -> Option<&Floor> {
        self.floors.get(id).map(Arc::as_ref)
    }

    pub(crate) fn floors(&self) -> impl Iterator<Item = &Arc<Floor>> {
        self.floors.values()
    }

    pub(crate) fn context(&self) -> &Context {
        self.seen.context()
    }

    /// The hash of a digest: two rosters that share it have seen the same.
    pub(crate) fn seen_hash(&self) -> Hash {
        let mut seen = self.seen.hash();
        seen ^= self.owns;
        seen
    }

    /// The hash of the members' records. It is equal wherever the digests are equal, or something is wrong.
    pub(crate) fn live_hash(&self) -> Hash {
        self.live
    }

    /// The highest known incarnation of the node. A new membership has to be above it, or an older removal undoes it.
    pub(crate) fn incarnation_of(&self, id: &NodeId) -> Incarnation {
        let floor = self.floor(id).map(|floor| floor.incarnation);
        self.get(id).map(Entry::incarnation).max(floor).unwrap_or_default()
    }

    /// The nodes that others removed, with their last addresses.
    pub(crate) fn removed_by_others(&self) -> impl Iterator<Item = (NodeId, Address)> + '_ {
        self.iter().filter_map(|(id, entry)| {
            let (by, _) = entry.removal()?;
            let own = entry.record().own.as_ref().filter(|_| by != id)?;
            Some((id.clone(), own.address.clone()))
        })
    }

    /// The winning membership, if several incarnations of the node wrote it concurrently. That happens when they had no disk.
    pub(crate) fn concurrent_own_writes(&self, id: &NodeId) -> Option<Version> {
        let entry = self.get(id).filter(|entry| entry.membership().is_some())?;
        let mut own = entry.versions().values().filter(|version| version.by == *id);
        own.nth(1).and(entry.chosen()).map(|(_, chosen)| chosen.clone())
    }

    /// Whether the node has a record or a floor.
    pub(crate) fn knows(&self, id: &NodeId) -> bool {
        self.entries.contains_key(id) || self.floors.contains_key(id)
    }

    /// Whether all of these events were seen, even if something has replaced them since.
    pub(crate) fn has_seen(&self, events: &Context) -> bool {
        self.seen.covers_all(events)
    }

    /// Whether the event was seen.
    pub(crate) fn has_seen_dot(&self, dot: &Dot) -> bool {
        self.seen.covers(dot)
    }
}

// Mutations.
impl Roster {
    /// Merges a record, and returns the facts that were new.
    ///
    /// # Errors
    ///
    /// [`Unmerged`]; nothing changed.
    pub(crate) fn merge(&mut self, record: &Record) -> Result<Vec<Fact>, Unmerged> {
        if self.get(&record.id).is_some_and(|entry| entry.record() == record) {
            return Ok(Vec::new());
        }
        let (entry, news) = self.trial(record)?;
        if entry.is_none() && news.is_empty() {
            return Ok(news);
        }
        if entry.as_ref().is_some_and(|entry| !entry.record().is_bearable()) {
            return Err(Unmerged::TooLarge);
        }
        record.versions.siblings().for_each(|(dot, _)| self.seen.insert(*dot));
        match entry.map(|entry| self.with_replaced_removals(entry)) {
            // Its versions were replaced by a removal that was collected.
            Some(entry) if entry.versions().is_empty() => self.take(&record.id),
            Some(entry) => self.put(entry),
            None => {}
        }
        Ok(news)
    }

    /// The entry with the removals that it replaces here. A version may replace a removal because its writer had the floor.
    /// A node that has this version, but has not seen the removal, would not learn of it from a record without news.
    fn with_replaced_removals(&self, mut entry: Entry) -> Entry {
        if let Some(before) = self.get(&entry.record().id) {
            entry.remember_replaced_removals(before);
        }
        entry
    }

    /// The entry as it would be with this record merged, and the facts that would be new. `None` if nothing of it counts.
    ///
    /// # Errors
    ///
    /// [`Unmerged::Reused`]
    pub(crate) fn trial(&self, record: &Record) -> Result<(Option<Entry>, Vec<Fact>), Unmerged> {
        let here = self.get(&record.id);
        // A version that is not here although its event was seen was replaced. Its successor may be collected.
        let ignores = self.rules.keep(Rule::CoveredIsIgnored);
        let is_here = |dot: &Dot| here.is_some_and(|entry| entry.versions().get(dot).is_some());
        let counts = |(dot, _): &(&Dot, &Version)| !(ignores && self.seen.covers(dot)) || is_here(dot);
        let left = record.versions.siblings().filter(counts);
        let left: Vec<_> = left.map(|(dot, version)| (*dot, version.clone())).collect();
        if left.is_empty() && here.is_none() {
            return Ok((None, Vec::new()));
        }
        let mut versions = Versions::from_parts(record.versions.context().clone(), left)
            .expect("some of the siblings of a valid set are one, under its context");
        let seen = Record { versions: versions.clone(), ..record.clone() };
        if let Some(entry) = here {
            let mut entry = entry.clone();
            let news = entry.merge(&seen).ok_or(Unmerged::Reused)?;
            return Ok((Some(entry), news));
        }
        if let Some(past) = self.past_of(&record.id) {
            versions.sync(&past).map_err(|_| Unmerged::Reused)?;
        }
        let floor = self.floors.get(&record.id).cloned();
        let is_left = !versions.is_empty();
        let entry = Entry::new(Record { versions, ..record.clone() }).under(floor, self.rules);
        Ok((is_left.then_some(entry), seen.facts().collect()))
    }

    /// Counts everything in `upto` as seen. Every event in it must have been merged, or replaced by one that was.
    pub(crate) fn join(&mut self, upto: &Context) {
        self.seen.join(upto);
    }

    /// Merges another's floor, and returns whether that changed anything.
    pub(crate) fn merge_floor(&mut self, floor: &Floor) -> bool {
        let mut floor = floor.clone();
        floor.forget(&self.seen);
        let merged = match self.floor(&floor.id) {
            Some(mine) => {
                let mut merged = mine.clone();
                if !merged.merge(&floor) || !merged.is_bearable() {
                    return false;
                }
                merged
            }
            None => floor.clone(),
        };
        merged.dots.iter().for_each(|dot| self.seen.insert(*dot));
        let replaced = merged.versions();
        self.set_floor(Arc::new(merged));
        if let Some(entry) = self.entries.get(&floor.id).cloned() {
            let mut record = entry.record().clone();
            match record.versions.sync(&replaced) {
                Ok(_) if !record.versions.is_empty() => self.put(Entry::new(record)),
                _ => self.take(&floor.id),
            }
        }
        true
    }

    /// Replaces a removed node's record by a floor.
    pub(crate) fn collect(&mut self, id: &NodeId) {
        let Some(entry) = self.get(id) else { return };
        let Some((by, incarnation)) = entry.removal() else { return };
        // The incarnation is that of the removal. The own record may name a higher one, but not every node knows that: they
        // would differ about memberships in between.
        let mut floor = Floor {
            id: id.clone(),
            incarnation,
            by: by.clone(),
            dots: entry.versions().siblings().map(|(dot, _)| *dot).collect(),
            past: entry.versions().context().clone(),
        };
        if let Some(earlier) = self.floor(id) {
            floor.merge(earlier);
        }
        self.take(id);
        self.set_floor(Arc::new(floor));
    }

    /// Forgets a floor whose time is up.
    pub(crate) fn forget_floor(&mut self, id: &NodeId) {
        if self.floors.remove(id).is_some()
            && let Some(entry) = self.entries.get(id).cloned()
        {
            self.put(Arc::unwrap_or_clone(entry));
        }
    }

    fn set_floor(&mut self, floor: Arc<Floor>) {
        self.floors.insert(floor.id.clone(), floor);
    }

    /// Drops versions that another replica has seen and replaced, given its full state `theirs`. Returns the affected nodes.
    /// This node's own record stays, because it needs that to answer. It is notified separately if it was removed.
    pub(crate) fn drop_replaced(
        &mut self,
        local: &NodeId,
        theirs: &[Record],
        context: &Context,
    ) -> Vec<NodeId> {
        let there: BTreeMap<_, _> = theirs.iter().map(|record| (&record.id, record)).collect();
        let is_replaced = |id: &NodeId, dot: &Dot| {
            let is_there = there.get(id).is_some_and(|record| record.versions.get(dot).is_some());
            !is_there && context.contains(dot)
        };
        let mut concerned = Vec::new();
        for (id, entry) in self.entries.clone() {
            let (past, siblings) = entry.versions().clone().into_parts();
            let count = siblings.len();
            let left: Vec<_> = siblings.into_iter().filter(|(dot, _)| !is_replaced(&id, dot)).collect();
            if left.len() == count || id == *local {
                continue;
            }
            if left.is_empty() {
                self.take(&id);
            } else {
                let versions = Versions::from_parts(past, left).expect("some of the siblings of a valid set");
                self.put(Entry::new(Record { versions, ..entry.record().clone() }));
            }
            concerned.push(id);
        }
        concerned
    }

    /// The record with a new version, which replaces those that `replaces` names. `None` if the event was used before.
    pub(crate) fn written(
        &self,
        id: &NodeId,
        dot: Dot,
        version: Version,
        replaces: impl Fn(&Version) -> bool,
    ) -> Option<Record> {
        if self.seen.covers(&dot) {
            return None;
        }
        let entry = self.get(id);
        let mut versions = match entry {
            Some(entry) => entry.versions().clone(),
            None => self.past_of(id).unwrap_or_default(),
        };
        let replaced = match versions.values().all(&replaces) {
            true => versions.context().clone(),
            false => {
                let replaced = versions.siblings().filter(|(_, version)| replaces(version));
                replaced.map(|(dot, _)| (dot.actor, dot.counter())).collect()
            }
        };
        versions.write_at(&replaced, version, dot).ok()?;
        Some(Record { id: id.clone(), versions, own: entry.and_then(|entry| entry.record().own.clone()) })
    }

    /// The causal past of a record that was collected.
    fn past_of(&self, id: &NodeId) -> Option<Versions> {
        self.floor(id).filter(|_| self.rules.keep(Rule::WriteStartsFromFloor)).map(Floor::versions)
    }

    pub(crate) fn put(&mut self, mut entry: Entry) {
        entry.forget(&self.seen);
        let id = entry.record().id.clone();
        let floor = self.floors.get(&id).cloned();
        let entry = entry.under(floor.clone(), self.rules);
        self.take(&id);
        if let Some(mut floor) = floor.filter(|_| entry.is_dead()) {
            // Sent on without the floor, it would make the node a member again.
            Arc::make_mut(&mut floor).cover(entry.versions());
            return self.set_floor(floor);
        }
        self.live ^= entry.live_hash();
        self.owns ^= own_hash(&entry);
        self.entries.insert(id, Arc::new(entry));
    }

    pub(crate) fn take(&mut self, id: &NodeId) {
        if let Some(before) = self.entries.remove(id) {
            self.live ^= before.live_hash();
            self.owns ^= own_hash(&before);
        }
    }
}

/// Why a record was not merged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unmerged {
    /// One event wrote two different versions: an actor is not unique.
    Reused,
    /// The merged record would be over the limits within which others read it.
    TooLarge,
}

fn own_hash(entry: &Entry) -> Hash {
    let age = entry.own_age().filter(|_| entry.membership().is_some());
    age.map_or_default(|age| Hash::of(&(&entry.record().id, age)))
}
