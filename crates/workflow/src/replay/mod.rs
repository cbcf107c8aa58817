//! The replay rule: which of a function's operations completes next, and which may run.
//!
//! An operation is never ready at its first poll. When the function is at rest, exactly one completes: the one whose result is
//! first in the journal. Operations run only when none can complete. So the function sees its results in the same order every time.
//!
//! ```text
//!   New ──at rest──▶ Asked ──polled──▶ Undecided, with its number      Asked ──nobody polls it──▶ Shelved ──polled──▶ New
//!
//!   Undecided ──at rest──▶ Gated ──the journal is committed──▶ Allowed ──▶ Running ──▶ Reported
//!       ▲                                                                                 │
//!       └──────────────────────────────── the server has stored the report ───────────────┘
//!   any stage ──its result is first in the journal──▶ Done ──nobody polls it──▶ Unwatched ──polled──▶ Undecided
//! ```
//!
//! It is a state machine without I/O, clocks or tasks. The function and the server drive it.
//! `wait` has the life of one operation, `history` the journal, and `cursor` the function's place in it.
//! `comparison` and `resumed` find a `difference` between the two, and `guard` acts on it.

mod comparison;
mod cursor;
mod difference;
mod guard;
mod history;
mod maps;
mod resumed;
mod rules;
#[cfg(test)]
mod tests;
mod trace;
mod wait;

use std::collections::{BTreeMap, VecDeque};
use std::task::Waker;

use self::cursor::Cursor;
use self::difference::Difference;
use self::guard::Guard;
pub(crate) use self::history::{History, UNREAD_BYTES_MAX};
use self::maps::Maps;
use self::resumed::Displaced;
use self::rules::{Rule, Rules};
use self::trace::Trace;
pub(crate) use self::trace::{Block, Member, Role};
pub(crate) use self::wait::{Begin, Decision, Fit, WAITS_MAX, Withdrawal};
use self::wait::{Stage, Wait};
use crate::format::concern::Concern;
use crate::format::failure::Failure;
use crate::format::features::Features;
use crate::format::journal::{Entry, Id, Sort};
use crate::format::mark::Note;
use crate::format::payload::{Payload, Recorded};
use crate::format::pending::Pending;
use crate::format::policy::Policy;

/// One execution of a function, beside the journal of its run.
#[derive(Default)]
pub(crate) struct Replay {
    phase: Phase,
    setup: Setup,
    history: History,
    waits: BTreeMap<String, Wait>,
    maps: Maps,
    /// The function has taken a result, or the number of a map, since its streams were last woken.
    has_advanced: bool,
    /// When the latest result that the function has seen was recorded.
    clock_ms: u64,
    cursor: Cursor,
    /// How many turns the server has had, and how many of them are committed.
    turns: u64,
    committed: u64,
    /// No operation completes before this turn has committed.
    held_until: u64,
    /// The server's, as of its last turn.
    pending: BTreeMap<String, Pending>,
    is_cancelled: bool,
    /// The place of the latest cancellation that the function has seen.
    cancellation: usize,
    /// The children that the function has dropped, and that the server has yet to cancel.
    dropped_children: usize,
    /// By the number of a saga, as [`take_unseen_calls`](Self::take_unseen_calls) describes.
    unseen_calls: BTreeMap<u64, Vec<String>>,
    pub(crate) trace: Trace,
    /// For the server to record, each with the place that it refers to.
    notes: VecDeque<(Entry, usize)>,
    guard: Guard,
    displaced: Displaced,
    rules: Rules,
}

/// What an execution knows besides its journal.
#[derive(Clone, Default)]
pub(crate) struct Setup {
    pub(crate) policy: Policy,
    pub(crate) build: String,
    /// As of the start of the execution.
    pub(crate) features: Features,
    /// No earlier execution has seen the entries from this place on.
    pub(crate) unseen: usize,
    /// A build that had reached all recorded failures has got to this place. So what was inserted before it has bypassed none.
    pub(crate) reconciled: Option<usize>,
    /// The signals that earlier executions were waiting for, and the operations that a termination has abandoned. The journal has
    /// no trace of those.
    pub(crate) waits: BTreeMap<String, Pending>,
}

#[derive(Default, PartialEq)]
enum Phase {
    /// An operation may have a result that the function has not seen.
    #[default]
    Replaying,
    /// The function has stopped short of its journal, and has had time to go on.
    Overdue,
    /// The function is at rest, and no result is left for it.
    Settled,
    /// A turn has not committed, so the journal here may be ahead of the stored one. Nothing completes or runs any more.
    Deposed,
    /// The function must not be polled again.
    Stopped(End),
}

