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

use std::collections::{BTreeMap, VecDeque};
use std::task::{Poll, Waker};
use std::time::Duration;

use durable::{Committed, Conclusion, DurableAddr, Value};
use tokio::sync::oneshot;

use crate::error::Error;
use crate::journal::{Entry, Id, Pending, Sort, check_name};
use crate::payload::Payload;
use crate::server::Server;
use crate::wire::{Recorded, Signal, Start};

/// What one execution of a function shares with its run's server.
#[derive(Default)]
pub(crate) struct Replay {
    /// The journal, with the entries of turns that are not committed yet.
    pub(crate) entries: Vec<Entry>,
    bytes: usize,
    /// The place of the input. Before it there may be unread signals from before a restart.
    pub(crate) input: usize,
    /// The number and the size of the signals that the function has not taken.
    unread: usize,
    pub(crate) unread_bytes: usize,
    names: BTreeMap<String, Name>,
    waits: BTreeMap<String, Wait>,
    /// When the latest result that the function has seen was recorded.
    clock_ms: u64,
    /// The function is at rest, and no result is left for it.
    pub(crate) is_settled: bool,
    /// How many turns the server has had, and how many of them are committed.
    pub(crate) turns: u64,
    pub(crate) committed: u64,
    /// No operation completes before this turn has committed.
    pub(crate) held_until: u64,
    /// The server's, as of its last turn.
    pub(crate) pending: BTreeMap<String, Pending>,
    pub(crate) is_cancelled: bool,
    /// An operation of this execution has failed as cancelled.
    pub(crate) has_seen_cancellation: bool,
    /// The place of the latest result that the function has seen, without inserted ones.
    place: usize,
    pub(crate) label: Option<String>,
    /// Why the function must not be polled again.
    pub(crate) stop: Option<End>,
    /// For the server, at most one from each operation, and one for each withdrawal.
    pub(crate) reports: VecDeque<(Id, Report)>,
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
    conclusion: Option<(u64, Conclude)>,
}

/// Encodes the replies of a transaction as its result.
pub(crate) type Conclude = Box<dyn Fn(&Conclusion) -> Result<Payload, Error> + Send>;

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

