//! Finds a replay that has left its journal, before any further operation runs.
//!
//! Results are taken in the journal's order, so later entries cannot change what a build did with earlier ones. A build therefore
//! begins every operation that it has ever begun, whichever builds have written in between. Another build may omit operations, but
//! not because a new one has sent it on another path.

use std::collections::{BTreeMap, BTreeSet};

use netkernel::host;

use super::rules::Rule;
use super::{End, Replay};
use crate::format::journal::{Entry, Id, Sort};
use crate::format::mark::{Mark, Mismatch, Note};
use crate::format::payload::Payload;

/// What the checks know about one execution.
#[derive(Default)]
pub(super) struct Guard {
    /// The build whose replay has diverged. Its entries count as this build's until a replay fits, or any deploy would end the pause.
    pub(super) diverged: Option<String>,
    /// An operator may accept the reason of the pause.
    pub(super) is_acceptable: bool,
    /// The pause follows from a resume.
    pub(super) awaits_choices: bool,
    /// The first one that the server does not have yet.
    pub(super) warning: Option<String>,
    /// The answers of `patched` in this execution.
    pub(super) patches: BTreeMap<String, bool>,
    /// By name, a difference that matters only if the name is used again.
    deferred_mismatches: BTreeMap<String, String>,
    /// The latest one since the last review.
    failure: Option<LatestFailure>,
    /// How many of the journal's failures the function has taken without a gap, and whether one of them is another build's.
    taken_failures: usize,
    has_foreign_failure: bool,
    /// The places of the latest result, signal and sleep that the function has taken.
    latest: usize,
    signal: usize,
    sleep: usize,
    /// The function has been reviewed at rest.
    pub(super) has_caught_up: bool,
    /// It has begun all operations that earlier executions have stored, so no check can fail any more.
    has_reached_all: bool,
}

/// An operation or a saga has failed, so the function may take another path than the journal.
struct LatestFailure {
    /// Of the operation's entry, or of the last result before the saga's failure.
    place: usize,
    /// How far the function had got in the journal before.
    frontier: usize,
    is_of_saga: bool,
    /// An earlier execution has gone on from it, so that was reviewed.
    is_passed: bool,
}

/// Why an execution should not go on.
pub(super) struct Divergence {
    reason: String,
    /// Otherwise it is only reported.
    pauses: bool,
    /// The function is not deterministic.
    blames_build: bool,
}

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

impl Guard {
    pub(super) fn new(diverged: Option<String>) -> Self {
        Self { diverged, ..Self::default() }
    }

    /// The place of the latest result that the function has taken.
    pub(super) fn latest(&self) -> usize {
        self.latest
    }

    /// The value for [`Mark::after_failures`].
    pub(super) fn after_failures(&self) -> usize {
        if self.has_foreign_failure { self.taken_failures } else { 0 }
    }

    /// The function takes the failure of this rank.
    pub(super) fn note_failure(&mut self, rank: usize, is_foreign: bool) {
        if rank == self.taken_failures {
            self.taken_failures += 1;
            self.has_foreign_failure |= is_foreign;
        }
    }

    /// The function takes the entry at `place`, for an operation that it began after the one at `begun_after`. `frontier` is how far
    /// it had got before.
    pub(super) fn note_result(&mut self, entry: &Entry, place: usize, begun_after: usize, frontier: usize) {
        self.latest = self.latest.max(place);
        if let Some(failure) = &mut self.failure {
            let is_recorded_later = entry.sort != Sort::Signal && !entry.is_inserted && place > failure.place;
            failure.is_passed |= is_recorded_later && begun_after >= failure.place;
        }
        match entry.sort {
            _ if entry.result.is_err() => self.track_failure(place, frontier, false),
            Sort::Signal => self.signal = self.signal.max(place),
            Sort::Sleep => self.sleep = self.sleep.max(place),
            _ => {}
        }
    }

    fn track_failure(&mut self, place: usize, frontier: usize, is_of_saga: bool) {
        if self.failure.as_ref().is_none_or(|failure| failure.place < place) {
            self.failure = Some(LatestFailure { place, frontier, is_of_saga, is_passed: false });
        }
    }
}

impl Replay {
    /// Reports something, and lets the run go on.
    pub(crate) fn warn(&mut self, reason: String) {
        self.guard.warning.get_or_insert(reason);
    }

    /// Pauses the run, unless an operator has accepted what has happened up to here. Returns whether it pauses.
    pub(crate) fn pause_unless_accepted(&mut self, reason: String) -> bool {
        let pauses = self.history.accepted() <= self.guard.latest.max(self.history.input());
        if pauses {
            self.pause_acceptably(reason);
        }
        pauses
    }

    pub(super) fn pause_acceptably(&mut self, reason: String) {
        self.enforce(Divergence { reason, pauses: true, blames_build: false });
    }

