//! A kind of workflows on one node, without its types.

use std::any::type_name;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::seams::promises::IndexValues;
use durable::{Caller, DurableAddr, Schedule};
use genserver::{Resources, System};
use netkernel::BoxFuture;
use netkernel::host::Tasks;
use netkernel::statistics::Subject;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::Form;
use values::keys::KeyModel;

use crate::execution::Execution;
use crate::execution::activity::Activity;
use crate::execution::busy_keys::BusyKeys;
use crate::execution::failure_log::FailureLog;
use crate::execution::handover::Records;
use crate::execution::polling::locked;
use crate::execution::retry::Retry;
use crate::execution::slots::Slots;
use crate::execution::wave::Wave;
use crate::format::error::Error;
use crate::format::journal::{Entry, check_name};
use crate::format::payload::{Payload, Recorded};
use crate::format::read_back::ReadBack;
use crate::format::summary::{RunInfo, Status};
use crate::format::ticket::QueuePlace;
use crate::format::timetable::Overlap;
use crate::format::wire::{CheckFields, KIND_PREFIX, Signal};
use crate::replay::Replay;

pub(crate) type Function = Box<dyn Fn(Arc<Execution>, Payload) -> BoxFuture<'static, Recorded> + Send + Sync>;

/// Those of a kind's view, with their names.
pub(crate) type Indexes = Vec<(&'static str, KeyModel, IndexFunction)>;

/// The values of a view in an index. `None` if it has another type, or a value cannot be stored.
pub(crate) type IndexFunction = Arc<dyn Fn(&Payload, &RunInfo, &System) -> Option<IndexValues> + Send + Sync>;

/// Makes the view of a run from its key, its input and its start in milliseconds.
pub(crate) type InitialView =
    Box<dyn Fn(&Definition, &str, &Payload, u64) -> Result<Payload, String> + Send + Sync>;

/// The queue that admits whole runs, and how an input gives a run its place there.
#[derive(Default)]
pub(crate) struct Admission {
    pub(crate) queue: Option<&'static str>,
    pub(crate) tenant: Option<OfInput<String>>,
    pub(crate) priority: Option<OfInput<i32>>,
}

pub(crate) type OfInput<T> = Box<dyn Fn(&Payload, &System) -> Option<T> + Send + Sync>;

/// The functions that need the type of an input or a declared signal.
pub(crate) struct Check {
    fits: fn(&Payload, &System) -> Result<(), Error>,
    unknown_field: fn(&Payload, &System) -> Option<String>,
}

/// Why a value is not of its type.
pub(crate) enum Misfit {
    /// The function would ignore this field.
    UnknownField(String),
    Type(Error),
}

impl Check {
    pub(crate) fn of<T: Serialize + DeserializeOwned>() -> Self {
        Self {
            fits: |value, system| value.decode_whole::<T>(system).map(drop),
            unknown_field: Payload::field_unknown_to::<T>,
        }
    }

    pub(crate) fn misfit(&self, value: &Payload, system: &System) -> Option<Misfit> {
        let error = (self.fits)(value, system).err()?;
        Some((self.unknown_field)(value, system).map_or(Misfit::Type(error), Misfit::UnknownField))
    }
}

impl Misfit {
    /// `subject` names the value.
    pub(crate) fn error(&self, subject: &str) -> Error {
        match self {
            Self::UnknownField(field) => {
                Error::invalid(format_args!("{subject} has the unknown field `{field}`"))
            }
            Self::Type(error) => Error::invalid(format_args!("{subject} has another type: {error}")),
        }
    }
}

/// The functions that need the type of the input.
pub(crate) struct InputType {
    pub(crate) check: Check,
    /// An input as its type writes it.
    pub(crate) canonical: fn(&Payload, &System) -> Result<Payload, Error>,
    pub(crate) replacing: fn(&Payload, &Payload, Form, &System) -> Result<Payload, Error>,
}

/// A kind on one node, whatever its types.
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) function: Function,
    pub(crate) input: InputType,
    pub(crate) signals: BTreeMap<String, Check>,
    pub(crate) indexes: Indexes,
    pub(crate) initial_view: Option<InitialView>,
    pub(crate) idempotency_ttl: Option<Duration>,
    pub(crate) retry: Retry,
    pub(crate) step_timeout: Duration,
    pub(crate) steps: Slots,
    pub(crate) blocking_steps: Slots,
    /// If its functions have a runtime of their own. They end with the node.
    pub(crate) isolated: Option<Tasks>,
    /// If the program has set one.
    pub(crate) retention: Option<Duration>,
    pub(crate) journal_limit: usize,
    pub(crate) checks_replay: bool,
    pub(crate) resources: Resources,
    pub(crate) store: Caller,
    pub(crate) statistics: Arc<Subject>,
    /// Random. A run that another process has paused is tried again.
    pub(crate) process: u64,
    pub(crate) build: String,
    pub(crate) is_strict: bool,
    pub(crate) early_signals: Duration,
    pub(crate) admission: Admission,
    /// By key, each with its input.
    pub(crate) schedules: BTreeMap<String, (Schedule, Payload, Overlap)>,
    pub(crate) records: Arc<Records>,
    pub(crate) busy_keys: BusyKeys,
    pub(crate) wave: Wave,
    pub(crate) failures: FailureLog,
    /// The hashes of the warnings that are in the log.
    pub(crate) logged: Mutex<BTreeSet<u64>>,
}

