//! What callers asked and were told, and the promises that such a history must keep.
//!
//! | promise | of | it checks |
//! |---|---|---|
//! | any [`Model`] | your own service | the operations on each key are linearizable |
//! | [`Values`] | a table | nothing acknowledged is lost, nothing replaced returns, nothing refused shows |
//! | [`AtMostOnce`] | calls | none is handled twice, and none that was refused is handled |
//! | [`Exclusive`] | a lock | it has one holder, and its tokens rise |
//!
//! Operations are ordered by execution, never by a clock. A caller that crashes leaves an unknown outcome.

mod calls;
mod linearizable;
mod locks;
mod serializable;
#[cfg(test)]
mod tests;
mod values;

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use netkernel::Executed;

pub use calls::{AtMostOnce, Call};
pub use linearizable::Model;
pub use locks::{Exclusive, Locking};
pub use serializable::{Appends, Observed, StrictlySerializable};
pub use values::{Access, Values};

use super::state::{Failure, ProcessId, State};
use super::timeline::{EntryId, Kind, Status};
use super::{Result, World};

/// A rule about the operations on one key.
pub trait Promise: 'static {
    /// What a caller asks for.
    type Input: Debug + Send;
    /// What a caller is told when an operation succeeds.
    type Output: Debug + Send;

    /// Checks the operations on one key, given in the order in which they began.
    ///
    /// # Errors
    ///
    /// The first operation that breaks the promise.
    fn check(operations: &[Operation<Self::Input, Self::Output>]) -> std::result::Result<(), Violation>;
}

/// One operation of a history.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Operation<I, O> {
    /// What the caller asked for.
    pub input: I,
    /// What the caller was told.
    pub outcome: Outcome<O>,
    /// Its beginning, as a position in the order of execution.
    pub began: u64,
    /// Its end, in the same order. `u64::MAX` if the outcome is unknown, because it may take effect at any later time.
    pub ended: u64,
    /// When its caller stopped waiting: it got an answer, gave up or crashed. `u64::MAX` while it waits.
    pub returned: u64,
}

/// How an operation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome<O> {
    /// It succeeded.
    Done(O),
    /// It failed, and surely had no effect.
    Refused,
    /// It may or may not take effect: it failed that way, was cancelled, or its caller crashed.
    Unknown,
}

/// A broken promise.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Violation {
    /// A short name of the rule. Shrinking keeps the faults that break the same rule.
    pub rule: &'static str,
    /// The index of the operation that shows it.
    pub operation: usize,
    /// What is wrong with that operation.
    pub message: String,
}

/// Records the operations that one [`Promise`] covers. All clones, on all machines, share the records.
pub struct History<P: Promise> {
    world: World,
    records: Arc<Records<P>>,
}

/// An operation in progress. If it is dropped, it has failed, and its outcome is unknown.
#[must_use = "report the outcome by `done` or `failed`"]
pub struct Pending<P: Promise> {
    history: History<P>,
    key: String,
    /// Its index among the operations on the key, and its entry. An ended process records nothing.
    place: Option<(usize, EntryId)>,
}

impl World {
    /// The history of one promise. It is checked when the test returns.
    #[must_use]
    pub fn history<P: Promise>(&self) -> History<P> {
        let histories = &mut self.state().ledger.histories;
        let known = histories
            .iter()
            .find_map(|records| (records.clone() as Arc<dyn Any + Send + Sync>).downcast().ok());
        let records = known.unwrap_or_else(|| {
            let records = Arc::new(Records(Mutex::default()));
            histories.push(records.clone());
            records
        });
        History { world: self.clone(), records }
    }

