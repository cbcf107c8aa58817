//! Compares the path of a function with the operations that its run has stored.
//!
//! The rule: a run begins nothing new, and does not end, while a stored operation is unreached. It holds under every build.
//! `left_out` has the two exceptions.

use netkernel::host;

use super::difference::Difference;
use super::left_out::LeftOut;
use super::rules::Rule;
use super::{End, Replay};
use crate::format::journal::{Entry, Sort};
use crate::format::mark::Mark;
use crate::format::pending::Pending;

/// An operation that an execution has recorded, or has left pending.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) name: &'a str,
    pub(super) nth: u64,
    pub(super) sort: Sort,
    pub(super) mark: &'a Mark,
    /// `None` while it is pending.
    pub(super) place: Option<usize>,
    pub(super) is_inserted: bool,
}

impl<'a> Stored<'a> {
    pub(super) fn recorded((place, entry): (usize, &'a Entry)) -> Self {
        let Entry { name, nth, sort, mark, is_inserted, .. } = entry;
        Self { name, nth: *nth, sort: *sort, mark, place: Some(place), is_inserted: *is_inserted }
    }

    pub(super) fn pending((name, pending): (&'a String, &'a Pending)) -> Self {
        let Pending { nth, sort, mark, is_inserted, .. } = pending;
        Self { name, nth: *nth, sort: *sort, mark, place: None, is_inserted: *is_inserted }
    }
}

impl Replay {
    /// The function is at rest with no result left, or has come to `end`.
    pub(super) fn difference(&self, end: Option<&End>) -> Option<Difference> {
        self.bypassed_undo()
            .or_else(|| self.bypassed_effect())
            .or_else(|| self.missed_operation())
            .or_else(|| self.stale_deadline().filter(|_| end.is_none()))
    }

    fn missed_operation(&self) -> Option<Difference> {
        if self.guard.has_reached_all || self.has_reached_all() || !self.rules.keep(Rule::ReachOperations) {
            return None;
        }
        let left_out = LeftOut::of(self);
        let unreached = || self.stored_after(0).filter(|stored| !self.is_reached(stored));
        let missed = || unreached().filter(|stored| !left_out.covers(stored));
        if let Some(own) = missed().find(|stored| self.is_own(stored.mark)) {
            return Some(Difference::MissedOperation { skipped: own.name.to_owned() });
        }
        self.lost_patch(&left_out)
            .or_else(|| missed().next().map(|stored| self.changed_path(stored.name)))
            .or_else(|| left_out.skipped_by_failure(unreached()))
    }

    /// The function has not reached an operation of another build.
    pub(super) fn changed_path(&self, skipped: &str) -> Difference {
        host::reached("a workflow misses an operation of another build");
        let is_new = |name: &str, nth| self.open().all(|(other, open)| other != name || open.nth != nth);
        let instead = self.waiting().find(|id| is_new(&id.name, id.nth)).map(|id| id.name.clone());
        Difference::ChangedPath { skipped: skipped.to_owned(), instead }
    }

    pub(super) fn has_reached_all(&self) -> bool {
        self.stored_after(0).all(|stored| self.is_reached(&stored))
    }

    /// Whether no other build can have passed the place where the function is.
    pub(super) fn is_ahead_of_other_builds(&self) -> bool {
        let input = self.history.entries().get(self.history.input());
        let is_this_build = |mark: &Mark| mark.build.as_ref() == Some(&self.setup.build);
        let is_only_build = input.is_some_and(|input| is_this_build(&input.mark))
            && self.history.accepted() == self.history.input()
            && self.history.recorded().all(|(_, entry)| is_this_build(&entry.mark))
            && self.stored_after(0).all(|stored| is_this_build(stored.mark));
        let has_unreached = || self.has_unreached_after(0) || self.displaced.has_unreached();
        is_only_build || (self.cursor.frontier >= self.setup.unseen && !has_unreached())
    }

    /// This names the cause of a missed operation. It also pauses a lenient run.
    fn lost_patch(&self, left_out: &LeftOut<'_>) -> Option<Difference> {
        let mut lost = self.history.patches().iter().filter(|(name, patch)| {
            let is_own = |entry: &Entry| self.is_own(&entry.mark);
            // A build from before the patch takes the old branch too.
            let agrees = || !patch.answer && self.history.entries()[..patch.place].iter().any(is_own);
            let is_displaced = self
                .history
                .gaps()
                .iter()
                .any(|gap| gap.places.start <= patch.asked && patch.place < gap.places.end);
            let has_passed = self.cursor.frontier >= patch.asked;
            !self.guard.patches.contains_key(*name) && has_passed && !is_displaced && !agrees()
        });
        lost.find_map(|(patch_name, patch)| {
            let mut effects = self.stored_after(patch.asked).filter(|stored| stored.sort.is_effect());
            let skipped = effects.find(|stored| !self.is_reached(stored) && !left_out.covers(stored))?;
            Some(Difference::LostPatch { patch: patch_name.clone(), skipped: skipped.name.to_owned() })
        })
    }

    /// Whether an earlier execution has gone on from a place to an operation that this one has not begun.
    pub(super) fn has_unreached_after(&self, place: usize) -> bool {
        self.unreached_after(place).next().is_some()
    }

    /// The names of those operations, unless an operator has accepted that.
    pub(crate) fn unreached_after(&self, place: usize) -> impl Iterator<Item = &str> {
        let unreached = self.stored_after(place).filter(|stored| !self.is_reached(stored));
        unreached.filter(|stored| !self.accepts(stored)).map(|stored| stored.name)
    }

    /// The operations that are recorded after a place, and then the open ones. Those that a resume has displaced are omitted.
    pub(super) fn stored_after(&self, place: usize) -> impl Iterator<Item = Stored<'_>> {
        let history = &self.history;
        let recorded = history.recorded().skip_while(move |(at, _)| *at <= place);
        let recorded = recorded.filter(|(at, entry)| !history.is_displaced(Some(*at), entry.began_ms));
        let open = self.open().filter(|(_, pending)| !history.is_displaced(None, pending.began_ms));
        recorded.map(Stored::recorded).chain(open.map(Stored::pending))
    }

    /// The pending operations, and the waits of earlier executions.
    pub(super) fn open(&self) -> impl Iterator<Item = (&String, &Pending)> {
        let waits = self.setup.waits.iter().filter(|(name, wait)| {
            wait.sort.awaits_signal() || self.history.result(name, wait.nth).is_none()
        });
        self.pending.iter().chain(waits)
    }

    pub(super) fn is_reached(&self, stored: &Stored<'_>) -> bool {
        self.history.is_reached(stored.name, stored.nth)
    }

    pub(super) fn is_own(&self, mark: &Mark) -> bool {
        mark.build
            .as_ref()
            .is_some_and(|build| *build == self.setup.build || Some(build) == self.guard.diverged.as_ref())
    }
}
