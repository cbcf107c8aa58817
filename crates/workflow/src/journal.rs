//! What a run stores about its operations. Times are in milliseconds since 1970.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::failure::Failure;
use crate::mark::{Mark, Note};
use crate::payload::{Payload, Recorded};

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
    #[serde(default, skip_serializing_if = "Mark::is_empty")]
    pub(crate) mark: Mark,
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
    /// The time of day, a random number, or a decision such as the answer of [`patched`](crate::Workflow::patched).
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
    /// When its delay began, or when its child was cancelled. `None` for a time of day.
    pub(crate) set_ms: Option<u64>,
    pub(crate) has_progress: bool,
    /// It is stored from version 3 of the store on.
    #[serde(default, skip_serializing_if = "Mark::is_empty")]
    pub(crate) mark: Mark,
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
    pub(crate) mark: Mark,
    /// It belongs to a strict run or to a saga.
    pub(crate) is_strict: bool,
}

/// Tells one journal from all others. Idempotency keys and the keys of children derive from it.
///
/// It is random only for a run that a caller or a handler starts. So what a restored run starts again has the same keys.
pub(crate) type Nonce = [u64; 2];

/// Identifies a use of a name among those of all journals.
pub(crate) fn fingerprint(nonce: Nonce, name: &str, nth: u64) -> u128 {
    let [high, low] = nonce.map(u64::to_be_bytes);
    xxhash_rust::xxh3::xxh3_128(&[&high, &low, &nth.to_be_bytes(), name.as_bytes()].concat())
}

/// The nonce of the journal that a use of a name begins.
pub(crate) fn derived(nonce: Nonce, name: &str, nth: u64) -> Nonce {
    let fingerprint = fingerprint(nonce, name, nth);
    [(fingerprint >> 64) as u64, fingerprint as u64]
}

impl Entry {
    /// The [build](crate::Kind::build_id) that began the operation. `None` for a signal, and for an entry of release 0.1.3.
    #[must_use]
    pub fn build(&self) -> Option<&str> {
        self.mark.build.as_deref()
    }

    /// The keys of a call, or the [input](crate::Operation::input) of a step or child as JSON. It is cut at 160 bytes.
    #[must_use]
    pub fn target(&self) -> Option<&str> {
        self.mark.target.as_ref().map(|target| target.text.as_str())
    }

    pub(crate) fn input(value: Payload, build: &str, now_ms: u64) -> Self {
        let mark = Mark { build: Some(build.to_owned()), ..Mark::default() };
        Self { mark, ..Self::arrived(Sort::Input, "input".to_owned(), value, now_ms) }
    }

    /// It is a value that counts as inserted, so that release 0.1.3 reads it and ignores it.
    pub(crate) fn note(note: Note, name: String, result: Recorded, build: &str, now_ms: u64) -> Self {
        let mark = Mark { build: Some(build.to_owned()), note: Some((note, 0)), ..Mark::default() };
        Self { result, mark, is_inserted: true, ..Self::arrived(Sort::Value, name, Payload::unit(), now_ms) }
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
            mark: Mark::default(),
        }
    }

    pub(crate) fn is_cancellation(&self) -> bool {
        self.result.as_ref().is_err_and(Failure::is_cancelled)
    }

    /// About its stored size.
    pub(crate) fn bytes(&self) -> usize {
        let result = self.result.as_ref().map_or_else(|failure| failure.message().len(), Payload::len);
        let texts = [self.last_error.as_deref(), self.target()].into_iter().flatten().map(str::len);
        ENTRY_BYTES + self.name.len() + texts.sum::<usize>() + result
    }
}

impl Pending {
    /// As [`Entry::build`].
    #[must_use]
    pub fn build(&self) -> Option<&str> {
        self.mark.build.as_deref()
    }

    /// As [`Entry::target`].
    #[must_use]
    pub fn target(&self) -> Option<&str> {
        self.mark.target.as_ref().map(|target| target.text.as_str())
    }

    /// Whether its child was cancelled, and has not ended yet. No other operation of the run begins meanwhile.
    #[must_use]
    pub fn is_cancelling(&self) -> bool {
        self.child.is_some() && self.set_ms.is_some()
    }

    pub(crate) fn new(&Id { nth, sort, began_ms, ref mark, .. }: &Id) -> Self {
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
            mark: mark.clone(),
        }
    }

    pub(crate) fn id(&self, name: &str) -> Id {
        let Self { nth, sort, began_ms, ref mark, .. } = *self;
        Id { name: name.to_owned(), nth, sort, began_ms, mark: mark.clone(), is_strict: false }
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