    /// Checks all histories now.
    ///
    /// # Errors
    ///
    /// The earliest violation. The run has failed.
    pub fn check(&self) -> Result {
        let histories = self.state().ledger.histories.clone();
        let found = histories.iter().flat_map(|records| records.violations()).min_by_key(|(entry, _)| *entry);
        let Some((entry, Violation { rule, message, .. })) = found else { return Ok(()) };
        let mut state = self.state();
        // A broken promise comes before any other failure, which may be its consequence. It may also be the cause.
        let other = state.failure.take().filter(|other| other.operation.is_none());
        state.fail_operation(entry, rule, &message);
        if let (Some(failure), Some(other)) = (&mut state.failure, other) {
            failure.message =
                format!("{}. The run ended with {}: {}", failure.message, other.rule, other.message);
        }
        Err(format!("{rule}: {message}").into())
    }
}

impl<P: Promise> History<P> {
    /// Records that an operation begins. Call it before the request is sent.
    pub fn begin(&self, key: impl Into<String>, input: P::Input) -> Pending<P> {
        let (key, text) = (key.into(), format!("{input:?}"));
        let place = self.world.state().begin_operation(&key, text).map(|(entry, began)| {
            let mut records = self.records.lock();
            let (operations, entries) = records.entry(key.clone()).or_default();
            operations.push(Operation::begun(input, began));
            entries.push(entry);
            (operations.len() - 1, entry)
        });
        Pending { history: self.clone(), key, place }
    }

    /// A number that no other call returns in this run, to tell written values and calls apart.
    #[must_use]
    pub fn unique(&self) -> u64 {
        let mut state = self.world.state();
        if state.live_process().is_some() {
            state.ledger.last_unique += 1;
            return state.ledger.last_unique;
        }
        // A process runs on for a moment after its crash. That must not shift the numbers of the others.
        state.ledger.uniques_after_crashes += 1;
        u64::from(u32::MAX) + state.ledger.uniques_after_crashes
    }
}

impl<P: Promise> Pending<P> {
    /// The operation succeeded.
    pub fn done(mut self, output: P::Output) {
        let text = format!("{output:?}");
        let text = if text == "()" { "ok".to_owned() } else { text };
        self.end(Outcome::Done(output), Status::Done, &text);
    }

    /// The operation failed. `executed` is what the error says about its effect.
    pub fn failed(mut self, executed: Executed, error: impl Display) {
        match executed {
            Executed::No => self.end(Outcome::Refused, Status::Failed, &format!("refused: {error}")),
            _ => self.end(Outcome::Unknown, Status::Failed, &format!("unknown: {error}")),
        }
    }

    fn end(&mut self, outcome: Outcome<P::Output>, status: Status, text: &str) {
        let Some((index, entry)) = self.place.take() else { return };
        let (ended, returned) = {
            let mut state = self.history.world.state();
            (state.end_operation(entry, status, text), state.ledger.last_position)
        };
        let mut records = self.history.records.lock();
        let operation = &mut records.get_mut(&self.key).expect("it has begun").0[index];
        operation.returned = returned;
        if let Some(ended) = ended.filter(|_| !matches!(outcome, Outcome::Unknown)) {
            (operation.outcome, operation.ended) = (outcome, ended);
        }
    }
}

impl<P: Promise> Drop for Pending<P> {
    fn drop(&mut self) {
        self.end(Outcome::Unknown, Status::Failed, "unknown: cancelled");
    }
}

impl<I, O> Operation<I, O> {
    /// An operation that has no outcome yet. With it a [`Promise`] can check a history that was recorded outside a simulation.
    #[must_use]
    pub fn begun(input: I, began: u64) -> Self {
        Self { input, outcome: Outcome::Unknown, began, ended: u64::MAX, returned: u64::MAX }
    }

    /// Whether it ended before the other began.
    #[must_use]
    pub fn precedes(&self, other: &Self) -> bool {
        self.ended < other.began
    }

    /// The output, if it succeeded.
    #[must_use]
    pub fn output(&self) -> Option<&O> {
        if let Outcome::Done(output) = &self.outcome { Some(output) } else { None }
    }

    /// Whether it surely had no effect.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        matches!(self.outcome, Outcome::Refused)
    }
}

impl Violation {
    /// A violation of `rule`, shown by the operation with this index.
    #[must_use]
    pub fn new(rule: &'static str, operation: usize, message: impl Into<String>) -> Self {
        Self { rule, operation, message: message.into() }
    }
}

