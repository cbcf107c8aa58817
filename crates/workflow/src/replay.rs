//! The replay rule: which of a function's operations completes next, and which may run.
//!
//! An operation is never ready at its first poll. When the function is at rest, exactly one completes: the one whose result is
//! first in the journal. Operations run only when none can complete. So the function sees its results in the same order every time.
//!
//! ```text
//!   Undecided ──at rest──▶ Gated ──the journal is committed──▶ Allowed ──▶ Running ──▶ Reported
//!       ▲                                                                                 │
//!       └──────────────────────────────── the server has stored the report ───────────────┘
//!   any stage ──its result is first in the journal──▶ Done ──nobody polls it──▶ Unwatched ──polled──▶ Undecided
//! ```
//!
//! It is a state machine without I/O, clocks or tasks. The function and the server drive it.

mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, Waker};

use self::rules::{Rule, Rules};
use crate::journal::{Entry, Id, Pending, Sort, check_name};
use crate::payload::{Payload, Recorded};

/// One execution of a function, beside the journal of its run.
#[derive(Default)]
pub(crate) struct Replay {
    phase: Phase,
    /// The journal, with the entries of turns that are not committed yet.
    entries: Vec<Entry>,
    bytes: usize,
    /// The place of the input. Before it there may be unread signals from before a restart.
    input: usize,
    /// The number and the size of the signals that the function has not taken.
    unread: usize,
    unread_bytes: usize,
    names: BTreeMap<String, Name>,
    waits: BTreeMap<String, Wait>,
    /// When the latest result that the function has seen was recorded.
    clock_ms: u64,
    /// The place of the latest result that the function has seen, without inserted ones.
    place: usize,
    /// How many turns the server has had, and how many of them are committed.
    turns: u64,
    committed: u64,
    /// No operation completes before this turn has committed.
    held_until: u64,
    /// The server's, as of its last turn.
    pending: BTreeMap<String, Pending>,
    cancellation: Cancellation,
    rules: Rules,
}

#[derive(Default, PartialEq)]
enum Phase {
    /// An operation may have a result that the function has not seen.
    #[default]
    Replaying,
    /// The function is at rest, and no result is left for it.
    Settled,
    /// A turn has not committed, so the journal here may be ahead of the stored one. Nothing completes or runs any more.
    Deposed,
    /// The function must not be polled again.
    Stopped(End),
}

#[derive(Default, PartialEq)]
enum Cancellation {
    #[default]
    None,
    Requested,
    /// An operation of this execution has failed as cancelled.
    Seen,
}

/// What happens when the function has come to rest.
#[derive(Debug, PartialEq)]
pub(crate) enum Rest {
    /// One operation has got its result.
    Completed,
    /// No result is left, so operations may be [allowed](Replay::allow) to run.
    Settled,
    /// Nothing, until a turn commits.
    Held,
    Stopped(End),
}

#[derive(Default)]
struct Name {
    /// How many operations of this name have begun.
    begun: u64,
    /// The place of each one's result in the journal.
    results: BTreeMap<u64, usize>,
    /// The places of the signals that the function has not taken.
    unread: VecDeque<usize>,
}

struct Wait {
    id: Id,
    stage: Stage,
    is_cancellable: bool,
    waker: Option<Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Undecided,
    /// Until this turn has committed. A deposed leader must not act on results that will be lost.
    Gated(u64),
    Allowed,
    Running,
    Reported,
    /// With the place of its result.
    Done(usize),
    /// It has a result, but the function keeps it without polling it. If it stayed ready, a later `select!` could find two.
    Unwatched,
}

/// What an operation is told.
pub(crate) enum Decision {
    /// With what the server knows of earlier attempts.
    Run(Pending),
    Done(Recorded),
}

/// How an execution ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum End {
    Returned(Recorded),
    Restarted(Payload),
    Paused(String),
}

