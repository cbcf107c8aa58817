//! The life of one operation in a replay, from its first poll until the function drops it.

use std::collections::BTreeMap;
use std::task::{Poll, Waker};

use super::rules::Rule;
use super::{End, Replay};
use crate::journal::{Entry, Id, Pending, Sort, check_name};
use crate::mark::{Mark, Mode, Target};
use crate::payload::{Payload, Recorded};

/// An operation at its first poll.
pub(crate) struct Begin {
    pub(crate) name: String,
    pub(crate) sort: Sort,
    pub(crate) is_cancellable: bool,
    pub(crate) is_in_saga: bool,
    pub(crate) target: Option<Target>,
    /// For a wait.
    pub(crate) fit: Option<Fit>,
}

/// Says why a signal is not of the type that a wait expects.
pub(crate) type Fit = Box<dyn Fn(&Payload) -> Option<String> + Send>;

pub(super) struct Wait {
    pub(super) id: Id,
    pub(super) stage: Stage,
    pub(super) is_cancellable: bool,
    pub(super) waker: Option<Waker>,
    fit: Option<Fit>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// It has no number. A `select!` with a ready branch polls the others only by chance, so a first poll must not count.
    New,
    /// The function has come to rest. The operation gets its number if it is polled now.
    Asked,
    /// It has no number, and the function keeps it without polling it.
    Shelved,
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
    /// Its input must be stored first. Otherwise a crash would leave no evidence of what the attempt has acted on.
    Announce(Id),
    /// With what the server knows of earlier attempts.
    Run(Box<(Id, Pending)>),
    Done(Recorded),
}

/// What the server must do about an operation that the function has dropped.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Withdrawal {
    Forget,
    /// And then [acknowledge](Replay::acknowledge_dropped_child) that.
    CancelChild,
}

impl Begin {
    pub(crate) fn new(name: String, sort: Sort) -> Self {
        Self { name, sort, is_cancellable: sort != Sort::Value, is_in_saga: false, target: None, fit: None }
    }
}

impl Replay {
    /// Registers an operation at its first poll. The error is why the run must pause.
    pub(crate) fn begin(&mut self, begin: Begin) -> Result<(), String> {
        let Begin { name, sort, is_cancellable, is_in_saga, target, fit } = begin;
        check_name(&name).map_err(|reason| format!("an operation cannot begin: {reason}"))?;
        if self.waits.contains_key(&name) {
            return Err(format!(
                "two operations named `{name}` wait at the same time: give each a name or a `scope` of its own"
            ));
        }
        if self.waits.len() >= WAITS_MAX {
            return Err(format!(
                "more than {WAITS_MAX} operations wait at the same time: run them in batches"
            ));
        }
        let id = Id {
            name: name.clone(),
            nth: u64::MAX,
            sort,
            began_ms: self.clock_ms,
            mark: Mark { build: Some(self.setup.build.clone()), target, ..Mark::default() },
            is_strict: is_in_saga || self.setup.mode == Mode::Strict,
        };
        self.waits.insert(name.clone(), Wait { id, stage: Stage::New, is_cancellable, waker: None, fit });
        self.unsettle();
        if self.setup.mode == Mode::Legacy || !self.rules.keep(Rule::NumberAtRest) {
            self.number(&name);
        }
        Ok(())
    }

    fn number(&mut self, name: &str) {
        let wait = self.waits.get_mut(name).expect("it has begun");
        wait.id.nth = self.history.number(name);
        wait.stage = Stage::Undecided;
        // If it is cancelled, it must not look like a wait that this build has inserted.
        if let Some(earlier) = self.setup.waits.get(name).filter(|earlier| earlier.is(&wait.id)) {
            wait.id.mark = earlier.mark.clone();
        }
        let id = wait.id.clone();
        self.check_target(&id);
    }

    /// A signal counts as read only here, so a wait that is dropped loses none.
    pub(crate) fn poll(&mut self, name: &str, waker: &Waker) -> Poll<Decision> {
        let wait = self.waits.get_mut(name).expect("an operation waits until it is dropped");
        wait.waker = Some(waker.clone());
        match wait.stage {
            Stage::Asked => self.number(name),
            Stage::Shelved | Stage::Unwatched => {
                wait.stage = if wait.stage == Stage::Shelved { Stage::New } else { Stage::Undecided };
                self.unsettle();
            }
            Stage::Allowed => {
                wait.stage = Stage::Running;
                let id = wait.id.clone();
                return Poll::Ready(self.start(id));
            }
            Stage::Done(place) => {
                let sort = wait.id.sort;
                return self.take(sort, place).map(Decision::Done);
            }
            _ => {}
        }
        Poll::Pending
    }

