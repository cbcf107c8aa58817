//! What a run stores about its operations. Times are in milliseconds since 1970.

use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::format::failure::{Failure, shortened};
use crate::format::mark::{Mark, Note};
use crate::format::path::Path;
use crate::format::payload::{Payload, Recorded};
use crate::format::policy::Policy;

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
    /// The value, or the failure that the function gets. A value over 256 KiB has a text here: see [`Run::value`](crate::Run::value).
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

/// What the steps of a run have [emitted](crate::Step::emit). Each names its step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Progress<T> {
    /// The next value of a step.
    Value(String, T),
    /// The step's attempt has failed, or was lost or abandoned. Discard its values. Another attempt may follow.
    ///
    /// It also follows `Ended`, once for each use of the name whose result a [resume](crate::Run::resume) or rewind has voided.
    Restarted(String),
    /// The step makes no further attempt, unless its run is resumed. Values that were not discarded are those of the attempt that has succeeded.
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
    /// The rules of its run, or the stricter ones of a saga.
    pub(crate) policy: Policy,
    pub(crate) past: Past,
}

/// What earlier executions have left of an operation that has no result.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Past {
    /// The resume that has last given it a new idempotency key, counted from 1.
    pub(crate) generation: u64,
    /// Its child has failed before the run was resumed, and must be resumed too.
    pub(crate) has_failed_child: bool,
    /// The place of its latest entry, if that has the same key and may have had an effect.
    pub(crate) voided: Option<usize>,
    /// It may have had an attempt with the same key before the last resume. One that was dropped has left no entry.
    pub(crate) is_used: bool,
    /// An execution that was lost may have begun an attempt.
    pub(crate) is_inherited: bool,
}

/// Tells one journal from all others. Idempotency keys and the keys of children derive from it.
///
/// It is random only for a run that a caller or a handler starts. So what a restored run starts again has the same keys.
pub(crate) type Nonce = [u64; 2];

/// Identifies a use of a name among those of all journals.
fn fingerprint(nonce: Nonce, name: &str, nth: u64) -> u128 {
    let [high, low] = nonce.map(u64::to_be_bytes);
    xxhash_rust::xxh3::xxh3_128(&[&high, &low, &nth.to_be_bytes(), name.as_bytes()].concat())
}

/// The nonce of the journal that a use of a name begins.
pub(crate) fn derived(nonce: Nonce, name: &str, nth: u64) -> Nonce {
    let fingerprint = fingerprint(nonce, name, nth);
    [(fingerprint >> 64) as u64, fingerprint as u64]
}

/// The idempotency key of an operation with this [nonce](Id::nonce).
pub(crate) fn idempotency_key([high, low]: Nonce) -> String {
    format!("{high:016x}{low:016x}")
}

/// The key of the child that an operation with this [nonce](Id::nonce) starts.
pub(crate) fn child_key(parent: &str, name: &str, nonce: Nonce) -> String {
    format!("{}/{:016x}", shortened(&format!("{parent}/{name}"), 230), nonce[0])
}

impl Id {
    /// Its idempotency key, and the nonce of a run that it starts. `nonce` is that of its journal.
    pub(crate) fn nonce(&self, nonce: Nonce) -> Nonce {
        // No operation has the empty name, and a restart has its number 0.
        let nonce = if self.past.generation == 0 { nonce } else { derived(nonce, "", self.past.generation) };
        derived(nonce, &self.name, self.nth)
    }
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

    /// How many attempts were interrupted by the loss of their node or worker. They may have run, and are not among the `failures`.
    #[must_use]
    pub fn lost_attempts(&self) -> u32 {
        self.mark.lost
    }

    /// The child that it has started, as `kind/key` of the durable store. `None` for an entry of release 0.1.3.
    #[must_use]
    pub fn child(&self) -> Option<&str> {
        self.mark.child.as_deref()
    }

    /// Whether it is a call or transaction whose handler has returned `Err`, so that nothing was committed.
    #[must_use]
    pub fn is_refused(&self) -> bool {
        let replies = self.result.as_ref().ok().filter(|_| self.sort.calls_servers());
        replies.is_some_and(|replies| matches!(replies.decode(), Ok(Err::<IgnoredAny, IgnoredAny>(_))))
    }

    /// If it records a [resume](crate::Run::resume), the numbers of the entries that no longer count. `number` is its own.
    pub fn voided(&self, number: u64) -> impl Iterator<Item = u64> {
        self.mark.rewind.iter().flat_map(move |rewind| rewind.voided.before(number))
    }

    pub(crate) fn input(value: Payload, build: &str, now_ms: u64) -> Self {
        let mark = Mark { build: Some(build.to_owned()), ..Mark::default() };
        Self { mark, ..Self::arrived(Sort::Input, "input".to_owned(), value, now_ms) }
    }

    /// It is stored as a value that counts as inserted, which a replay need not reach.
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

    /// The scopes of its operation. `None` if they are unknown.
    pub(crate) fn path(&self) -> Option<Path<'_>> {
        self.mark.path(&self.name)
    }

    /// Stands in for an operation that the function has dropped. It is in no journal.
    pub(crate) fn dropped(id: &Id) -> Self {
        Self {
            nth: id.nth,
            result: Err(Failure::new("dropped")),
            mark: Mark { build: None, target: None, ..id.mark.clone() },
            ..Self::arrived(id.sort, id.name.clone(), Payload::unit(), id.began_ms)
        }
    }

    /// Whether it is a `now`, whose result is the time of its entry.
    pub(crate) fn is_time(&self) -> bool {
        self.sort.is_local_value()
            && self.result.as_ref().is_ok_and(|value| value.decode() == Ok(self.ended_ms))
    }

    /// Whether it is a call whose reply says nothing but that it has succeeded.
    pub(crate) fn is_unit_reply(&self) -> bool {
        let replies = self.result.as_ref().ok().filter(|_| self.sort.calls_servers());
        replies.is_some_and(|replies| {
            matches!(replies.decode(), Ok(Ok::<(), ()>(())))
                || matches!(replies.decode(), Ok(Ok::<Result<(), ()>, ()>(Ok(()))))
        })
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.result.is_err() || self.is_refused()
    }

    /// A step or child may take effect and still fail.
    pub(crate) fn may_have_effect(&self) -> bool {
        (self.sort.has_effect_before_entry() && !self.mark.is_refused)
            || (self.sort.commits_with_entry() && !self.has_failed())
    }

    pub(crate) fn is_cancellation(&self) -> bool {
        self.result.as_ref().is_err_and(Failure::is_cancelled)
    }

    /// About its stored size.
    pub(crate) fn bytes(&self) -> usize {
        let result = self.result.as_ref().map_or_else(|failure| failure.message().len(), Payload::len);
        let texts =
            [self.last_error.as_deref(), self.target(), self.child()].into_iter().flatten().map(str::len);
        ENTRY_BYTES + self.name.len() + texts.sum::<usize>() + result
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