    /// A saga is about to undo its work. It may have failed for a value, of which the journal knows nothing.
    pub(crate) fn note_failed_saga(&mut self) {
        let place = self.guard.latest.max(self.history.input());
        if self.history.entries()[place].result.is_ok() {
            self.guard.track_failure(place, self.place, true);
        }
    }

    /// Pauses a strict run, and reports any other.
    pub(crate) fn pause_or_warn(&mut self, reason: String) {
        match self.setup.policy.pauses_on_divergence {
            true => drop(self.pause_unless_accepted(reason)),
            false => self.warn(reason),
        }
    }

    /// Whether this run takes the new code of a change. It answers at once, because waiting would change the winner of a recorded race.
    pub(crate) fn patched(&mut self, name: &str) -> bool {
        let name = format!("patch {name}");
        if let Some(answer) = self.guard.patches.get(&name) {
            return *answer;
        }
        let recorded = self.history.patches().get(&name).map(|patch| patch.answer);
        let answer = recorded.unwrap_or_else(|| {
            let answer = self.is_ahead_of_other_builds();
            let result = Payload::of(&answer).map_err(Into::into);
            self.add_note(Note::Patch, name.clone(), result, self.place);
            answer
        });
        self.guard.patches.insert(name, answer);
        answer
    }

    /// Whether no other build can have passed the place where the function is.
    fn is_ahead_of_other_builds(&self) -> bool {
        let input = self.history.entries().get(self.history.input());
        let is_this_build = |mark: &Mark| mark.build.as_ref() == Some(&self.setup.build);
        let is_only_build = input.is_some_and(|input| is_this_build(&input.mark))
            && self.history.accepted() == self.history.input()
            && self.stored_after(0).all(|stored| is_this_build(stored.mark));
        is_only_build || (self.place >= self.setup.unseen && !self.has_unreached_after(0))
    }

    /// Compares an operation that has just got its number with the stored one.
    pub(super) fn check_target(&mut self, id: &Id) {
        if let Some(reason) = self.guard.deferred_mismatches.remove(&id.name) {
            self.enforce(Divergence { reason, pauses: true, blames_build: true });
        }
        let Some((mismatch, is_own, recorded, place)) = self.mismatch(id) else { return };
        if place.is_some_and(|place| self.history.is_before_resume(place)) {
            return self.pause_for_new_target(id, &recorded);
        }
        let new = id.mark.target.as_ref().map_or("", |target| &target.text);
        let operation = format!("use {} of `{}`", id.nth + 1, id.name);
        let reason = match (mismatch, is_own) {
            (Mismatch::Arguments, _) => format!("{operation} has other arguments in a replay: {LOOK_FOR}"),
            (Mismatch::Target, true) => {
                format!("{operation} was for {recorded}, and is for {new} in a replay: {LOOK_FOR}")
            }
            (Mismatch::Target, false) => {
                format!("{operation} was for {recorded}, and is for {new} in this build: {ROLL_BACK}")
            }
        };
        let is_strict = self.setup.policy.pauses_on_divergence;
        // Whether it pauses at once, and whether it does so if the name is used more than once.
        let (is_certain, is_certain_in_a_loop) = match mismatch {
            Mismatch::Arguments => (false, is_strict),
            Mismatch::Target => (is_strict || (is_own && id.sort != Sort::Child), is_own),
        };
        let pauses = is_certain || (is_certain_in_a_loop && id.nth > 0);
        if is_certain_in_a_loop && !pauses {
            self.guard.deferred_mismatches.insert(id.name.clone(), reason.clone());
        }
        self.enforce(Divergence { reason, pauses, blames_build: is_own });
    }

    /// With whether this build has stored the operation, the text of that target, and its place unless it is pending.
    fn mismatch(&self, id: &Id) -> Option<(Mismatch, bool, String, Option<usize>)> {
        let new = id.mark.target.as_ref().filter(|_| self.rules.keep(Rule::SameTarget))?;
        let voided = || id.past.voided.filter(|_| self.stored(id).is_none());
        let place = self.history.result(&id.name, id.nth).or_else(voided);
        let (mark, result) = match place {
            Some(place) if !self.history.is_target_checked(place) => return None,
            Some(place) => {
                let entry = Some(&self.history.entries()[place]).filter(|entry| entry.sort == id.sort)?;
                (&entry.mark, entry.result.as_ref().ok())
            }
            None => (&self.stored(id)?.mark, None),
        };
        let (old, is_own) = (mark.target.as_ref().filter(|_| !mark.is_accepted)?, self.is_own(mark));
        Some((old.mismatch(new, is_own, result)?, is_own, old.text.clone(), place))
    }