impl Replay {
    pub(crate) fn of(entries: Vec<Entry>) -> Self {
        let mut replay = Self::default();
        entries.into_iter().for_each(|entry| replay.push(entry));
        replay
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        let place = self.entries.len();
        match entry.sort {
            Sort::Input => {
                for (text, name) in &mut self.names {
                    let read = name.unread.len().saturating_sub(entry.unread.get(text).copied().unwrap_or(0));
                    self.unread -= read;
                    self.unread_bytes -=
                        name.unread.drain(..read).map(|place| self.entries[place].bytes()).sum::<usize>();
                    name.results.clear();
                }
                (self.input, self.place, self.clock_ms) = (place, place, entry.ended_ms);
            }
            Sort::Signal => {
                self.name(&entry.name).unread.push_back(place);
                (self.unread, self.unread_bytes) = (self.unread + 1, self.unread_bytes + entry.bytes());
            }
            _ => drop(self.name(&entry.name).results.entry(entry.nth).or_insert(place)),
        }
        self.bytes += entry.bytes();
        self.unsettle();
        self.entries.push(entry);
    }

    fn name(&mut self, name: &str) -> &mut Name {
        self.names.entry(name.to_owned()).or_default()
    }

    fn unsettle(&mut self) {
        if self.is_settled() {
            self.phase = Phase::Replaying;
        }
    }

    /// Ends the execution. The first end counts.
    pub(crate) fn stop(&mut self, end: End) {
        if self.end().is_none() {
            self.phase = Phase::Stopped(end);
        }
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
        if is_cancelled && self.cancellation == Cancellation::None {
            self.cancellation = Cancellation::Requested;
        }
    }

    /// The outcome of the oldest turn that had none.
    pub(crate) fn decide_turn(&mut self, is_committed: bool) {
        assert!(self.committed < self.turns, "only a turn that has begun has an outcome");
        if is_committed || !self.rules.keep(Rule::StopWhenDeposed) {
            self.committed += 1;
        } else if self.end().is_none() {
            self.phase = Phase::Deposed;
        }
    }

    pub(crate) fn end(&self) -> Option<&End> {
        if let Phase::Stopped(end) = &self.phase { Some(end) } else { None }
    }

    pub(crate) fn is_settled(&self) -> bool {
        self.phase == Phase::Settled
    }

    pub(crate) fn has_seen_cancellation(&self) -> bool {
        self.cancellation == Cancellation::Seen
    }

    pub(crate) fn entries(&self) -> &[Entry] {
        &self.entries
    }

    pub(crate) fn input(&self) -> Option<Payload> {
        self.entries.get(self.input)?.result.clone().ok()
    }

    pub(crate) fn unread_bytes(&self) -> usize {
        self.unread_bytes
    }

    /// The entries and bytes of the journal, without unread signals, which have a limit of their own.
    pub(crate) fn size(&self) -> (usize, usize) {
        (self.entries.len() - self.unread, self.bytes - self.unread_bytes)
    }

    pub(crate) fn is_recorded(&self, id: &Id) -> bool {
        self.names.get(&id.name).is_some_and(|name| name.results.contains_key(&id.nth))
    }

    /// Registers an operation at its first poll. The error is why the run must pause.
    pub(crate) fn begin(&mut self, name: &str, sort: Sort, is_cancellable: bool) -> Result<Id, String> {
        check_name(name).map_err(|reason| format!("an operation cannot begin: {reason}"))?;
        if self.waits.contains_key(name) {
            return Err(format!(
                "two operations named `{name}` wait at the same time: give each a name of its own"
            ));
        }
        if self.waits.len() >= WAITS_MAX {
            return Err(format!(
                "more than {WAITS_MAX} operations wait at the same time: run them in batches"
            ));
        }
        let (began_ms, begun) = (self.clock_ms, &mut self.name(name).begun);
        let id = Id { name: name.to_owned(), nth: std::mem::replace(begun, *begun + 1), sort, began_ms };
        let wait = Wait { id: id.clone(), stage: Stage::Undecided, is_cancellable, waker: None };
        self.waits.insert(name.to_owned(), wait);
        self.unsettle();
        Ok(id)
    }

    /// A signal counts as read only here, so a wait that is dropped loses none.
    pub(crate) fn poll(&mut self, id: &Id, waker: &Waker) -> Poll<Decision> {
        let wait = self.waits.get_mut(&id.name).expect("an operation waits until it is dropped");
        wait.waker = Some(waker.clone());
        match wait.stage {
            Stage::Allowed => {
                wait.stage = Stage::Running;
                Poll::Ready(Decision::Run(self.stored(id).cloned().unwrap_or_else(|| Pending::new(id))))
            }
            Stage::Unwatched => {
                wait.stage = Stage::Undecided;
                self.unsettle();
                Poll::Pending
            }
            Stage::Done(place) => self.take(id, place).map(Decision::Done),
            _ => Poll::Pending,
        }
    }