impl Definition {
    /// `None` if the kind has none.
    pub(crate) fn initial_view_of(
        &self,
        key: &str,
        input: &Payload,
        started_ms: u64,
    ) -> Option<Result<Payload, String>> {
        let initial = self.initial_view.as_ref()?;
        let view = catch_unwind(AssertUnwindSafe(|| initial(self, key, input, started_ms)));
        Some(view.unwrap_or_else(|_| Err("its function panics".to_owned())))
    }

    /// The run of this kind with a key.
    pub(crate) fn run<S>(&self, key: &str) -> DurableAddr<S> {
        self.store.kind(&[KIND_PREFIX, &self.name].concat()).key(key)
    }

    /// Encodes a value, and reads it back.
    pub(crate) fn encode<T: ReadBack + ?Sized>(&self, value: &T, form: Form) -> Result<Payload, Error> {
        self.store.system().scope(|| value.to_payload(form))
    }

    /// Encodes a view that is declared for `flow`, or says why it cannot be stored.
    pub(crate) fn encode_view<V: Serialize + DeserializeOwned>(
        &self,
        flow: &str,
        view: &V,
        started_ms: u64,
    ) -> Result<Payload, String> {
        let encoded = Payload::read_back_within(view, (Form::Readable, VIEW_BYTES_MAX), self.store.system());
        self.check_view(flow, encoded, started_ms)
    }

    /// One run's view must not fail the queries for all others.
    fn check_view(
        &self,
        flow: &str,
        view: Result<Payload, Error>,
        started_ms: u64,
    ) -> Result<Payload, String> {
        let view = view.map_err(|error| error.to_string())?;
        if flow != self.name {
            return Err(format!("it belongs to `{flow}`"));
        }
        let takes_it = |values: &IndexFunction| {
            let mut statuses = Status::ALL.iter().filter(|status| **status != Status::Scheduled);
            statuses.all(|&status| {
                values(&view, &RunInfo::new(status, started_ms), self.store.system()).is_some()
            })
        };
        match self.indexes.iter().find(|(.., values)| !takes_it(values)) {
            Some((index, ..)) => {
                Err(format!("the index `{index}` has another type, panics, or has a value over its limit"))
            }
            None => Ok(view),
        }
    }

    /// Where a run with this input waits, if the kind has a queue.
    pub(crate) fn place(&self, input: &Payload) -> Option<QueuePlace> {
        let (Admission { queue, tenant, priority }, system) = (&self.admission, self.store.system());
        let priority = priority.as_ref().and_then(|priority| priority(input, system)).unwrap_or(0);
        let mut place = QueuePlace { queue: (*queue)?.to_owned(), tenant: String::new(), priority };
        place.set_tenant(&tenant.as_ref().and_then(|tenant| tenant(input, system)).unwrap_or_default());
        Some(place)
    }

    /// Without `rejects_fields` it passes a signal with an unknown field.
    pub(crate) fn check_signal(
        &self,
        Signal { name, value }: &Signal,
        rejects_fields: bool,
    ) -> Result<(), Error> {
        check_name(name).map_err(Error::invalid)?;
        value.check()?;
        match self.signals.get(name) {
            Some(check) => match check.misfit(value, self.store.system()) {
                Some(Misfit::UnknownField(_)) if !rejects_fields => Ok(()),
                Some(misfit) => Err(misfit.error(&format!("the signal `{name}`"))),
                None => Ok(()),
            },
            None if self.signals.is_empty() => Ok(()),
            None => Err(Error::invalid(format_args!(
                "`{}` has no signal `{name}`: expected {}",
                self.name,
                Vec::from_iter(self.signals.keys().map(|name| format!("`{name}`"))).join(" or ")
            ))),
        }
    }

    /// A field that the function would ignore in its input, or in a declared signal.
    pub(crate) fn unknown_field(&self, CheckFields { signal, value }: &CheckFields) -> Option<String> {
        match signal {
            Some(name) => (self.signals.get(name)?.unknown_field)(value, self.store.system()),
            None => self.unknown_input_field(value),
        }
    }

    /// The rejection of a declared signal that has such a field.
    pub(crate) fn unknown_signal_field(&self, Signal { name, value }: &Signal) -> Option<Error> {
        let misfit = self.signals.get(name)?.misfit(value, self.store.system())?;
        matches!(misfit, Misfit::UnknownField(_)).then(|| misfit.error(&format!("the signal `{name}`")))
    }

