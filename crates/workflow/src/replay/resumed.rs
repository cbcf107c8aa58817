//! The checks for the operations that a resume has [displaced](super::History::is_displaced). All others are checked as in any run.
//!
//! A replay comes to a displaced effect only after it has repeated something, and a new result may lead it elsewhere. So two checks
//! replace the rule that the function reaches all stored operations:
//!
//! - A copy of the function replays the journal as it was before the resume. There the rule holds.
//! - While the repeated operations succeed as they did before, the function begins no new effect in place of a kept one.

use std::collections::{BTreeMap, BTreeSet};

use super::Replay;
use super::comparison::Stored;
use super::difference::Difference;
use super::left_out::Passed;
use crate::format::concern::Concern;
use crate::format::journal::{Entry, Id};
use crate::format::mark::{Note, Uses};
use crate::format::payload::Payload;
use crate::format::rewind::IMMINENT_MS;

/// What a function has yet to pass of the entries before its run's last resume.
#[derive(Default)]
pub(super) struct Displaced {
    /// By name and number, the places of an operation's entries.
    places: BTreeMap<(String, u64), Vec<usize>>,
    /// The effects that may stand, and that the function has not reached.
    unreached: BTreeSet<usize>,
    /// Those of them that are kept, until the function takes a result that is no repetition.
    expected: BTreeSet<usize>,
    /// Those of them that a run of an earlier release may have passed.
    passed: BTreeSet<usize>,
    /// By the place of each resume's note, the entries that it has voided, without the successes that were repeated.
    unrepeated: BTreeMap<usize, BTreeSet<usize>>,
    /// Copies of the function have replayed the earlier journals.
    is_checked: bool,
}

impl Displaced {
    pub(super) fn of(replay: &Replay) -> Self {
        let history = &replay.history;
        let unrepeated = history.gaps().iter().map(|gap| (gap.places.end, gap.voided.clone())).collect();
        let mut displaced = Self { unrepeated, ..Self::default() };
        if history.gaps().is_empty() {
            return displaced;
        }
        let passed = Passed::of(replay, history.recorded().map(Stored::recorded));
        for (place, entry) in history.recorded().take_while(|(place, _)| history.is_before_resume(*place)) {
            if !history.is_displaced(Some(place), entry.began_ms) {
                continue;
            }
            displaced.places.entry((entry.name.clone(), entry.nth)).or_default().push(place);
            let is_renewed = history.is_renewed(place);
            let stored = Stored::recorded((place, entry));
            let is_accepted = replay.accepts(&stored);
            if is_renewed || is_accepted || !entry.may_have_effect() || entry.mark.undoes.is_some() {
                continue;
            }
            displaced.unreached.insert(place);
            displaced.passed.extend(passed.covers(&stored).then_some(place));
            if !entry.has_failed() && history.result(&entry.name, entry.nth) == Some(place) {
                displaced.expected.insert(place);
            }
        }
        displaced
    }

    /// The function has begun this operation.
    pub(super) fn reach(&mut self, id: &Id) {
        if self.unreached.is_empty() {
            return;
        }
        for place in self.places.get(&(id.name.clone(), id.nth)).into_iter().flatten() {
            self.unreached.remove(place);
            self.expected.remove(place);
        }
    }

    /// Whether the function has yet to reach an effect from before a resume.
    pub(super) fn has_unreached(&self) -> bool {
        !self.unreached.is_empty()
    }

    /// The expected effects before which the function has repeated everything.
    fn due(&self) -> impl Iterator<Item = usize> {
        let mut from = 0;
        std::iter::from_fn(move || {
            loop {
                let place = *self.expected.range(from..).next()?;
                let mut later = self.unrepeated.range(place..);
                let Some((note, _)) = later.rfind(|(_, voided)| voided.range(..place).next().is_some())
                else {
                    from = place + 1;
                    return Some(place);
                };
                from = *note;
            }
        })
    }
}

