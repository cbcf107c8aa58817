//! Compares the path of a function with the operations that its run has stored.
//!
//! Results are taken in the journal's order, so later entries cannot change what a build did with earlier ones. A build therefore
//! begins every operation that it has ever begun, whichever builds have written in between. Another build may omit operations, but
//! not because a new one has sent it on another path.

use std::collections::BTreeSet;

use netkernel::host;

use super::cursor::{Course, Fork};
use super::difference::Difference;
use super::rules::Rule;
use super::{End, Replay};
use crate::format::journal::{Entry, Sort};
use crate::format::mark::Mark;

/// An operation that an execution has recorded, or has left pending.
#[derive(Clone, Copy)]
struct Stored<'a> {
    name: &'a str,
    sort: Sort,
    mark: &'a Mark,
    is_reached: bool,
    /// `None` while it is pending.
    place: Option<usize>,
    is_inserted: bool,
    /// Not by a cancellation, which may have interrupted an effect.
    has_failed: bool,
    /// It has no result, and nothing goes on without the function, as a child or a sent call would.
    is_only_attempted: bool,
}

impl Replay {
    /// The function is at rest with no result left, or has come to `end`.
    pub(super) fn difference(&self, end: Option<&End>) -> Option<Difference> {
        self.other_path(end).or_else(|| self.stale_deadline().filter(|_| end.is_none()))
    }

    fn other_path(&self, end: Option<&End>) -> Option<Difference> {
        let after_resume = self.bypassed_undo().or_else(|| self.bypassed_effect());
        if after_resume.is_some() || self.guard.has_reached_all {
            return after_resume.or_else(|| self.lost_failure(Some(end?)));
        }
        let missed = (end.is_some() || !self.guard.has_caught_up).then(|| self.missed_operation()).flatten();
        missed
            .or_else(|| self.lost_patch())
            .or_else(|| self.early_failure(self.cursor.fork.as_ref()?))
            .or_else(|| self.early_failure(self.cursor.inserted_fork.as_ref()?))
            .or_else(|| self.bypassed_failure())
            .or_else(|| self.failed_substitute())
            .or_else(|| self.lost_failure(end))
            .or_else(|| self.early_end(end?))
    }