    /// A panic of the type pauses the run when the function reads the input.
    pub(crate) fn unknown_input_field(&self, input: &Payload) -> Option<String> {
        match catch_unwind(AssertUnwindSafe(|| self.input.check.misfit(input, self.store.system())))
            .ok()??
        {
            Misfit::UnknownField(field) => Some(field),
            Misfit::Type(_) => None,
        }
    }

    /// Why a wait for a `T` cannot take a signal. A later build may ignore a field, as it does in any stored value.
    pub(crate) fn misfit<T: DeserializeOwned>(&self, signal: &Entry) -> Option<String> {
        let (value, system) = (signal.result.as_ref().ok()?, self.store.system());
        let misfit = || {
            if let Err(error) = value.decode_in::<T>(system) {
                return Some(format!("is no `{}`: {error}", type_name::<T>()));
            }
            if signal.mark.undeclared_by.as_ref() != Some(&self.build) {
                return None;
            }
            let (_, ignored) = system.scope(|| values::stored::decode_noting::<T>(value.as_bytes())).ok()?;
            Some(format!("has the unknown field `{}`", ignored.with_value?))
        };
        // The same panic pauses the run when the function reads the value.
        catch_unwind(AssertUnwindSafe(misfit)).ok()?
    }

    pub(crate) fn retention(&self) -> Duration {
        self.retention.unwrap_or(RETENTION)
    }

    /// Whether the function cannot tell the input of a run from a `repeated` one.
    pub(crate) fn is_same_input(&self, first: &Payload, repeated: &Payload) -> bool {
        if first == repeated {
            return true;
        }
        // The function would not see the difference, but its sender has meant one.
        if self.unknown_input_field(repeated).is_some() {
            return first.digest() == repeated.digest();
        }
        self.digest(first) == self.digest(repeated)
            || (self.is_unsettled(repeated) && repeated.is_part_of(first))
    }

    /// An input with its defaults, if they are random. Otherwise each replay would have other ones.
    pub(crate) fn settled(&self, input: Payload) -> Payload {
        let settled = self
            .is_unsettled(&input)
            .then(|| (self.input.replacing)(&input, &input, Form::Readable, self.store.system()).ok());
        settled.flatten().unwrap_or(input)
    }

    fn is_unsettled(&self, input: &Payload) -> bool {
        let read = || {
            catch_unwind(AssertUnwindSafe(|| (self.input.canonical)(input, self.store.system()))).ok()?.ok()
        };
        read()
            .is_some_and(|once| once != *input && read().is_some_and(|again| again.digest() != once.digest()))
    }

    /// The same for all inputs that the function cannot tell apart, unless the type has random defaults.
    pub(crate) fn digest(&self, input: &Payload) -> u64 {
        let canonical = (self.input.canonical)(input, self.store.system());
        canonical.as_ref().unwrap_or(input).digest()
    }

    /// They end with the node, and run beside its functions.
    pub(crate) fn tasks(&self) -> &Tasks {
        self.isolated.as_ref().unwrap_or(self.records.tasks())
    }

    /// Names a step that blocks its thread, once for each attempt.
    pub(crate) fn report_blocking(&self, key: &str, step: &str, activity: &Activity) {
        if activity.is_newly_blocking() {
            tracing::warn!(
                kind = self.name,
                key,
                step,
                "a step blocks its thread, which delays other runs: use `blocking_step` or a task"
            );
        }
    }

    /// Counts a warning of a replay. One cause often has thousands of runs, so each text is logged once.
    pub(crate) fn report(&self, key: &str, warning: &str) {
        self.statistics.series("warning").end(None, Some("warned"));
        let logged = &mut *locked(&self.logged);
        if logged.len() < LOGGED_MAX && logged.insert(xxhash_rust::xxh3::xxh3_64(warning.as_bytes())) {
            tracing::warn!(kind = self.name, key, warning, "a run of a workflow has a warning");
        }
    }

    /// The error is why the run must pause.
    pub(crate) fn check_journal(&self, replay: &Replay) -> Result<(), String> {
        let (entries, bytes) = replay.history().size();
        if entries <= self.journal_limit && bytes <= self.journal_limit.saturating_mul(2 << 10).max(4 << 20) {
            return Ok(());
        }
        if replay.is_cancelled() && replay.seen_cancellation().is_some_and(|place| place + 1 >= entries) {
            return Err("its journal is over the limit, because its loop ignores the cancellation: return that failure".to_owned());
        }
        Err(format!(
            "its journal is over the limit, with {entries} entries and {bytes} bytes: call `restart` in its loop, or raise `journal_limit`"
        ))
    }
}

const RETENTION: Duration = Duration::from_secs(30 * 86_400);
/// Further warnings are still counted, and stored with their runs.
const LOGGED_MAX: usize = 1_000;
/// Each turn of the run writes it again.
const VIEW_BYTES_MAX: usize = 16 << 10;
