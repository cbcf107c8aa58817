//! Which operations a cancellation fails, and which it spares because a deploy has inserted them.

use super::Replay;
use super::rules::Rule;
use crate::format::journal::Id;
use crate::format::pending::Pending;

impl Replay {
    pub(crate) fn is_cancelled(&self) -> bool {
        self.is_cancelled
    }

    /// The place of the latest cancellation that the function has seen, unless the run was cancelled again since.
    pub(crate) fn seen_cancellation(&self) -> Option<usize> {
        Some(self.cancellation).filter(|place| *place > self.history.cancelled_again())
    }

    /// Likewise, but also one that a resume has kept. A saga that was undoing its work for it must go on with that.
    pub(crate) fn binding_cancellation(&self) -> Option<usize> {
        let is_kept = self.cancellation > 0 && self.history.is_before_resume(self.cancellation);
        self.seen_cancellation().or(is_kept.then_some(self.cancellation))
    }

    /// The operations that must fail because the run is cancelled, in the order of their names. That happens again if a deploy has
    /// removed those that did.
    pub(crate) fn to_cancel(&self) -> Vec<Id> {
        if !self.is_cancelled {
            return Vec::new();
        }
        let (is_first, stays) =
            (self.seen_cancellation().is_none(), self.rules.keep(Rule::CancellationStays));
        let waits = self.waits.values().filter(|wait| wait.is_open() && wait.is_cancellable);
        let ids = waits.map(|wait| &wait.id).filter(|id| is_first || (id.policy.cancellation_stays && stays));
        let must_end_itself = |stored: &Pending| stored.is_cancelling() || stored.is_sent();
        let is_added = |id: &Id| self.guard.is_catching_up && id.mark.is_added;
        let is_spared = |id| self.is_inserted(id) || is_added(id);
        ids.filter(|id| !is_spared(id) && !self.stored(id).is_some_and(must_end_itself)).cloned().collect()
    }

    /// Whether a deploy may have put this operation before a recorded one or a running child. If it were cancelled, the function would
    /// abandon those. A wait does not count, because it may never end.
    pub(crate) fn is_inserted(&self, id: &Id) -> bool {
        if id.sort.only_waits() || !self.rules.keep(Rule::SpareInserted) {
            return false;
        }
        let later = self.history.entries().iter().enumerate().skip(self.cursor.frontier + 1);
        let later = later.filter(|(place, entry)| !self.history.is_displaced(Some(*place), entry.began_ms));
        let mut later = later.map(|(_, entry)| entry).take_while(|entry| !entry.is_cancellation());
        later.any(|entry| {
            !entry.sort.is_arrival() && !entry.is_inserted && !self.history.is_reached(&entry.name, entry.nth)
        }) || self.pending.has_unreached_child()
    }
}
