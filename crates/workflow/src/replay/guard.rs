//! Stops a replay that has left its journal, before any further operation runs.

use std::collections::BTreeMap;

use super::difference::{Change, Difference, Remedy, Response};
use super::rules::Rule;
use super::{End, Replay};
use crate::format::concern::Concern;
use crate::format::ending::Cause;
use crate::format::journal::Id;
use crate::format::mark::{Mark, Note};
use crate::format::payload::Payload;
use crate::format::pending::Pending;
use crate::format::target::Mismatch;

/// What the checks know about one execution.
#[derive(Default)]
pub(super) struct Guard {
    /// The build whose replay has diverged. Its entries count as this build's until a replay fits, or any deploy would end the pause.
    pub(super) diverged: Option<String>,
    /// What an operator may accept to end the pause.
    pub(super) concern: Option<Concern>,
    /// By the place of an acceptance, that of the latest result when the function came to its concern.
    used_acceptances: BTreeMap<usize, usize>,
    /// The pause is for operations that a deploy has changed.
    pub(super) is_of_deploy: bool,
    /// The pause follows from a resume.
    pub(super) awaits_choices: bool,
    /// The first one that the server does not have yet.
    pub(super) warning: Option<String>,
    /// The answers of `patched` in this execution.
    pub(super) patches: BTreeMap<String, bool>,
    /// By name, a difference that matters only if the name is used again.
    deferred_mismatches: BTreeMap<String, Difference>,
    /// The function has been reviewed at rest.
    pub(super) has_caught_up: bool,
    /// It has begun all operations that earlier executions have stored, so no check can fail any more.
    pub(super) has_reached_all: bool,
    /// It waits for an added operation, and has yet to reach stored ones. No other new operation runs meanwhile.
    pub(super) is_catching_up: bool,
}

impl Guard {
    pub(super) fn new(diverged: Option<String>) -> Self {
        Self { diverged, ..Self::default() }
    }
}

impl Replay {
    /// Reports something, and lets the run go on.
    pub(crate) fn warn(&mut self, reason: String) {
        self.guard.warning.get_or_insert(reason);
    }

    /// Pauses the run, unless an operator has accepted this. Returns whether it pauses.
    ///
    /// Each replay comes to such concerns in the same order, so each acceptance serves the first that it fits.
    pub(crate) fn pause_unless_accepted(&mut self, concern: Concern, reason: String) -> bool {
        let latest = self.cursor.latest;
        let used = &mut self.guard.used_acceptances;
        let acceptance = self.history.acceptances().find(|(note, accepted)| {
            let is_free = used.get(note).is_none_or(|place| *place == latest);
            *note > latest && accepted.is_none_or(|accepted| *accepted == concern && is_free)
        });
        if let Some((note, _)) = acceptance {
            used.insert(note, latest);
            return false;
        }
        self.respond(Response::Pause, concern, reason);
        true
    }

    /// The function or a saga has returned a failure with these causes. The journal knows nothing of one that the function has created.
    pub(crate) fn note_failure(&mut self, causes: &[Cause]) {
        if causes.contains(&Cause::Function) {
            self.cursor.failure = Some(self.cursor.latest);
        }
    }