/// What happens when the function has come to rest.
#[derive(Debug, PartialEq)]
pub(crate) enum Rest {
    /// Operations or a map are woken, mostly for their numbers, or one operation has got its result.
    Woken,
    /// No result is left, so operations may be [allowed](Replay::allow) to run.
    Settled,
    /// Nothing, until a turn commits.
    Held,
    /// It seems to have left its journal. After `yield_now` it may only seem to be at rest, so give it [time](Replay::end_grace_period).
    MaybeDiverged,
    Stopped(End),
}

/// How an execution ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    Returned(Recorded),
    Restarted(Payload),
    Paused(String),
}

impl Replay {
    /// `diverged` is the build for whose divergence the run was paused.
    pub(crate) fn of(entries: Vec<Entry>, setup: Setup, diverged: Option<String>) -> Self {
        let mut replay = Self { setup, guard: Guard::new(diverged), ..Self::default() };
        entries.into_iter().for_each(|entry| replay.push(entry));
        replay.displaced = Displaced::of(&replay);
        replay
    }

    /// The same journal for another execution of the function, which gets the same answers from `patched`.
    pub(crate) fn copy(&self) -> Self {
        let mut copy = Self::of(self.history.entries().to_vec(), self.setup.clone(), None);
        copy.pending.clone_from(&self.pending);
        copy.guard.patches.clone_from(&self.guard.patches);
        copy
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        if entry.sort == Sort::Input {
            self.cursor = Cursor::at(self.history.entries().len());
            self.clock_ms = entry.ended_ms;
        }
        self.history.push(entry);
        self.unsettle();
    }

    fn unsettle(&mut self) {
        if matches!(self.phase, Phase::Settled | Phase::Overdue) {
            self.phase = Phase::Replaying;
        }
    }

    /// Ends the execution. The first end counts.
    pub(crate) fn stop(&mut self, end: End) {
        if self.end().is_none() {
            self.phase = Phase::Stopped(end);
        }
    }

    /// The function has come to an end. Returns that, or a pause if it has left its journal on the way.
    pub(crate) fn finish(&mut self, end: End) -> End {
        if !matches!(end, End::Paused(_)) {
            self.phase = Phase::Replaying;
            self.finish_check(self.difference(Some(&end)));
        }
        self.stop(end);
        self.end().expect("it has stopped").clone()
    }

    /// The server begins a turn. Operations that begin from now on wait for its commit.
    pub(crate) fn begin_turn(&mut self) {
        self.turns += 1;
    }

    /// The running turn is part of a transaction. If its operation completed now, it would drop its request, and so abort that.
    pub(crate) fn hold_for_turn(&mut self) {
        if self.rules.keep(Rule::HoldForTransaction) {
            self.held_until = self.turns;
        }
    }

    /// The server's state after its turn.
    pub(crate) fn end_turn(&mut self, pending: &BTreeMap<String, Pending>, is_cancelled: bool) {
        self.pending.clone_from(pending);
        self.is_cancelled = is_cancelled;
    }

    /// The outcome of the oldest turn that had none.
    pub(crate) fn decide_turn(&mut self, is_committed: bool) {
        assert!(self.committed < self.turns, "only a turn that has begun has an outcome");
        if is_committed || !self.rules.keep(Rule::StopWhenDeposed) {
            self.committed += 1;
        } else {
            self.depose();
        }
    }

    /// The execution has lost its server.
    pub(crate) fn depose(&mut self) {
        if self.end().is_none() {
            self.phase = Phase::Deposed;
        }
    }

    pub(crate) fn is_deposed(&self) -> bool {
        self.phase == Phase::Deposed
    }

    pub(crate) fn features(&self) -> Features {
        self.setup.features
    }

    /// Whether a permit or an answer is on its way.
    pub(crate) fn awaits_message(&self) -> bool {
        self.pending.values().any(Pending::awaits_message)
    }

    pub(crate) fn end(&self) -> Option<&End> {
        if let Phase::Stopped(end) = &self.phase { Some(end) } else { None }
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.phase == Phase::Settled
    }

    /// Whether the function may have results to take, after which it could drop an operation.
    pub(crate) fn is_replaying(&self) -> bool {
        matches!(self.phase, Phase::Replaying | Phase::Overdue)
    }

    pub(crate) fn history(&self) -> &History {
        &self.history
    }

    pub(crate) fn input(&self) -> Option<Payload> {
        self.history.entries().get(self.history.input())?.result.clone().ok()
    }