impl Replay {
    /// The function takes the result at this place.
    pub(super) fn track_repetition(&mut self, place: usize) {
        let Displaced { places, expected, unrepeated, .. } = &mut self.displaced;
        let resume = self.history.resumes().iter().rfind(|note| **note < place);
        let Some(resume) = resume.filter(|_| !expected.is_empty()) else { return };
        let entries = self.history.entries();
        let entry = &entries[place];
        let mut is_repetition = false;
        for earlier in places.get(&(entry.name.clone(), entry.nth)).into_iter().flatten() {
            if *earlier < place && !entry.has_failed() && !entries[*earlier].has_failed() {
                is_repetition = true;
                for voided in unrepeated.values_mut() {
                    voided.remove(earlier);
                }
            }
        }
        if !is_repetition {
            *expected = expected.split_off(resume);
        }
    }

    pub(super) fn bypassed_effect(&self) -> Option<Difference> {
        self.displaced.due().find_map(|place| {
            let is_new = |id: &&Id| !self.displaced.places.contains_key(&(id.name.clone(), id.nth));
            let instead =
                self.waiting().filter(|id| id.sort.is_effect() && id.mark.undoes.is_none()).find(is_new)?;
            let skipped = &self.history.entries()[place];
            if self.is_own(&skipped.mark) {
                return Some(Difference::BypassedEffect {
                    skipped: skipped.name.clone(),
                    instead: instead.name.clone(),
                });
            }
            let lost = self.history.patches().iter().find(|(name, patch)| {
                patch.answer && patch.asked < place && !self.guard.patches.contains_key(*name)
            });
            match lost {
                Some((patch, _)) => {
                    Some(Difference::LostPatch { patch: patch.clone(), skipped: skipped.name.clone() })
                }
                None => (!self.displaced.passed.contains(&place)).then(|| self.changed_path(&skipped.name)),
            }
        })
    }

    /// A resume knows only the deadlines of the last ending. A pause leaves none, and a deploy may add one.
    pub(super) fn stale_deadline(&self) -> Option<Difference> {
        let history = &self.history;
        let (resume, waived) = history.waived_deadlines()?;
        let resumed_ms = history.entries()[resume].ended_ms;
        // A sleep without a rival only ends at once.
        self.waiting().nth(1)?;
        self.waiting().find_map(|sleep| {
            let Id { name, mark, .. } = sleep;
            let left_ms = mark.until_ms?.saturating_sub(resumed_ms);
            let time = &history.entries()[mark.time.filter(|time| *time < resume)?];
            let concern = Concern::Deadline(name.clone());
            let is_accepted = history.accepted_differences().any(|(note, accepted)| {
                note > resume && accepted.is_none_or(|accepted| *accepted == concern)
            });
            if is_accepted || waived.contains(name) || mark.undoes.is_some() || self.stored(sleep).is_some() {
                return None;
            }
            let has_passed = left_ms == 0;
            (has_passed || (left_ms < IMMINENT_MS && self.is_repeating())).then(|| {
                Difference::StaleDeadline {
                    name: name.clone(),
                    time: format!("{}#{}", time.name, time.nth + 1),
                    has_passed,
                }
            })
        })
    }

    /// Whether the function has yet to get as far as it has been.
    fn is_repeating(&self) -> bool {
        let mut forward = self.history.recorded().filter(|(_, entry)| entry.mark.undoes.is_none());
        forward.any(|(_, Entry { name, nth, .. })| {
            !self.history.is_reached(name, *nth)
                || self.waits.get(name).is_some_and(|wait| wait.id.nth == *nth)
        })
    }