    /// The function waits for a timer of tokio. Pauses a strict run, and reports any other.
    pub(crate) fn pause_or_warn(&mut self, reason: String) {
        match self.setup.policy.pauses_on_divergence {
            true => drop(self.pause_unless_accepted(Concern::Timer, reason)),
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
            self.add_note(Note::Patch, name.clone(), result, self.cursor.frontier);
            answer
        });
        self.guard.patches.insert(name, answer);
        answer
    }

    /// Compares an operation that has just got its number with the stored one.
    pub(super) fn check_target(&mut self, id: &Id) {
        if let Some(deferred) = self.guard.deferred_mismatches.remove(&id.name) {
            self.enforce(&deferred);
        }
        let difference = self.changed_target(id).or_else(|| self.other_subject(id));
        let Some(difference) = difference.or_else(|| self.moved_input(id)) else { return };
        if let Difference::Target(change) = &difference {
            let in_loop = Difference::Target(Change { is_in_loop: true, ..change.clone() });
            if in_loop.response(self.setup.policy) != difference.response(self.setup.policy) {
                self.guard.deferred_mismatches.insert(id.name.clone(), in_loop);
            }
        }
        self.enforce(&difference);
    }

    fn changed_target(&self, id: &Id) -> Option<Difference> {
        let new = id.mark.target.as_ref();
        // Without its input, a step could take the result of another use that a deploy has removed.
        let needs_input = id.sort.runs_work() && id.policy.identifies_items;
        if (new.is_none() && !needs_input) || !self.rules.keep(Rule::SameTarget) {
            return None;
        }
        let voided = || id.past.voided.filter(|_| self.stored(id).is_none());
        let place = self.history.result(&id.name, id.nth).or_else(voided);
        let (place, mark, result, is_displaced) =
            match (place, self.stored(id).or_else(|| self.abandoned(id))) {
                (Some(place), _) => {
                    let entry = Some(&self.history.entries()[place]).filter(|entry| entry.sort == id.sort)?;
                    let is_displaced = self.history.is_displaced(Some(place), entry.began_ms);
                    (Some(place), &entry.mark, entry.result.as_ref().ok(), is_displaced)
                }
                (None, Some(pending)) => (None, &pending.mark, None, false),
                (None, None) => {
                    let (place, step) = self
                        .history
                        .dropped_step(&id.name, id.nth)
                        .filter(|(_, step)| step.sort == id.sort)?;
                    (Some(*place), &step.mark, None, self.history.is_displaced(None, step.began_ms))
                }
            };
        let (old, is_own) = (mark.target.as_ref()?, self.is_own(mark));
        let is_before_resume = place.is_some_and(|place| self.history.is_before_resume(place));
        // A deploy may change arguments. But so may a result that is new since a resume, and nothing tells the two apart.
        let follows_new_result = place.is_some_and(|place| {
            self.history.resumes_before(place) < self.history.resumes_before(self.cursor.latest)
        });
        // In a loop they are all that tells one call of a key from the next.
        let counts_arguments = id.policy.identifies_items && id.sort.commits_with_entry();
        let mismatch = match new.map(|new| (new, old.mismatch(new, is_own, result))) {
            None => Mismatch::Target,
            Some((new, None)) if follows_new_result && old.has_other_arguments(new) => Mismatch::Arguments,
            Some((new, None)) if id.policy.identifies_items && old.has_replaced_field(new) => {
                Mismatch::Target
            }
            Some((new, None))
                if counts_arguments && old.has_same_keys(new) && old.has_other_arguments(new) =>
            {
                Mismatch::Arguments
            }
            Some((_, mismatch)) => mismatch?,
        };
        if self.is_target_accepted(id, place, mark) {
            return None;
        }
        // No new result can explain it, so a repetition would be the wrong remedy.
        let is_divergence =
            is_own && mismatch == Mismatch::Target && self.setup.policy.pauses_on_divergence && !is_displaced;
        let change = Change {
            name: id.name.clone(),
            nth: id.nth,
            sort: id.sort,
            mismatch,
            is_own,
            // The only value with a target has the items of a map.
            is_in_loop: id.nth > 0 || id.sort.is_local_value(),
            old: old.text.clone(),
            new: new.map_or_else(|| "no input".to_owned(), |new| new.text.clone()),
        };
        let may_be_of_deploy =
            mismatch == Mismatch::Unverified || (mismatch == Mismatch::Arguments && !is_own);
        Some(match follows_new_result || (is_before_resume && !may_be_of_deploy) {
            true if !is_divergence => Difference::TargetAfterResume(change, self.remedy(id)),
            _ => Difference::Target(change),
        })
    }

    /// For an operation whose target has changed across a resume.
    fn remedy(&self, id: &Id) -> Remedy {
        let history = &self.history;
        let failure = history.result(&id.name, id.nth).filter(|place| history.entries()[*place].has_failed());
        let fallback = history.operations().find(|(place, entry)| {
            let follows = |failure| *place > failure && entry.mark.taken.is_none_or(|taken| taken >= failure);
            failure.is_some_and(follows) && entry.may_have_effect()
        });
        match fallback {
            Some((_, entry)) => Remedy::Accept { fallback: entry.name.clone() },
            None if id.nth > 0 || history.result(&id.name, 1).is_some() => Remedy::RepeatUse,
            None => Remedy::Repeat,
        }
    }

    /// What a termination has left of an operation that still has the same idempotency key.
    fn abandoned(&self, id: &Id) -> Option<&Pending> {
        let earlier = self.setup.waits.get(&id.name).filter(|earlier| earlier.is(id) && id.past.is_used)?;
        (!self.history.is_displaced(None, earlier.began_ms)).then_some(earlier)
    }

    /// `place` and `mark` are those of the stored operation. A later resume may change the target again, which nobody has accepted.
    pub(super) fn is_target_accepted(&self, id: &Id, place: Option<usize>, mark: &Mark) -> bool {
        self.history.accepted_differences().any(|(note, concern)| {
            (mark.is_accepted || place.is_some_and(|place| place < note))
                && concern.is_none_or(|concern| concern.covers_target(&id.name, id.nth))
                && !self.history.has_new_values_since(note)
        })
    }

    /// Acts on the [`difference`](Self::difference), or on there being none.
    pub(super) fn finish_check(&mut self, difference: Option<Difference>) {
        self.history.forget_reached_undos();
        if let Some(difference) = difference {
            self.enforce(&difference);
        }
        if matches!(self.end(), Some(End::Paused(_))) {
            return;
        }
        self.guard.has_reached_all = self.guard.has_reached_all || self.has_reached_all();
        self.guard.has_caught_up = true;
        if self.guard.diverged.is_some() && !self.guard.is_catching_up && self.unchecked_effects().is_empty()
        {
            self.guard.diverged = None;
        }
    }

    pub(super) fn enforce(&mut self, difference: &Difference) {
        let was_running = self.end().is_none();
        self.respond(difference.response(self.setup.policy), difference.concern(), difference.to_string());
        self.guard.is_of_deploy |= was_running && self.end().is_some() && difference.is_of_deploy();
    }

    fn respond(&mut self, response: Response, concern: Concern, reason: String) {
        match response {
            Response::Ignore => return,
            Response::Warn => return self.warn(reason),
            _ if self.end().is_some() => return,
            Response::Pause => {}
            Response::PauseAndBlame => {
                self.guard.diverged.get_or_insert_with(|| self.setup.build.clone());
            }
            Response::PauseAndAsk => self.guard.awaits_choices = true,
        }
        self.guard.concern = Some(concern);
        self.stop(End::Paused(reason));
    }
}