    pub(super) fn has_reached_all(&self) -> bool {
        self.stored_after(0).all(|stored| stored.is_reached)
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

    fn missed_operation(&self) -> Option<Difference> {
        let mut stored = self.stored_after(0).filter(|_| self.rules.keep(Rule::ReachOwnOperations));
        let name = stored.find(|stored| !stored.is_reached && self.is_own(stored.mark))?.name;
        Some(Difference::MissedOperation { skipped: name.to_owned() })
    }

    fn lost_patch(&self) -> Option<Difference> {
        let patches = self.history.patches().iter().filter(|_| self.rules.keep(Rule::KeepPatches));
        let mut lost = patches.filter(|(name, patch)| {
            let is_own = |entry: &Entry| self.is_own(&entry.mark);
            // A build from before the patch takes the old branch too.
            let agrees = || !patch.answer && self.history.entries()[..patch.place].iter().any(is_own);
            let has_passed = self.cursor.frontier >= patch.asked && patch.place > self.history.accepted();
            let is_displaced = self
                .history
                .gaps()
                .iter()
                .any(|gap| gap.places.start <= patch.asked && patch.place < gap.places.end);
            !self.guard.patches.contains_key(*name) && has_passed && !is_displaced && !agrees()
        });
        lost.find_map(|(patch_name, patch)| {
            let mut later = self.stored_after(patch.asked);
            let name =
                later.find(|stored| stored.is_effect() && !stored.is_reached && !stored.is_inserted)?.name;
            Some(Difference::LostPatch { patch: patch_name.clone(), skipped: name.to_owned() })
        })
    }

    fn early_failure(&self, fork: &Fork) -> Option<Difference> {
        if fork.place < self.history.accepted() || !self.rules.keep(Rule::NoInsertedFailure) {
            return None;
        }
        let entry = &self.history.entries()[fork.place];
        let build = if fork.is_of_saga && !entry.is_inserted {
            &self.setup.build
        } else {
            entry.mark.build.as_ref()?
        };
        // A build that lacks the failed operation goes on without it, and all that it does then counts as inserted.
        let inserted_until = fork.place.max(self.setup.reconciled.unwrap_or(0));
        let informed = self.builds_that_took(fork.place);
        let others = |after| {
            let others = self.of_others(build, after, inserted_until);
            others.filter(|stored| !informed.contains(&stored.mark.build))
        };
        let effects = || others(fork.frontier).filter(Stored::is_effect);
        let skipped = match fork.course {
            // Both paths may use one name, so a later entry that is reached proves nothing.
            Course::Inserted => effects().find(|effect| !effect.is_reached).or_else(|| {
                let mut steps = self.stored_after(fork.frontier).filter(Stored::is_unreached_step);
                steps.find(|step| {
                    step.mark.build.as_ref() != Some(build) && !informed.contains(&step.mark.build)
                })
            }),
            Course::Followed => {
                effects().find(|effect| !effect.is_reached && effect.is_inserted && effect.place.is_some())
            }
            // Both paths may read the same signals.
            Course::Unknown => {
                let skips_all = || effects().next().filter(|_| effects().all(|effect| !effect.is_reached));
                // Pending operations have no order, so one of a parallel branch must not hide it.
                let in_flight = || effects().find(|effect| effect.place.is_none() && !effect.is_reached);
                left_behind(others(self.cursor.signal))
                    .find(Stored::is_effect)
                    .or_else(skips_all)
                    .or_else(in_flight)
            }
        }?;
        host::reached("a failure has kept a workflow from the effects of another build");
        let failed = (!fork.is_of_saga).then(|| entry.name.clone());
        Some(Difference::EarlyFailure { failed, skipped: skipped.name.to_owned() })
    }

    /// Another build has passed a recorded failure without taking it, and has begun an effect that this one does not reach. The two
    /// paths may meet again, so nothing that the function has reached since the failure excuses that.
    fn bypassed_failure(&self) -> Option<Difference> {
        if self.cursor.fork.is_none() || !self.rules.keep(Rule::NoInsertedFailure) {
            return None;
        }
        let entries = self.history.entries();
        let others = self.of_others(&self.setup.build, 0, self.setup.reconciled.unwrap_or(0));
        others.filter(|stored| stored.is_effect() && !stored.is_reached).find_map(|effect| {
            let Mark { build, after_failures, frontier, taken, .. } = effect.mark;
            let untaken = self.history.failures(*after_failures..self.cursor.taken_failures);
            // A mark need not count the failures of its own build, and a cancellation comes to every build.
            let place = untaken.iter().copied().find(|place| {
                let failed = &entries[*place];
                build.is_some() && failed.mark.build != *build && !failed.is_cancellation()
            })?;
            // Until such a build takes a later signal or sleep, all that it does counts as inserted.
            let has_passed =
                frontier.or(*taken) > Some(place) || (effect.is_inserted && effect.place > Some(place));
            (has_passed && !self.builds_that_took(place).contains(build)).then(|| Difference::EarlyFailure {
                failed: Some(entries[place].name.clone()),
                skipped: effect.name.to_owned(),
            })
        })
    }

    /// An effect has failed where another build had begun a different one. The results of a parallel branch may have moved the
    /// frontier past that, so that it only seems to be removed.
    fn failed_substitute(&self) -> Option<Difference> {
        let mut failures =
            self.cursor.failed_effects.iter().filter(|_| self.rules.keep(Rule::NoInsertedFailure));
        failures.find_map(|&(place, begun_after)| {
            let failed = &self.history.entries()[place];
            let effects_upon = |result| {
                let earlier = self
                    .stored_after(result)
                    .take_while(move |stored| stored.place.is_some_and(|at| at < place));
                earlier.filter(move |stored| {
                    stored.is_effect()
                        && stored.mark.taken == Some(result)
                        && stored.mark.build != failed.mark.build
                })
            };
            // A refusal has no effect, but the reaction to it may have undone one.
            let matters =
                |at: usize| self.history.entries()[at].may_have_effect() || effects_upon(at).next().is_some();
            let skipped = effects_upon(begun_after).find(|effect| {
                !effect.is_reached && !effect.is_inserted && effect.place.is_some_and(matters)
            })?;
            let is_tolerated = self.builds_that_took(place).contains(&skipped.mark.build);
            (!is_tolerated).then(|| Difference::EarlyFailure {
                failed: Some(failed.name.clone()),
                skipped: skipped.name.to_owned(),
            })
        })
    }

    /// A deploy has removed a failure to which another build has reacted, perhaps by undoing results that the function now uses.
    ///
    /// Until the function has passed that failure, its new operations may merely be inserted before it.
    fn lost_failure(&self, end: Option<&End>) -> Option<Difference> {
        let unreached = |after| {
            let stored = self.stored_including(after, end.is_some());
            stored.filter(|stored| !stored.is_reached && !stored.is_inserted && !self.is_own(stored.mark))
        };
        let failure = unreached(0).find(|stored| stored.has_failed).and_then(|failed| failed.place);
        let has_passed = match end {
            None => failure.is_some_and(|place| place < self.cursor.frontier),
            Some(End::Returned(Err(_))) => failure.is_some(),
            Some(_) => true,
        };
        if !has_passed {
            return None;
        }
        let is_reaction = |effect: &Stored<'_>| match &effect.mark.undoes {
            Some(reversed) => {
                reversed.is_empty()
                    || reversed.iter().any(|uses| self.history.is_reached(&uses.name, uses.from))
            }
            None => {
                end.is_some()
                    && failure.is_some_and(|failure| effect.mark.taken.is_none_or(|taken| taken >= failure))
            }
        };
        let skipped = unreached(failure.unwrap_or(0)).filter(Stored::is_effect).find(is_reaction)?;
        Some(Difference::LostFailure { skipped: skipped.name.to_owned() })
    }