    /// The function is at rest with no result left, or has come to `end`.
    pub(super) fn divergence(&self, end: Option<&End>) -> Option<Divergence> {
        if let Some(reason) = self.bypassed_undo() {
            return Some(Divergence { reason, pauses: true, blames_build: false });
        } else if self.guard.has_reached_all {
            return None;
        }
        let pauses = self.setup.policy.pauses_on_divergence;
        let of_deploy = |reason| Divergence { reason, pauses, blames_build: false };
        let missed = (end.is_some() || !self.guard.has_caught_up).then(|| self.missed_operation()).flatten();
        missed
            .map(|reason| Divergence { reason, pauses, blames_build: true })
            .or_else(|| self.lost_patch().map(|reason| Divergence { pauses: true, ..of_deploy(reason) }))
            .or_else(|| self.inserted_failure().map(of_deploy))
            .or_else(|| self.early_end(end?))
    }

    /// Acts on the [`divergence`](Self::divergence), or on there being none.
    pub(super) fn finish_check(&mut self, divergence: Option<Divergence>) {
        self.history.forget_reached_undos();
        if let Some(divergence) = divergence {
            self.guard.awaits_choices |= self.end().is_none() && self.bypassed_undo().is_some();
            self.enforce(divergence);
        }
        if matches!(self.end(), Some(End::Paused(_))) {
            return;
        }
        if !self.guard.has_caught_up {
            let has_reached_all = self.stored_after(0).all(|stored| stored.is_reached);
            self.guard.has_reached_all = has_reached_all;
        }
        self.guard.has_caught_up = true;
        self.guard.diverged = None;
        self.guard.failure = None;
    }

    fn enforce(&mut self, Divergence { reason, pauses, blames_build }: Divergence) {
        if !pauses {
            return self.warn(reason);
        }
        if self.end().is_some() {
            return;
        }
        if blames_build {
            self.guard.diverged.get_or_insert_with(|| self.setup.build.clone());
        }
        self.guard.is_acceptable = true;
        self.stop(End::Paused(reason));
    }

    fn missed_operation(&self) -> Option<String> {
        let mut stored = self.stored_after(0).filter(|_| self.rules.keep(Rule::ReachOwnOperations));
        let name = stored.find(|stored| !stored.is_reached && self.is_own(stored.mark))?.name;
        Some(format!("a replay has not reached `{name}`, which the same build began before: {LOOK_FOR}"))
    }

    /// The function has passed the place of a patch without asking for it, and may have taken the other branch.
    fn lost_patch(&self) -> Option<String> {
        let patches = self.history.patches().iter().filter(|_| self.rules.keep(Rule::KeepPatches));
        let mut lost = patches.filter(|(name, patch)| {
            let is_own = |entry: &Entry| self.is_own(&entry.mark);
            // A build from before the patch takes the old branch too.
            let agrees = || !patch.answer && self.history.entries()[..patch.place].iter().any(is_own);
            let has_passed = self.place >= patch.asked && patch.place > self.history.accepted();
            !self.guard.patches.contains_key(*name) && has_passed && !agrees()
        });
        lost.find_map(|(patch_name, patch)| {
            let mut later = self.stored_after(patch.asked);
            let name = later.find(|stored| stored.is_effect() && !stored.is_reached && !stored.is_inserted)?.name;
            Some(format!(
                "this build lacks the `{patch_name}`, and has not reached `{name}` after it: deploy one that has the patch"
            ))
        })
    }

    /// After a failure the function has not gone on to the effects of other builds. It could not compensate for them.
    fn inserted_failure(&self) -> Option<String> {
        let failure = self.guard.failure.as_ref().filter(|_| self.rules.keep(Rule::NoInsertedFailure))?;
        let entry = Some(&self.history.entries()[failure.place])
            .filter(|_| failure.place >= self.history.accepted())?;
        let build = if failure.is_of_saga && !entry.is_inserted {
            &self.setup.build
        } else {
            entry.mark.build.as_ref()?
        };
        // A build that lacks the failed operation goes on without it, and all that it does then counts as inserted.
        let inserted_until = failure.place.max(self.setup.reconciled.unwrap_or(0));
        let informed = self.builds_that_took(failure.place);
        let others = |after| {
            let others = self.of_others(build, after, inserted_until);
            others.filter(|stored| !informed.contains(&stored.mark.build))
        };
        let effects = || others(failure.frontier).filter(Stored::is_effect);
        let skipped = if entry.is_inserted {
            // Both paths may use one name, so a later entry that is reached proves nothing.
            effects().find(|effect| !effect.is_reached)
        } else if failure.is_passed {
            effects().find(|effect| !effect.is_reached && effect.is_inserted && effect.place.is_some())
        } else {
            // Both paths may read the same signals.
            let skips_all = || effects().next().filter(|_| effects().all(|effect| !effect.is_reached));
            left_behind(others(self.guard.signal)).find(Stored::is_effect).or_else(skips_all)
        }?;
        host::reached("a failure has kept a workflow from the effects of another build");
        let failed = if failure.is_of_saga { "a saga".to_owned() } else { format!("`{}`", entry.name) };
        Some(format!(
            "{failed} has failed before the recorded `{}` was reached, which would not be compensated: {ROLL_BACK}",
            skipped.name
        ))
    }