    pub(crate) fn policy(&self) -> Policy {
        self.setup.policy
    }

    pub(crate) fn is_recorded(&self, id: &Id) -> bool {
        self.history.result(&id.name, id.nth).is_some()
    }

    /// The build that has diverged, what an operator may accept, and whether the choices of a resume may end the pause.
    pub(crate) fn verdict(&self) -> (Option<&String>, Option<&Concern>, bool) {
        (self.guard.diverged.as_ref(), self.guard.concern.as_ref(), self.guard.awaits_choices)
    }

    /// Whether the server must take a turn for a note or a warning.
    pub(crate) fn has_updates(&self) -> bool {
        !self.notes.is_empty() || self.guard.warning.is_some()
    }

    pub(crate) fn take_warning(&mut self) -> Option<String> {
        self.guard.warning.take()
    }

    fn add_note(&mut self, note: Note, name: String, result: Recorded, about: usize) {
        self.notes.push_back((Entry::note(note, name, result, &self.setup.build, self.clock_ms), about));
    }

    /// The server must append it at once.
    pub(crate) fn take_note(&mut self, now_ms: u64) -> Option<Entry> {
        let (mut entry, about) = self.notes.pop_front()?;
        entry.mark.note = entry.mark.note.map(|(note, _)| (note, self.history.entries().len() - about));
        (entry.began_ms, entry.ended_ms) = (now_ms, now_ms);
        Some(entry)
    }

    /// The function is at rest. Wakes its new operations, or else the one whose result is first in the journal.
    pub(crate) fn rest(&mut self) -> Rest {
        match &self.phase {
            Phase::Stopped(end) => return Rest::Stopped(end.clone()),
            Phase::Deposed => return Rest::Held,
            Phase::Replaying | Phase::Overdue | Phase::Settled => {}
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
        if self.is_replaying() && self.waiting().next().is_some() {
            let difference = self.difference(None);
            if difference.is_some() && self.phase != Phase::Overdue {
                return Rest::MaybeDiverged;
            }
            self.finish_check(difference);
        }
        if let Some(end) = self.end() {
            return Rest::Stopped(end.clone());
        }
        self.phase = Phase::Settled;
        Rest::Settled
    }

    /// The function has stayed at rest since it [seemed to diverge](Rest::MaybeDiverged).
    pub(crate) fn end_grace_period(&mut self) {
        if self.phase == Phase::Replaying {
            self.phase = Phase::Overdue;
        }
    }

    /// Returns whether there is one. It also withdraws the offers that the function has not taken.
    fn ask_new_operations(&mut self) -> bool {
        let mut is_any = false;
        for wait in self.waits.values_mut() {
            match wait.stage {
                Stage::New => {
                    wait.wake_as(Stage::Asked);
                    is_any = true;
                }
                Stage::Asked => wait.stage = Stage::Shelved,
                Stage::Done(_) if self.rules.keep(Rule::OneResultAtATime) => wait.stage = Stage::Unwatched,
                _ => {}
            }
        }
        is_any
    }

    /// The function may have stopped polling a stream. That stream would remember the wake of an attempt, which a replay lacks, and
    /// later poll once more. So its operations are woken in every execution. Returns whether there is one.
    fn wake_streams(&mut self) -> bool {
        if !std::mem::take(&mut self.has_advanced) || !self.setup.policy.wakes_streams {
            return false;
        }
        let mut is_any = false;
        for wait in self.waits.values_mut().filter(|wait| wait.is_in_stream && wait.is_open()) {
            wait.wake_as(wait.stage);
            is_any = true;
        }
        is_any
    }

    /// Returns whether an operation has a result.
    fn complete_first(&mut self) -> bool {
        let is_ordered = self.rules.keep(Rule::JournalOrder);
        while self.end().is_none() {
            let history = &self.history;
            let with_results = self.waits.values_mut().filter(|wait| wait.is_open()).filter_map(|wait| {
                let Id { name, nth, sort, .. } = &wait.id;
                let signal = if *sort == Sort::Wait { history.signal(name) } else { None };
                Some((history.result(name, *nth).into_iter().chain(signal).min()?, wait))
            });
            let Some((place, wait)) = with_results.min_by_key(|(place, _)| is_ordered.then_some(*place))
            else {
                break;
            };
            match wait.type_mismatch(&history.entries()[place]).filter(|_| self.rules.keep(Rule::SetAside)) {
                Some(reason) => self.set_aside(place, &reason),
                None => {
                    wait.wake_as(Stage::Done(place));
                    return true;
                }
            }
        }
        false
    }

    /// A signal does not fit its wait. If another build has read it and gone on, waiting for the next would repeat history.
    fn set_aside(&mut self, place: usize, reason: &str) {
        let name = self.history.entries()[place].name.clone();
        if place > self.history.accepted() && self.has_unreached_after(place) {
            return self.enforce(&Difference::UnreadableSignal { name, reason: reason.to_owned() });
        }
        self.history.remove_signal(place);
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
        if self.awaits_children() || (!self.notes.is_empty() && self.rules.keep(Rule::NoteBeforeRun)) {
            return Vec::new();
        }
        let (cancelled, mut wakers) = (self.to_cancel(), Vec::new());
        let is_cancelled = |wait: &Wait| cancelled.binary_search_by(|id| id.name.cmp(&wait.id.name)).is_ok();
        for wait in self.waits.values_mut().filter(|wait| !is_cancelled(wait)) {
            let is_parked = wait.is_parked(&self.pending);
            wait.id.past.is_inherited &= !is_parked;
            if wait.stage == Stage::Undecided && !is_parked {
                let waits_for_commit =
                    self.rules.keep(Rule::CommitBeforeRun) && !wait.only_reports(&self.pending);
                wait.stage = Stage::Gated(if waits_for_commit { self.turns } else { 0 });
            }
            if matches!(wait.stage, Stage::Gated(turn) if turn <= self.committed) {
                wait.stage = Stage::Allowed;
                wakers.extend(wait.waker.clone());
            }
        }
        wakers
    }

    /// No operation begins while a child is being cancelled, because it might compensate for what that child has yet to do.
    fn awaits_children(&self) -> bool {
        let is_any = self.dropped_children > 0 || self.pending.values().any(Pending::is_cancelling);
        is_any && self.rules.keep(Rule::ChildrenFirst)
    }

    /// Whether all operations wait for the server.
    pub(crate) fn is_passive(&self) -> bool {
        let awaits_children = self.awaits_children();
        let is_passive = |wait: &Wait| match wait.stage {
            Stage::Undecided | Stage::Gated(_) if awaits_children => true,
            Stage::Undecided => wait.is_parked(&self.pending),
            // An operation is still allowed at rest only if nobody polls it.
            stage => matches!(stage, Stage::Unwatched | Stage::Shelved | Stage::Allowed),
        };
        self.is_settled() && !self.has_updates() && self.waits.values().all(is_passive)
    }

    /// The operations that have a number and no result.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &Id> {
        self.waits.values().filter(|wait| wait.is_open()).map(|wait| &wait.id)
    }