    fn take(&mut self, id: &Id, place: usize) -> Poll<Recorded> {
        let (name, entry) = (&id.name, &self.entries[place]);
        if entry.sort == Sort::Signal {
            let first = self.names.get_mut(name).and_then(|name| name.unread.pop_front());
            assert_eq!(first, Some(place), "signals are read in order");
            (self.unread, self.unread_bytes) = (self.unread - 1, self.unread_bytes - entry.bytes());
        } else if entry.sort != id.sort {
            let reason = format!("`{name}` was recorded as a {}, and is now a {}", entry.sort, id.sort);
            self.stop(End::Paused(reason));
            return Poll::Pending;
        }
        if entry.is_cancellation() {
            self.cancellation = Cancellation::Seen;
        }
        self.clock_ms = self.clock_ms.max(entry.ended_ms);
        if !entry.is_inserted {
            self.place = self.place.max(place);
        }
        Poll::Ready(entry.result.clone())
    }

    /// The operation has handed the outcome of its attempt to the server.
    pub(crate) fn reported(&mut self, id: &Id) {
        self.advance(id, Stage::Running, Stage::Reported);
    }

    /// The server has stored the operation's report.
    pub(crate) fn acknowledge(&mut self, id: &Id) {
        self.advance(id, Stage::Reported, Stage::Undecided);
    }

    fn advance(&mut self, id: &Id, from: Stage, to: Stage) {
        let wait = self.waits.get_mut(&id.name).filter(|wait| wait.id.nth == id.nth && wait.stage == from);
        wait.into_iter().for_each(|wait| wait.stage = to);
    }

    /// The function has dropped an operation. Returns whether the server must learn that.
    pub(crate) fn withdraw(&mut self, id: &Id, is_unwinding: bool) -> bool {
        let has_reported = self
            .waits
            .remove(&id.name)
            .is_some_and(|wait| matches!(wait.stage, Stage::Running | Stage::Reported));
        // A run that pauses keeps its timers.
        let is_abandoned = !is_unwinding && self.end().is_none() && !self.is_recorded(id);
        is_abandoned && (has_reported || self.stored(id).is_some())
    }

    fn stored(&self, id: &Id) -> Option<&Pending> {
        self.pending.get(&id.name).filter(|pending| pending.is(id))
    }

    /// The function is at rest. Completes the operation whose result is first in the journal, if there is one.
    pub(crate) fn rest(&mut self) -> Rest {
        match &self.phase {
            Phase::Stopped(end) => return Rest::Stopped(end.clone()),
            Phase::Deposed => return Rest::Held,
            _ if self.committed < self.held_until => return Rest::Held,
            Phase::Replaying | Phase::Settled => {}
        }
        for wait in self.waits.values_mut().filter(|wait| matches!(wait.stage, Stage::Done(_))) {
            if self.rules.keep(Rule::OneResultAtATime) {
                wait.stage = Stage::Unwatched;
            }
        }
        let with_results = self.waits.values_mut().filter(|wait| wait.is_open()).filter_map(|wait| {
            let name = &self.names[&wait.id.name];
            let signal = name.unread.front().filter(|_| wait.id.sort == Sort::Wait);
            Some((*name.results.get(&wait.id.nth).into_iter().chain(signal).min()?, wait))
        });
        let is_ordered = self.rules.keep(Rule::JournalOrder);
        let Some((place, wait)) = with_results.min_by_key(|(place, _)| is_ordered.then_some(*place)) else {
            self.phase = Phase::Settled;
            return Rest::Settled;
        };
        wait.wake_as(Stage::Done(place));
        Rest::Completed
    }

    /// Lets the operations run that may. Returns whether there was one.
    pub(crate) fn allow(&mut self) -> bool {
        assert!(self.is_settled(), "no operation runs while another can complete");
        let (cancelled, mut is_any) = (self.to_cancel(), false);
        for wait in self.waits.values_mut().filter(|wait| !cancelled.contains(&wait.id)) {
            if wait.stage == Stage::Undecided && !wait.is_parked(&self.pending) {
                wait.stage =
                    Stage::Gated(if self.rules.keep(Rule::CommitBeforeRun) { self.turns } else { 0 });
            }
            if matches!(wait.stage, Stage::Gated(turn) if turn <= self.committed) {
                wait.wake_as(Stage::Allowed);
                is_any = true;
            }
        }
        is_any
    }