/// The world's part of all histories.
#[derive(Default)]
pub(super) struct Ledger {
    histories: Vec<Arc<dyn AnyRecords>>,
    /// The operations in progress, and their callers.
    pending: BTreeMap<EntryId, ProcessId>,
    last_position: u64,
    last_unique: u64,
    uniques_after_crashes: u64,
}

impl Ledger {
    pub(super) fn oldest_pending(&self) -> Option<EntryId> {
        self.pending.keys().next().copied()
    }

    pub(super) fn abandon(&mut self, process: ProcessId) {
        self.pending.retain(|_, caller| *caller != process);
    }

    /// Inputs and outputs may refer to the world, so they are dropped outside of it.
    pub(super) fn take_histories(&mut self) -> impl Sized + use<> {
        std::mem::take(&mut self.histories)
    }
}

impl State {
    pub(super) fn fail_operation(&mut self, id: EntryId, rule: &str, message: &str) {
        let entry = &self.timeline.entries[id.0];
        self.failure.get_or_insert(Failure {
            rule: rule.to_owned(),
            message: message.to_owned(),
            at_ms: entry.until_ms.unwrap_or(self.now_ms),
            machine: entry.machine,
            operation: Some(id),
        });
    }

    /// Returns the entry and the position, unless the caller has crashed.
    fn begin_operation(&mut self, key: &str, text: String) -> Option<(EntryId, u64)> {
        let process = self.live_process()?;
        let entry = self.record(
            process.machine,
            Kind::Operation { key: key.to_owned(), status: Status::Pending },
            text,
        );
        self.ledger.pending.insert(entry, process);
        self.ledger.last_position += 1;
        Some((entry, self.ledger.last_position))
    }

    /// Returns the position, unless the caller has crashed.
    fn end_operation(&mut self, id: EntryId, ended_as: Status, text: &str) -> Option<u64> {
        self.live_process()?;
        let process = self.ledger.pending.remove(&id)?;
        self.trace(process.machine, "ends an operation", (id.0, text));
        let entry = self.timeline.close(id, self.now_ms);
        entry.text = format!("{} → {text}", entry.text);
        if let Kind::Operation { status, .. } = &mut entry.kind {
            *status = ended_as;
        }
        self.summary.operations += 1;
        if ended_as == Status::Failed {
            self.summary.failed_operations += 1;
            if self.settled.is_some_and(|settled| settled < id) {
                self.fail_operation(
                    id,
                    "unavailable",
                    "an operation failed, although the cluster has settled",
                );
            }
        }
        self.ledger.last_position += 1;
        Some(self.ledger.last_position)
    }
}

struct Records<P: Promise>(Mutex<ByKey<P::Input, P::Output>>);

/// The operations on each key, and their entries in the timeline.
type ByKey<I, O> = BTreeMap<String, (Vec<Operation<I, O>>, Vec<EntryId>)>;

trait AnyRecords: Any + Send + Sync {
    /// The first violation on each key.
    fn violations(&self) -> Vec<(EntryId, Violation)>;
}

impl<P: Promise> Records<P> {
    fn lock(&self) -> MutexGuard<'_, ByKey<P::Input, P::Output>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<P: Promise> AnyRecords for Records<P> {
    fn violations(&self) -> Vec<(EntryId, Violation)> {
        let check = |(operations, entries): &(Vec<_>, Vec<EntryId>)| {
            P::check(operations).err().map(|violation| (entries[violation.operation], violation))
        };
        self.lock().values().filter_map(check).collect()
    }
}

impl<P: Promise> Clone for History<P> {
    fn clone(&self) -> Self {
        Self { world: self.world.clone(), records: Arc::clone(&self.records) }
    }
}

impl<P: Promise> Debug for History<P> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("History").finish_non_exhaustive()
    }
}

impl<P: Promise> Debug for Pending<P> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Pending").field("key", &self.key).finish_non_exhaustive()
    }
}
