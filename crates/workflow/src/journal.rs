//! What a run stores about its operations. Times are in milliseconds since 1970.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::payload::Payload;

/// One entry of a run's [journal](crate::Run::journal): its input, a signal, or the result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// The name of the operation or signal.
    pub name: String,
    /// How many operations of that name had begun before. 0 for a signal.
    pub nth: u64,
    /// What it records.
    pub sort: Sort,
    /// When the operation began, in milliseconds since 1970.
    pub began_ms: u64,
    /// When it was recorded.
    pub ended_ms: u64,
    /// How many attempts had failed before the last.
    pub failures: u32,
    /// Why the latest of those failed.
    pub last_error: Option<String>,
    /// The value, or the failure that the function gets.
    pub result: Result<Payload, Failure>,
    /// For the input of a restart: how many of the earlier signals of each name are unread.
    pub(crate) unread: BTreeMap<String, usize>,
    /// A deploy has put its operation before one that was recorded earlier.
    #[serde(default)]
    pub(crate) is_inserted: bool,
}

/// The sort of an operation, or of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Sort {
    /// The input of the start, or of a restart.
    Input,
    /// A signal has arrived.
    Signal,
    /// A wait for a signal. It has an entry of its own only if it was cancelled.
    Wait,
    /// A step.
    Step,
    /// A call of a durable server, or a transaction.
    Transaction,
    /// A sleep.
    Sleep,
    /// A child workflow.
    Child,
    /// The start of another run, or a signal to one.
    Send,
    /// The time of day, or a random number.
    Value,
}

/// An operation that has begun and has no result yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pending {
    /// How many operations of its name had begun before.
    pub nth: u64,
    /// Its sort.
    pub sort: Sort,
    /// When it began, in milliseconds since 1970.
    pub began_ms: u64,
    /// How many attempts have failed.
    pub failures: u32,
    /// Why the latest of those failed, cut at 256 bytes.
    pub last_error: Option<String>,
    /// When a sleep ends, or when the next attempt begins.
    pub due_ms: Option<u64>,
    /// The child that it waits for, as `kind/key` of the durable store.
    pub child: Option<String>,
    /// When its delay began. `None` for a time of day.
    pub(crate) set_ms: Option<u64>,
    pub(crate) has_progress: bool,
}

/// What the steps of a run have [emitted](crate::Step::emit). Each names its step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress<T> {
    /// The next value of a step.
    Value(String, T),
    /// The step runs again. Discard the values of its earlier attempt.
    Restarted(String),
    /// The step has its result, or was abandoned.
    Ended(String),
}

/// One operation of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Id {
    pub(crate) name: String,
    pub(crate) nth: u64,
    pub(crate) sort: Sort,
    pub(crate) began_ms: u64,
}

impl Entry {
    pub(crate) fn input(value: Payload, now_ms: u64) -> Self {
        Self::arrived(Sort::Input, "input".to_owned(), value, now_ms)
    }

    /// An input or a signal.
    pub(crate) fn arrived(sort: Sort, name: String, value: Payload, now_ms: u64) -> Self {
        let (began_ms, ended_ms) = (now_ms, now_ms);
        Self {
            name,
            nth: 0,
            sort,
            began_ms,
            ended_ms,
            failures: 0,
            last_error: None,
            result: Ok(value),
            unread: BTreeMap::new(),
            is_inserted: false,
        }
    }

    pub(crate) fn is_cancellation(&self) -> bool {
        self.result.as_ref().is_err_and(Failure::is_cancelled)
    }

    /// About its stored size.
    pub(crate) fn bytes(&self) -> usize {
        let result = self.result.as_ref().map_or_else(|failure| failure.message().len(), Payload::len);
        ENTRY_BYTES + self.name.len() + self.last_error.as_ref().map_or(0, String::len) + result
    }
}

impl Pending {
    pub(crate) fn new(&Id { nth, sort, began_ms, .. }: &Id) -> Self {
        Self {
            nth,
            sort,
            began_ms,
            failures: 0,
            last_error: None,
            due_ms: None,
            child: None,
            set_ms: None,
            has_progress: false,
        }
    }

    pub(crate) fn id(&self, name: &str) -> Id {
        Id { name: name.to_owned(), nth: self.nth, sort: self.sort, began_ms: self.began_ms }
    }

    pub(crate) fn is(&self, id: &Id) -> bool {
        (self.nth, self.sort) == (id.nth, id.sort)
    }

    pub(crate) fn delay(&mut self, delay: Duration, now_ms: u64) {
        // The clock is rounded down, and a delay is never short.
        (self.set_ms, self.due_ms) = (Some(now_ms), Some(now_ms + milliseconds(delay) + 1));
    }

    /// Begins a delay again if it was set by a clock that was ahead.
    pub(crate) fn follow_clock(&mut self, now_ms: u64) {
        if let Some((set_ms, due_ms)) = self.set_ms.zip(self.due_ms).filter(|(set_ms, _)| *set_ms > now_ms) {
            (self.set_ms, self.due_ms) = (Some(now_ms), Some(now_ms + due_ms.saturating_sub(set_ms)));
        }
    }

    /// Whether the server continues it, so that the function need not run.
    pub(crate) fn is_parked(&self) -> bool {
        self.due_ms.is_some() || self.child.is_some()
    }
}

impl fmt::Display for Sort {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&format!("{self:?}").to_lowercase())
    }
}

pub(crate) fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.min(CENTURY).as_nanos().div_ceil(1_000_000)).expect("a century fits")
}

pub(crate) fn since_1970_ms(time: SystemTime) -> u64 {
    milliseconds(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
}

pub(crate) fn time(since_1970_ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(since_1970_ms).min(2 * CENTURY)
}

/// Whether a text can name an operation, a signal or a label.
pub(crate) fn check_name(name: &str) -> Result<(), String> {
    match name.len() {
        1..=NAME_BYTES_MAX => Ok(()),
        bytes => Err(format!("a name has {bytes} bytes: expected 1 to {NAME_BYTES_MAX}")),
    }
}

/// Under which number `wire.lock` keeps the shape of these.
#[expect(dead_code, reason = "read by `cargo xtask wire` from the sources")]
const FORMAT: u32 = 1;
pub(crate) const NAME_BYTES_MAX: usize = 100;
/// Its field names, its numbers, and the key of its row.
const ENTRY_BYTES: usize = 400;
/// Longer times are cut to this, so that none overflows.
const CENTURY: Duration = Duration::from_secs(100 * 366 * 86_400);