    /// The builds that have gone on from the failure at this place. It cannot be what keeps this build from their operations.
    fn builds_that_took(&self, place: usize) -> BTreeSet<&Option<String>> {
        let rank = self.history.rank_of_failure(place);
        let later = self.stored_after(place).filter(|stored| match rank {
            Some(rank) => stored.mark.after_failures > rank,
            None => stored.mark.inserted_failure == Some(place),
        });
        later.map(|stored| &stored.mark.build).collect()
    }

    /// A success counts only if it has also skipped the run's wait.
    fn early_end(&self, end: &End) -> Option<Difference> {
        let build = &self.setup.build;
        let has_failed = matches!(end, End::Returned(Err(_)));
        let after = if has_failed { self.cursor.signal } else { self.cursor.wait };
        // An operation that is reached and still pending, such as a deadline, says nothing about how far the function has got.
        let is_abandoned = |stored: &Stored<'_>| stored.is_reached && stored.place.is_none();
        let behind =
            || left_behind(self.of_others(build, after, usize::MAX).filter(|stored| !is_abandoned(stored)));
        let was_waiting = behind()
            .any(|stored| stored.place.is_none() || stored.sort.is_timer() || stored.sort.starts_child());
        if !((has_failed || was_waiting) && self.rules.keep(Rule::NoEarlyEnd)) {
            return None;
        }
        let effects = || behind().filter(Stored::is_effect);
        Some(match effects().find(|effect| has_failed || !effect.is_only_attempted) {
            Some(effect) => Difference::EarlyEnd { skipped: effect.name.to_owned() },
            None => Difference::AbandonedAttempt { skipped: effects().next()?.name.to_owned() },
        })
    }