    /// Those of them whose attempts have begun.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Id> {
        self.waits
            .values()
            .filter(|wait| matches!(wait.stage, Stage::Running | Stage::Reported))
            .map(|wait| &wait.id)
    }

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
        // An acceptance ends the checks, and the function may still be on its way to the recorded operations.
        let is_spared = |id| self.precedes_unreached(id, self.history.input());
        ids.filter(|id| !is_spared(id) && !self.stored(id).is_some_and(must_end_itself)).cloned().collect()
    }

    /// Whether a deploy may have put this operation before a recorded one or a running child. If it were cancelled, the function would
    /// abandon those. A wait does not count, because it may never end.
    pub(crate) fn is_inserted(&self, id: &Id) -> bool {
        self.precedes_unreached(id, self.history.accepted())
    }

    /// The entries up to the place `ignored` do not count.
    fn precedes_unreached(&self, id: &Id, ignored: usize) -> bool {
        if matches!(id.sort, Sort::Wait | Sort::Sleep | Sort::Child) || !self.rules.keep(Rule::SpareInserted)
        {
            return false;
        }
        let later = self.history.entries().iter().enumerate().skip(self.cursor.frontier.max(ignored) + 1);
        let later = later.filter(|(place, entry)| !self.history.is_displaced(Some(*place), entry.began_ms));
        let mut later = later.map(|(_, entry)| entry).take_while(|entry| !entry.is_cancellation());
        let mut children =
            self.pending.iter().filter(|(_, pending)| pending.child.is_some() && !pending.mark.is_accepted);
        later.any(|entry| {
            entry.sort != Sort::Signal
                && !entry.is_inserted
                && !self.history.is_reached(&entry.name, entry.nth)
        }) || children.any(|(name, pending)| !self.history.is_reached(name, pending.nth))
    }

    fn stored(&self, id: &Id) -> Option<&Pending> {
        self.pending.get(&id.name).filter(|pending| pending.is(id))
    }
}