/// What an operation asks the server to store.
pub(crate) enum Report {
    Done(Recorded),
    /// Its result is the time of day.
    Now,
    Failed {
        error: String,
        delay: Duration,
    },
    /// Too many steps of its kind wait already.
    Crowded,
    SleepFor(Duration),
    SleepUntil(u64),
    /// With a parent, the operation waits for that run's end.
    Start(DurableAddr<Server>, Start),
    Signal(DurableAddr<Server>, Signal),
    /// `None` marks a new attempt. The step goes on running.
    Progress(Option<(Value, usize)>, oneshot::Sender<Committed>),
    /// The function has dropped the operation.
    Withdrawn,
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
        (self.bytes, self.is_settled) = (self.bytes + entry.bytes(), false);
        self.entries.push(entry);
    }

    fn name(&mut self, name: &str) -> &mut Name {
        self.names.entry(name.to_owned()).or_default()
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
        let wait =
            Wait { id: id.clone(), stage: Stage::Undecided, is_cancellable, waker: None, conclusion: None };
        self.waits.insert(name.to_owned(), wait);
        self.is_settled = false;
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
                (wait.stage, self.is_settled) = (Stage::Undecided, false);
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
            self.stop.get_or_insert(End::Paused(reason));
            return Poll::Pending;
        }
        self.has_seen_cancellation |= entry.is_cancellation();
        self.clock_ms = self.clock_ms.max(entry.ended_ms);
        if !entry.is_inserted {
            self.place = self.place.max(place);
        }
        Poll::Ready(entry.result.clone())
    }

    pub(crate) fn report(&mut self, id: &Id, report: Report) {
        if !matches!(report, Report::Progress(..)) {
            self.advance(id, Stage::Running, Stage::Reported);
        }
        self.reports.push_back((id.clone(), report));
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
        let is_abandoned = !is_unwinding && self.stop.is_none() && !self.is_recorded(id);
        let must_report = is_abandoned && (has_reported || self.stored(id).is_some());
        if must_report {
            self.reports.push_back((id.clone(), Report::Withdrawn));
        }
        must_report
    }

    fn stored(&self, id: &Id) -> Option<&Pending> {
        self.pending.get(&id.name).filter(|pending| pending.is(id))
    }

    /// Completes the operation whose result is first in the journal. Returns false if none has a result.
    pub(crate) fn complete_first(&mut self) -> bool {
        let untaken = self.waits.values_mut().filter(|wait| matches!(wait.stage, Stage::Done(_)));
        untaken.for_each(|wait| wait.stage = Stage::Unwatched);
        let open = self.waits.values_mut().filter(|wait| wait.stage != Stage::Unwatched);
        let with_results = open.filter_map(|wait| {
            let name = &self.names[&wait.id.name];
            let signal = name.unread.front().filter(|_| wait.id.sort == Sort::Wait);
            Some((*name.results.get(&wait.id.nth).into_iter().chain(signal).min()?, wait))
        });
        let Some((place, wait)) = with_results.min_by_key(|(place, _)| *place) else {
            self.is_settled = true;
            return false;
        };
        wait.wake_as(Stage::Done(place));
        true
    }

    /// Lets the operations run that may. Returns whether there was one.
    pub(crate) fn allow(&mut self) -> bool {
        assert!(self.is_settled, "no operation runs while another can complete");
        let (cancelled, mut is_any) = (self.to_cancel(), false);
        for wait in self.waits.values_mut().filter(|wait| !cancelled.contains(&wait.id)) {
            if wait.stage == Stage::Undecided && !wait.is_parked(&self.pending) {
                wait.stage = Stage::Gated(self.turns);
            }
            if matches!(wait.stage, Stage::Gated(turn) if turn <= self.committed) {
                wait.wake_as(Stage::Allowed);
                is_any = true;
            }
        }
        is_any
    }

    /// Whether only the server can continue the run, so that the function may leave memory.
    pub(crate) fn is_passive(&self) -> bool {
        let is_passive = |wait: &Wait| match wait.stage {
            Stage::Undecided => wait.is_parked(&self.pending),
            // An operation is still allowed at rest only if nobody polls it.
            stage => matches!(stage, Stage::Unwatched | Stage::Allowed),
        };
        self.is_settled && self.reports.is_empty() && self.waits.values().all(is_passive)
    }

    /// The operations without a result.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = &Id> {
        self.waits
            .values()
            .filter(|wait| !matches!(wait.stage, Stage::Done(_) | Stage::Unwatched))
            .map(|wait| &wait.id)
    }

    /// The operations that must fail because the run is cancelled. That happens again if a deploy has removed those that did.
    pub(crate) fn to_cancel(&self) -> Vec<Id> {
        if !self.is_cancelled || self.has_seen_cancellation {
            return Vec::new();
        }
        let is_cancellable = |id: &&Id| self.waits[&id.name].is_cancellable && !self.is_inserted(id);
        self.waiting().filter(is_cancellable).cloned().collect()
    }

    /// Whether a deploy may have put this operation before a recorded one or a running child. If it were cancelled, the function would
    /// abandon those. A wait does not count, because it may never end.
    pub(crate) fn is_inserted(&self, id: &Id) -> bool {
        if matches!(id.sort, Sort::Wait | Sort::Sleep | Sort::Child) {
            return false;
        }
        let is_unreached = |name: &String, nth| self.names.get(name).is_none_or(|name| name.begun <= nth);
        let mut later = self.entries.iter().skip(self.place + 1).take_while(|entry| !entry.is_cancellation());
        let mut children = self.pending.iter().filter(|(_, pending)| pending.child.is_some());
        later.any(|entry| {
            entry.sort != Sort::Signal && !entry.is_inserted && is_unreached(&entry.name, entry.nth)
        }) || children.any(|(name, pending)| is_unreached(name, pending.nth))
    }

    pub(crate) fn expect_conclusion(&mut self, id: &Id, ticket: u64, conclude: Conclude) {
        self.waits.get_mut(&id.name).expect("it is running").conclusion = Some((ticket, conclude));
    }

    /// The operation that a transaction belongs to, and its result. `None` if it has a result already, or was dropped.
    pub(crate) fn conclude(&self, conclusion: &Conclusion) -> Option<(Id, Result<Payload, Error>)> {
        self.waits.values().find_map(|wait| {
            let (ticket, conclude) = wait.conclusion.as_ref()?;
            (*ticket == conclusion.ticket() && !self.is_recorded(&wait.id))
                .then(|| (wait.id.clone(), conclude(conclusion)))
        })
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
    fn is_parked(&self, pending: &BTreeMap<String, Pending>) -> bool {
        let stored = pending.get(&self.id.name).filter(|pending| pending.is(&self.id));
        self.id.sort == Sort::Wait || stored.is_some_and(Pending::is_parked)
    }

    fn wake_as(&mut self, stage: Stage) {
        self.stage = stage;
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

impl Report {
    /// About what it adds to a turn.
    pub(crate) fn bytes(&self) -> usize {
        REPORT_BYTES
            + match self {
                Self::Done(Ok(value))
                | Self::Start(_, Start { input: value, .. })
                | Self::Signal(_, Signal { value, .. }) => value.len(),
                Self::Done(Err(failure)) => failure.message().len(),
                Self::Progress(Some((_, bytes)), _) => *bytes,
                _ => 0,
            }
    }
}

/// All of them may be in the run's state, which every turn writes.
const WAITS_MAX: usize = 1_000;
/// One turn can copy this much.
pub(crate) const UNREAD_BYTES_MAX: usize = 512 << 10;
const REPORT_BYTES: usize = 1_024;