    /// Whether all operations wait for the server.
    pub(crate) fn is_passive(&self) -> bool {
        let is_passive = |wait: &Wait| match wait.stage {
            Stage::Undecided => wait.is_parked(&self.pending),
            // An operation is still allowed at rest only if nobody polls it.
            stage => matches!(stage, Stage::Unwatched | Stage::Allowed),
        };
        self.is_settled() && self.waits.values().all(is_passive)
    }

    /// The operations without a result.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &Id> {
        self.waits.values().filter(|wait| wait.is_open()).map(|wait| &wait.id)
    }

    /// The operations that must fail because the run is cancelled. That happens again if a deploy has removed those that did.
    pub(crate) fn to_cancel(&self) -> Vec<Id> {
        if self.cancellation != Cancellation::Requested {
            return Vec::new();
        }
        let is_cancellable = |id: &&Id| self.waits[&id.name].is_cancellable && !self.is_inserted(id);
        self.waiting().filter(is_cancellable).cloned().collect()
    }

    /// Whether a deploy may have put this operation before a recorded one or a running child. If it were cancelled, the function would
    /// abandon those. A wait does not count, because it may never end.
    pub(crate) fn is_inserted(&self, id: &Id) -> bool {
        if matches!(id.sort, Sort::Wait | Sort::Sleep | Sort::Child) || !self.rules.keep(Rule::SpareInserted)
        {
            return false;
        }
        let is_unreached = |name: &String, nth| self.names.get(name).is_none_or(|name| name.begun <= nth);
        let mut later = self.entries.iter().skip(self.place + 1).take_while(|entry| !entry.is_cancellation());
        let mut children = self.pending.iter().filter(|(_, pending)| pending.child.is_some());
        later.any(|entry| {
            entry.sort != Sort::Signal && !entry.is_inserted && is_unreached(&entry.name, entry.nth)
        }) || children.any(|(name, pending)| is_unreached(name, pending.nth))
    }

    /// The journal after a restart, and how many of its entries the old one ends with. Few unread signals are copied, so that
    /// they do not keep the old entries. The turn also writes `other_bytes`.
    pub(crate) fn restart(&self, mut input: Entry, other_bytes: usize) -> (Vec<Entry>, usize) {
        let mut places: Vec<_> = self.names.values().flat_map(|name| name.unread.iter().copied()).collect();
        places.sort_unstable();
        if self.unread_bytes + other_bytes <= UNREAD_BYTES_MAX {
            return (
                [input]
                    .into_iter()
                    .chain(places.into_iter().map(|place| self.entries[place].clone()))
                    .collect(),
                0,
            );
        }
        let unread = self.names.iter().filter(|(_, name)| !name.unread.is_empty());
        input.unread = unread.map(|(text, name)| (text.clone(), name.unread.len())).collect();
        let kept = &self.entries[places[0]..];
        ([kept, &[input]].concat(), kept.len())
    }

    /// How many operations of each name the function has begun.
    pub(crate) fn begun(&self) -> BTreeMap<String, u64> {
        self.names.iter().map(|(text, name)| (text.clone(), name.begun)).collect()
    }
}

impl Wait {
    /// Whether it has no result yet.
    fn is_open(&self) -> bool {
        !matches!(self.stage, Stage::Done(_) | Stage::Unwatched)
    }

    fn is_parked(&self, pending: &BTreeMap<String, Pending>) -> bool {
        let stored = pending.get(&self.id.name).filter(|pending| pending.is(&self.id));
        self.id.sort == Sort::Wait || stored.is_some_and(Pending::is_parked)
    }

    fn wake_as(&mut self, stage: Stage) {
        self.stage = stage;
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

/// All of them may be in the run's state, which every turn writes.
const WAITS_MAX: usize = 1_000;
/// One turn can copy this much.
pub(crate) const UNREAD_BYTES_MAX: usize = 512 << 10;
