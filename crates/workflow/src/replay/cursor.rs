//! How far a function has got in its journal, by the results that it has taken.

use crate::format::journal::Entry;

/// Each place begins at that of the input, and only grows.
#[derive(Default)]
pub(super) struct Cursor {
    /// The place of the latest result.
    pub(super) latest: usize,
    /// Likewise without inserted operations, whose entries lie behind their place in the function.
    pub(super) frontier: usize,
    /// The place of the latest signal.
    pub(super) signal: usize,
    /// The place of the latest signal or sleep.
    pub(super) wait: usize,
    /// The latest failure since the last check.
    pub(super) fork: Option<Fork>,
    /// The latest one before it whose operation is inserted. A later failure does not lead back to what that has skipped.
    pub(super) inserted_fork: Option<Fork>,
    /// The effects that have failed since the last check, and from which no execution has gone on. Each has its own place, and
    /// that of the latest result before it began.
    pub(super) failed_effects: Vec<(usize, usize)>,
    /// How many of the journal's failures the function has taken without a gap, and whether one of them is another build's.
    pub(super) taken_failures: usize,
    has_foreign_failure: bool,
    /// The place of the latest failure of another build's inserted operation.
    pub(super) inserted_failure: Option<usize>,
}

/// An operation or a saga has failed, so the function may take another path than the journal.
pub(super) struct Fork {
    /// Of the operation's entry, or of the last result before the saga's failure.
    pub(super) place: usize,
    /// The cursor's, before the failure.
    pub(super) frontier: usize,
    pub(super) is_of_saga: bool,
    pub(super) course: Course,
}

/// What earlier executions have done at a [`Fork`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    /// They have passed it without its operation, which a deploy has inserted.
    Inserted,
    /// One has gone on from the failure, so that was checked.
    Followed,
    /// The journal does not show it.
    Unknown,
}

impl Cursor {
    pub(super) fn at(input: usize) -> Self {
        Self { latest: input, frontier: input, signal: input, wait: input, ..Self::default() }
    }

    /// The function takes the entry at `place`, for an operation that it began after the one at `begun_after`.
    pub(super) fn advance(&mut self, entry: &Entry, place: usize, begun_after: usize) {
        if let Some(fork) = self.fork.as_mut().filter(|fork| fork.course == Course::Unknown) {
            let is_recorded_later = !entry.sort.is_arrival() && !entry.is_inserted && place > fork.place;
            if is_recorded_later && begun_after >= fork.place {
                fork.course = Course::Followed;
            }
        }
        if !entry.sort.is_arrival() && !entry.is_inserted {
            self.failed_effects.retain(|(failed, _)| *failed > begun_after.min(place));
        }
        if entry.sort.is_effect() && entry.result.is_err() && !entry.is_cancellation() {
            self.failed_effects.push((place, begun_after));
        }
        if entry.result.is_err() {
            self.fork_at(entry, place);
        } else if entry.sort.is_arrival() {
            self.signal = self.signal.max(place);
            self.wait = self.wait.max(place);
        } else if entry.sort.is_timer() {
            self.wait = self.wait.max(place);
        }
        self.latest = self.latest.max(place);
        if !entry.is_inserted {
            self.frontier = self.frontier.max(place);
        }
    }

    /// The entry is a failure, or else a saga has failed after it.
    pub(super) fn fork_at(&mut self, entry: &Entry, place: usize) {
        if self.fork.as_ref().is_none_or(|fork| fork.place < place) {
            if self.fork.as_ref().is_some_and(|fork| fork.course == Course::Inserted) {
                self.inserted_fork = self.fork.take();
            }
            let course = if entry.is_inserted { Course::Inserted } else { Course::Unknown };
            self.fork =
                Some(Fork { place, frontier: self.frontier, is_of_saga: entry.result.is_ok(), course });
        }
    }

    /// The function takes the failure of this rank.
    pub(super) fn count_failure(&mut self, rank: usize, is_foreign: bool) {
        if rank == self.taken_failures {
            self.taken_failures += 1;
            self.has_foreign_failure |= is_foreign;
        }
    }

    /// The value for the mark of an operation that begins now.
    pub(super) fn after_failures(&self) -> usize {
        if self.has_foreign_failure { self.taken_failures } else { 0 }
    }
}
