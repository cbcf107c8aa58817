//! Stops a replay that has left its journal, before any further operation runs.

use std::collections::BTreeMap;

use super::difference::{Change, Difference, Response};
use super::rules::Rule;
use super::{End, Replay};
use crate::format::journal::Id;
use crate::format::mark::Note;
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
    deferred_mismatches: BTreeMap<String, Difference>,
    /// The function has been reviewed at rest.
    pub(super) has_caught_up: bool,
    /// It has begun all operations that earlier executions have stored, so no check can fail any more.
    pub(super) has_reached_all: bool,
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

    /// Pauses the run, unless an operator has accepted what has happened up to here. Returns whether it pauses.
    pub(crate) fn pause_unless_accepted(&mut self, reason: String) -> bool {
        let pauses = self.history.accepted() <= self.cursor.latest;
        if pauses {
            self.respond(Response::Pause, reason);
        }
        pauses
    }

    /// A saga is about to undo its work. It may have failed for a value, of which the journal knows nothing.
    pub(crate) fn note_failed_saga(&mut self) {
        let entry = &self.history.entries()[self.cursor.latest];
        if entry.result.is_ok() {
            self.cursor.fork_at(entry, self.cursor.latest);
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
        let Some(difference) = self.changed_target(id) else { return };
        if let Difference::Target(change) = &difference {
            let in_loop = Difference::Target(Change { is_in_loop: true, ..change.clone() });
            if in_loop.response(self.setup.policy) != difference.response(self.setup.policy) {
                self.guard.deferred_mismatches.insert(id.name.clone(), in_loop);
            }
        }
        self.enforce(&difference);
    }

    fn changed_target(&self, id: &Id) -> Option<Difference> {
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
        let change = Change {
            name: id.name.clone(),
            nth: id.nth,
            sort: id.sort,
            mismatch: old.mismatch(new, is_own, result)?,
            is_own,
            is_in_loop: id.nth > 0,
            old: old.text.clone(),
            new: new.text.clone(),
        };
        Some(match place.is_some_and(|place| self.history.is_before_resume(place)) {
            true => Difference::TargetAfterResume(change),
            false => Difference::Target(change),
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
        if !self.guard.has_caught_up {
            self.guard.has_reached_all = self.has_reached_all();
        }
        self.guard.has_caught_up = true;
        self.guard.diverged = None;
        self.cursor.fork = None;
    }

    pub(super) fn enforce(&mut self, difference: &Difference) {
        self.respond(difference.response(self.setup.policy), difference.to_string());
    }

    fn respond(&mut self, response: Response, reason: String) {
        match response {
            Response::Warn => return self.warn(reason),
            _ if self.end().is_some() => return,
            Response::Pause => {}
            Response::PauseAndBlame => {
                _ = self.guard.diverged.get_or_insert_with(|| self.setup.build.clone())
            }
            Response::PauseAndAsk => self.guard.awaits_choices = true,
        }
        self.guard.is_acceptable = true;
        self.stop(End::Paused(reason));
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
}