    fn start(&self, id: Id) -> Decision {
        let stored = self.stored(&id);
        let has_new_input = id.sort == Sort::Step
            && id.mark.target.is_some()
            && stored.is_none_or(|stored| stored.mark.target.is_none());
        if has_new_input && self.setup.stores_marks && self.rules.keep(Rule::InputBeforeRun) {
            return Decision::Announce(id);
        }
        let pending = stored.cloned().unwrap_or_else(|| Pending::new(&id));
        Decision::Run(Box::new((id, pending)))
    }

    fn take(&mut self, sort: Sort, place: usize) -> Poll<Recorded> {
        let entry = &self.history.entries()[place];
        if entry.sort != sort && entry.sort != Sort::Signal {
            let reason = format!("`{}` was recorded as a {}, and is now a {sort}", entry.name, entry.sort);
            self.stop(End::Paused(reason));
            return Poll::Pending;
        }
        self.guard.note_result(entry.sort, entry.result.is_err(), place, self.place);
        if entry.is_cancellation() {
            self.cancellation = self.cancellation.max(place);
        }
        self.clock_ms = self.clock_ms.max(entry.ended_ms);
        if !entry.is_inserted {
            self.place = self.place.max(place);
        }
        let result = entry.result.clone();
        if entry.sort == Sort::Signal {
            assert_eq!(self.history.signal(&entry.name), Some(place), "signals are read in order");
            self.history.remove_signal(place);
        }
        Poll::Ready(result)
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
        if let Some(wait) =
            self.waits.get_mut(&id.name).filter(|wait| wait.id.nth == id.nth && wait.stage == from)
        {
            wait.stage = to;
        }
    }

    /// The function has dropped an operation. Returns what the server must learn.
    pub(crate) fn withdraw(&mut self, name: &str, is_unwinding: bool) -> Option<(Id, Withdrawal)> {
        let Wait { id, stage, .. } = self.waits.remove(name)?;
        let stored = self.stored(&id);
        let is_known = stored.is_some() || matches!(stage, Stage::Running | Stage::Reported);
        // A run that pauses keeps its timers.
        let is_abandoned = !is_unwinding && self.end().is_none() && !self.is_recorded(&id);
        if !is_known || !is_abandoned || stored.is_some_and(Pending::is_cancelling) {
            return None;
        }
        if id.sort == Sort::Child && id.is_strict {
            self.dropped_children += 1;
            return Some((id, Withdrawal::CancelChild));
        }
        Some((id, Withdrawal::Forget))
    }

    /// The server has cancelled a child that the function has dropped, or has found that it has ended.
    pub(crate) fn acknowledge_dropped_child(&mut self) {
        self.dropped_children = self.dropped_children.checked_sub(1).expect("each is reported once");
    }
}

impl Wait {
    /// Whether it has a number, and no result yet.
    pub(super) fn is_open(&self) -> bool {
        !matches!(self.stage, Stage::New | Stage::Asked | Stage::Shelved | Stage::Done(_) | Stage::Unwatched)
    }

    pub(super) fn is_parked(&self, pending: &BTreeMap<String, Pending>) -> bool {
        let stored = pending.get(&self.id.name).filter(|pending| pending.is(&self.id));
        self.id.sort == Sort::Wait || stored.is_some_and(Pending::is_parked)
    }

    /// Why it cannot take this entry, if that is a signal of another type.
    pub(super) fn misfit(&self, entry: &Entry) -> Option<String> {
        let value = entry.result.as_ref().ok().filter(|_| entry.sort == Sort::Signal)?;
        self.fit.as_ref()?(value)
    }

    pub(super) fn wake_as(&mut self, stage: Stage) {
        self.stage = stage;
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }
}

/// All of them may be in the run's state, which every turn writes.
const WAITS_MAX: usize = 1_000;
