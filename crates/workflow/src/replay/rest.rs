//! What happens when the function is at rest: which operation completes, and which may run.

use std::task::Waker;

use super::difference::Difference;
use super::index::is_audited;
use super::rules::Rule;
use super::wait::{News, Stage, Wait};
use super::waits::Key;
use super::{Phase, Replay, Rest};
use crate::format::failure::Failure;
use crate::format::journal::Id;
use crate::format::mark::Note;

impl Replay {
    /// The function is at rest. Wakes its new operations, or else the one whose result is first in the journal.
    pub(crate) fn rest(&mut self) -> Rest {
        match &self.phase {
            Phase::Stopped(end) => return Rest::Stopped(end.clone()),
            Phase::Deposed => return Rest::Held,
            Phase::Replaying | Phase::Overdue | Phase::Settled => {}
        }
        if is_audited(self.waits.len()) {
            self.waits.audit(|wait| wait.news == News::of(&wait.id, &self.history, &self.pending));
        }
        if self.ask_new_operations() || self.maps.ask_next() || self.wake_streams() {
            return Rest::Woken;
        }
        if self.committed < self.held_until {
            return Rest::Held;
        }
        if self.complete_first() {
            self.unsettle();
            return Rest::Woken;
        }
        // With no operation waiting, nothing could run.
        if self.is_replaying() && self.waiting_count() > 0 {
            let mut difference = self.difference(None);
            self.guard.is_catching_up =
                difference.take_if(|difference| difference.is_of_deploy() && self.awaits_added()).is_some();
            if difference.is_some() && self.phase != Phase::Overdue {
                return Rest::MaybeDiverged;
            }
            self.finish_check(difference);
            self.narrow_acceptance();
        }
        if let Some(end) = self.end() {
            return Rest::Stopped(end.clone());
        }
        self.phase = Phase::Settled;
        Rest::Settled
    }

    /// Whether the function waits for an operation that runs in flight shall execute.
    pub(crate) fn awaits_added(&self) -> bool {
        let mut added = self.waiting().filter(|id| id.mark.is_added).peekable();
        // An added operation that was stored at the same place may be this one under an earlier name.
        let is_renamed = |id: &Id| {
            let mut unreached = self.stored_after(0).filter(|stored| !self.is_reached(stored));
            unreached.any(|stored| {
                stored.mark.is_added && stored.mark.taken == id.mark.taken && !self.accepts(&stored)
            })
        };
        added.peek().is_some() && !added.any(is_renamed)
    }

    /// The function has stayed at rest since it [seemed to diverge](Rest::MaybeDiverged).
    pub(crate) fn end_grace_period(&mut self) {
        if self.phase == Phase::Replaying {
            self.phase = Phase::Overdue;
        }
    }

    /// Returns whether there is one. It also withdraws the offers that the function has not taken.
    pub(super) fn ask_new_operations(&mut self) -> bool {
        let mut is_any = false;
        self.waits.update_under(Key::Offered..=Key::Offered, |wait| match wait.stage {
            Stage::New => {
                wait.wake_as(Stage::Asked);
                is_any = true;
            }
            Stage::Asked => wait.stage = Stage::Shelved,
            Stage::Done(_) if self.rules.keep(Rule::OneResultAtATime) => wait.stage = Stage::Unwatched,
            _ => {}
        });
        is_any
    }

    /// The function may have stopped polling a stream. That stream would remember the wake of an attempt, which a replay lacks, and
    /// later poll once more. So its operations are woken in every execution. Returns whether there is one.
    fn wake_streams(&mut self) -> bool {
        if !std::mem::take(&mut self.has_advanced) || !self.setup.policy.wakes_streams {
            return false;
        }
        let mut is_any = false;
        for wait in self.waits.under(Key::InStream..=Key::InStream) {
            wait.wake();
            is_any = true;
        }
        is_any
    }

    /// Returns whether an operation has a result.
    fn complete_first(&mut self) -> bool {
        while self.end().is_none() {
            let Some(wait) = self.first_answered() else { break };
            let place = wait.news.result.expect("it is answered");
            let entry = &self.history.entries()[place];
            match wait.type_mismatch(entry).filter(|_| self.rules.keep(Rule::SetAside)) {
                Some(reason) => self.set_aside(place, &reason),
                None => {
                    self.waits.update(&entry.name, |wait| wait.wake_as(Stage::Done(place)));
                    return true;
                }
            }
        }
        false
    }