    /// The operations of other builds after a place. Those that were inserted up to `inserted_until` must not hold the run after a
    /// rollback, and neither must those that have failed, because a child is not marked as inserted.
    fn of_others<'a>(
        &'a self,
        build: &'a str,
        after: usize,
        inserted_until: usize,
    ) -> impl DoubleEndedIterator<Item = Stored<'a>> {
        self.stored_after(after).filter(move |stored| {
            let is_inserted = stored.is_inserted && stored.place.unwrap_or(usize::MAX) <= inserted_until;
            stored.mark.build.as_deref() != Some(build)
                && !is_inserted
                && (stored.is_reached || !stored.has_failed)
        })
    }

    /// Whether an earlier execution has gone on from a place to an operation that this one has not begun.
    pub(super) fn has_unreached_after(&self, place: usize) -> bool {
        self.unreached_after(place).next().is_some()
    }

    /// The names of those operations.
    pub(crate) fn unreached_after(&self, place: usize) -> impl Iterator<Item = &str> {
        let unreached = self.stored_after(place).filter(|stored| !stored.is_reached && !stored.is_inserted);
        unreached.map(|stored| stored.name)
    }

    /// The operations that are recorded after a place, and then the pending ones and the waits. Those that an operator has accepted,
    /// or that a resume has displaced, are omitted.
    fn stored_after(&self, place: usize) -> impl DoubleEndedIterator<Item = Stored<'_>> {
        self.stored_including(place, false)
    }

    /// With `kept`, also the displaced entries whose results count.
    fn stored_including(&self, place: usize, kept: bool) -> impl DoubleEndedIterator<Item = Stored<'_>> {
        let entries = self.history.entries().iter().enumerate().skip(place.max(self.history.accepted()) + 1);
        let operations = entries.filter(move |(place, entry)| {
            !entry.sort.is_arrival()
                && entry.mark.note.is_none()
                && (!self.history.is_displaced(Some(*place), entry.began_ms)
                    || (kept && self.history.result(&entry.name, entry.nth) == Some(*place)))
        });
        let recorded = operations.map(|(place, entry)| Stored {
            place: Some(place),
            name: &entry.name,
            sort: entry.sort,
            mark: &entry.mark,
            is_reached: self.history.is_reached(&entry.name, entry.nth),
            is_inserted: entry.is_inserted,
            has_failed: entry.result.is_err() && !entry.is_cancellation(),
            is_only_attempted: false,
        });
        let waits = self.setup.waits.iter().filter(|(name, wait)| {
            wait.sort.awaits_signal() || self.history.result(name, wait.nth).is_none()
        });
        let open = self
            .pending
            .iter()
            .chain(waits)
            .filter(|(_, pending)| !self.history.is_displaced(None, pending.began_ms));
        let pending = open.map(|(name, pending)| Stored {
            name,
            sort: pending.sort,
            mark: &pending.mark,
            is_reached: self.history.is_reached(name, pending.nth),
            place: None,
            is_inserted: pending.is_inserted,
            has_failed: false,
            is_only_attempted: !pending.sort.starts_child() && !pending.is_sent(),
        });
        recorded.chain(pending).filter(|stored| !stored.mark.is_accepted)
    }

    pub(super) fn is_own(&self, mark: &Mark) -> bool {
        mark.build
            .as_ref()
            .is_some_and(|build| *build == self.setup.build || Some(build) == self.guard.diverged.as_ref())
    }
}

impl Stored<'_> {
    fn is_effect(&self) -> bool {
        self.sort.is_effect()
    }

    /// Also one that has failed, because it may have taken effect.
    fn is_unreached_step(&self) -> bool {
        self.sort.runs_work() && !self.is_reached && !self.is_inserted && !self.mark.is_refused
    }
}

/// Those beyond the last one that the function has reached, the latest first. Earlier ones were removed.
fn left_behind<'a>(stored: impl DoubleEndedIterator<Item = Stored<'a>>) -> impl Iterator<Item = Stored<'a>> {
    stored.rev().take_while(|stored| !stored.is_reached)
}