    /// The unreached effects, by the place of the first resume after them.
    pub(crate) fn unchecked_effects(&self) -> BTreeMap<usize, Vec<usize>> {
        let mut effects = BTreeMap::<_, Vec<_>>::new();
        let entries = self.history.entries();
        for place in self.displaced.unreached.iter().take_while(|_| !self.displaced.is_checked) {
            let entry = &entries[*place];
            let (earlier, later) = self.history.resumes().split_at(self.history.resumes_before(*place));
            // A child or a sent call may end after a resume, although the function no longer begins it.
            let has_outlasted_resume =
                earlier.last().is_some_and(|note| entry.began_ms < entries[*note].ended_ms);
            let is_passed = self.displaced.passed.contains(place) && !self.is_own(&entry.mark);
            if !is_passed && !has_outlasted_resume {
                effects.entry(later[0]).or_default().push(*place);
            }
        }
        effects
    }

    /// The journal before the note of a resume. All its pauses are accepted, so that a copy of the function gets as far as it can.
    pub(crate) fn before(&self, resume: usize) -> Self {
        let mut entries = self.history.entries()[..resume].to_vec();
        entries.push(Entry::note(
            Note::Accepted,
            "accepted".to_owned(),
            Ok(Payload::unit()),
            &self.setup.build,
            0,
        ));
        Self::of(entries, self.setup.clone(), None)
    }

    /// `missed` is one of the [`unchecked_effects`](Self::unchecked_effects) that a copy has not reached either.
    pub(crate) fn finish_check_before_resumes(&mut self, missed: Option<usize>) {
        self.displaced.is_checked = true;
        match missed.map(|place| &self.history.entries()[place]) {
            Some(entry) if self.is_own(&entry.mark) => {
                self.enforce(&Difference::MissedOperation { skipped: entry.name.clone() });
            }
            Some(entry) => {
                self.enforce(&Difference::ChangedPath { skipped: entry.name.clone(), instead: None });
            }
            None if self.guard.has_caught_up && self.end().is_none() => self.guard.diverged = None,
            None => {}
        }
    }

    /// An undo action after the only use of a name has counted for that use. If a second use follows it now, that may have been wrong.
    pub(super) fn check_undone_use(&mut self, id: &Id) {
        let Id { name, nth, sort, .. } = id;
        let is_after_first_action = self.trace.first_actions.get(name) == Some(nth)
            && self.trace.claimed.get(name).unwrap_or(&0) < nth;
        let history = &self.history;
        if !is_after_first_action
            || !sort.has_effect_before_entry()
            || history.past(name, nth - 1).generation == 0
        {
            return;
        }
        let previous = Uses::one(name, nth - 1);
        let is_new = history.recorded().all(|(_, entry)| entry.name != *name || entry.nth != *nth);
        let trusted = history.recorded().find(|(_, undo)| {
            (is_new || undo.mark.taken.is_some())
                && undo.mark.undoes.iter().flatten().any(|uses| *uses == previous)
        });
        let Some((_, undo)) = trusted else { return };
        let reason = format!(
            "a resume has repeated `{name}#{nth}`, but `{}` may have been meant for the next use, which begins now: \
             if the effect stands twice, undo one by hand, and accept",
            undo.name
        );
        self.pause_unless_accepted(Concern::DoubtfulUndo, reason);
    }

    pub(super) fn bypassed_undo(&self) -> Option<Difference> {
        let history = &self.history;
        history.kept_undos().find_map(|(place, undo)| {
            let is_trusted = |Uses { name, from, until }: &&Uses| {
                let is_taken = |nth| history.result(name, nth).is_some_and(|result| result < place);
                (*from..*until).any(|nth| history.is_reached(name, nth) && is_taken(nth))
            };
            let name = &undo.mark.undoes.iter().flatten().find(is_trusted)?.name;
            let difference =
                Difference::BypassedUndo { undo: undo.name.clone(), nth: undo.nth, reversed: name.clone() };
            let is_same = |concern: &Concern| *concern == difference.concern();
            let is_accepted = history
                .accepted_differences()
                .any(|(note, concern)| note > place && concern.is_none_or(is_same));
            (!is_accepted).then_some(difference)
        })
    }
}