    /// The builds that have gone on from the failure at this place. It cannot be what keeps this build from their operations.
    fn builds_that_took(&self, place: usize) -> BTreeSet<&Option<String>> {
        let Some(rank) = self.history.rank_of_failure(place) else { return BTreeSet::new() };
        let later = self.stored_after(place).filter(|stored| stored.mark.after_failures > rank);
        later.map(|stored| &stored.mark.build).collect()
    }

    /// The function has returned before the effects of other builds. A result counts only if it has also skipped the run's wait.
    ///
    /// A result that skips nothing but unfinished attempts is only reported: deploys often remove a step because it keeps failing.
    fn early_end(&self, end: &End) -> Option<Divergence> {
        let (build, Guard { signal, sleep, .. }) = (&self.setup.build, &self.guard);
        let has_failed = matches!(end, End::Returned(Err(_)));
        let after = if has_failed { *signal } else { *signal.max(sleep) };
        // An operation that is reached and still pending, such as a deadline, says nothing about how far the function has got.
        let is_abandoned = |stored: &Stored<'_>| stored.is_reached && stored.place.is_none();
        let behind =
            || left_behind(self.of_others(build, after, usize::MAX).filter(|stored| !is_abandoned(stored)));
        let was_waiting =
            behind().any(|stored| stored.place.is_none() || matches!(stored.sort, Sort::Sleep | Sort::Child));
        if !((has_failed || was_waiting) && self.rules.keep(Rule::NoEarlyEnd)) {
            return None;
        }
        let effects = || behind().filter(Stored::is_effect);
        let (reason, pauses) = match effects().find(|effect| has_failed || !effect.is_only_attempted) {
            Some(Stored { name, .. }) => (
                format!(
                    "it has ended before the recorded `{name}` was reached, which would not be compensated: {ROLL_BACK}"
                ),
                self.setup.policy.pauses_on_divergence,
            ),
            None => (
                format!(
                    "it has ended without `{}`, which another build had begun: an attempt may have had its effect",
                    effects().next()?.name
                ),
                false,
            ),
        };
        Some(Divergence { reason, pauses, blames_build: false })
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

    /// A new value for [`Setup::reconciled`](super::Setup::reconciled), if there is one.
    pub(crate) fn reconcile(&mut self) -> Option<usize> {
        let inserted = self.history.inserted();
        let has_got_there = self.guard.has_caught_up && !matches!(self.end(), Some(End::Paused(_)));
        if inserted <= self.setup.reconciled || !has_got_there || !self.history.has_reached_failures() {
            return None;
        }
        self.setup.reconciled = inserted;
        inserted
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

    /// The operations that are recorded after a place, and then the pending ones and the waits. Those that an operator has accepted are omitted.
    fn stored_after(&self, place: usize) -> impl DoubleEndedIterator<Item = Stored<'_>> {
        let entries = self.history.entries().iter().enumerate().skip(place.max(self.history.accepted()) + 1);
        let operations = entries.filter(|(_, entry)| entry.sort != Sort::Signal && entry.mark.note.is_none());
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
        let pending = self.pending.iter().chain(&self.setup.waits).map(|(name, pending)| Stored {
            name,
            sort: pending.sort,
            mark: &pending.mark,
            is_reached: self.history.is_reached(name, pending.nth),
            place: None,
            is_inserted: pending.is_inserted,
            has_failed: false,
            is_only_attempted: pending.sort != Sort::Child && !pending.is_sent(),
        });
        recorded.chain(pending).filter(|stored| !stored.mark.is_accepted)
    }

    fn is_own(&self, mark: &Mark) -> bool {
        mark.build
            .as_ref()
            .is_some_and(|build| *build == self.setup.build || Some(build) == self.guard.diverged.as_ref())
    }
}

impl Stored<'_> {
    fn is_effect(&self) -> bool {
        self.sort.is_effect()
    }
}

/// Those beyond the last one that the function has reached, the latest first. Earlier ones were removed.
fn left_behind<'a>(stored: impl DoubleEndedIterator<Item = Stored<'a>>) -> impl Iterator<Item = Stored<'a>> {
    stored.rev().take_while(|stored| !stored.is_reached)
}

const LOOK_FOR: &str = "look for a `HashMap`, a clock or shared state outside steps";
const ROLL_BACK: &str = "roll back, or put the change under `patched`";