    /// The open operation whose result is first in the journal.
    fn first_answered(&self) -> Option<&Wait> {
        let mut answered = self.waits.under(Key::Answered(0)..=Key::Answered(usize::MAX));
        match self.rules.keep(Rule::JournalOrder) {
            true => answered.next(),
            false => answered.min_by_key(|wait| &wait.id.name),
        }
    }

    /// A signal does not fit its wait. If another build has read it and gone on, waiting for the next would repeat history.
    fn set_aside(&mut self, place: usize, reason: &str) {
        let name = self.history.entries()[place].name.clone();
        if place > self.history.accepted() && self.has_unreached_after(place) {
            return self.enforce(&Difference::UnreadableSignal { name, reason: reason.to_owned() });
        }
        self.remove_signal(place);
        self.warn(format!("a signal `{name}` was set aside, because it {reason}"));
        self.add_note(
            Note::SetAside,
            format!("set aside {name}"),
            Err(Failure::new(format_args!("it {reason}"))),
            place,
        );
    }

    /// Lets the operations run that may, and returns their wakers.
    pub(crate) fn allow(&mut self) -> Vec<Waker> {
        assert!(self.is_settled(), "no operation runs while another can complete");
        if self.awaits_cancelled() {
            return Vec::new();
        }
        let awaits_note = !self.notes.is_empty() && self.rules.keep(Rule::NoteBeforeRun);
        let (cancelled, mut wakers) = (self.to_cancel(), Vec::new());
        let is_cancelled = |wait: &Wait| cancelled.binary_search_by(|id| id.name.cmp(&wait.id.name)).is_ok();
        let is_catching_up = self.guard.is_catching_up && self.rules.keep(Rule::HoldBehindAdded);
        self.waits.update_under(Key::Inherited..=Key::Gated(self.committed), |wait| {
            if is_cancelled(wait) {
                return;
            }
            let is_parked = wait.news.is_parked;
            wait.id.past.is_inherited &= !is_parked;
            let is_due = wait.stage == Stage::Undecided
                && !is_parked
                && !(is_catching_up && wait.needs_caught_up_run(&self.pending));
            if is_due && wait.must_be_stored(&self.pending) && self.rules.keep(Rule::StoreBeforeRun) {
                wait.stage = Stage::Announcing;
                self.announcements.push_back(wait.id.name.clone());
            } else if awaits_note {
                return;
            } else if is_due {
                let waits_for_commit =
                    self.rules.keep(Rule::CommitBeforeRun) && !wait.only_reports(&self.pending);
                wait.stage = Stage::Gated(if waits_for_commit { self.turns } else { 0 });
            }
            if matches!(wait.stage, Stage::Gated(turn) if turn <= self.committed) {
                wait.stage = Stage::Allowed;
                wakers.extend(wait.waker.clone());
            }
        });
        wakers
    }

    /// No operation begins while a child or an attempt is being cancelled, because it might compensate for what that has yet to do.
    fn awaits_cancelled(&self) -> bool {
        let is_any = self.to_be_cancelled > 0 || self.has_stopping_attempts || self.pending.is_cancelling();
        is_any && self.rules.keep(Rule::ChildrenFirst)
    }

    /// Whether all operations wait for the server.
    pub(crate) fn is_passive(&self) -> bool {
        let awaits_cancelled = self.awaits_cancelled();
        let is_passive = |wait: &Wait| match wait.stage {
            Stage::Undecided | Stage::Gated(_) if awaits_cancelled => true,
            Stage::Undecided if self.guard.is_catching_up && wait.needs_caught_up_run(&self.pending) => true,
            Stage::Undecided => wait.news.is_parked,
            // An operation is still allowed at rest only if nobody polls it.
            stage => matches!(stage, Stage::Unwatched | Stage::Shelved | Stage::Allowed),
        };
        let mut unparked = self.waits.under(Key::Offered..=Key::Gated(u64::MAX));
        self.is_settled() && !self.has_updates() && unparked.all(is_passive)
    }
}
