//! Kinds of workflows: a function, and the settings of its runs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use durable::{Caller, Durable};
use genserver::cbor::Form;
use genserver::{Resources, System};
use netkernel::statistics::Subject;
use netkernel::{BoxFuture, host};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::failure::{Failure, shortened};
use crate::function::Workflow;
use crate::payload::{Payload, Recorded};
use crate::polling::locked;
use crate::replay::Replay;
use crate::retry::Retry;
use crate::server::Server;
use crate::slots::Slots;
use crate::wire::{CheckFields, Signal};
use crate::{build_id, names};

/// A workflow function with the input `I` and the result `O`, for [`Workflows::spawn`](crate::Workflows::spawn).
///
/// A closure gives the function what it needs besides its input:
///
/// ```
/// # use workflow::{Failure, Kind, Workflow};
/// # #[derive(Clone)] struct Mailer;
/// # impl Mailer { async fn send(&self, _: &str) -> Result<(), Failure> { Ok(()) } }
/// # let mailer = Mailer;
/// async fn welcome(wf: Workflow, mailer: Mailer, address: String) -> Result<(), Failure> {
///     wf.step("mail", |_| mailer.send(&address)).await
/// }
///
/// let kind = Kind::new(move |wf, address| welcome(wf, mailer.clone(), address)).concurrent_steps(20);
/// ```
#[must_use]
pub struct Kind<I, O> {
    function: Function,
    signals: BTreeMap<String, Check>,
    retry: Retry,
    step_timeout: Duration,
    concurrent_steps: usize,
    retention: Duration,
    journal_limit: usize,
    checks_replay: Option<bool>,
    build: Option<String>,
    early_signals: Duration,
    /// It is declared by a constant.
    pub(crate) is_strict: bool,
    resources: Resources,
    types: PhantomData<fn(I) -> O>,
}

type Function = Box<dyn Fn(Workflow, Payload) -> BoxFuture<'static, Recorded> + Send + Sync>;

/// The functions that need the type of a declared signal.
struct Check {
    fits: fn(&Payload, &System) -> Result<(), Error>,
    unknown_field: fn(&Payload, &System) -> Option<String>,
}

impl Check {
    fn of<T: DeserializeOwned>() -> Self {
        Self {
            fits: |value, system| value.decode_in::<T>(system).map(drop),
            unknown_field: Payload::field_ignored_by::<T>,
        }
    }
}

/// The functions that need the type of the input.
pub(crate) struct InputType {
    /// An input as its type writes it.
    pub(crate) canonical: fn(&Payload, &System) -> Result<Payload, Error>,
    pub(crate) replacing: fn(&Payload, &Payload, Form, &System) -> Result<Payload, Error>,
    unknown_field: fn(&Payload, &System) -> Option<String>,
}

/// A kind on one node, whatever its types.
pub(crate) struct Definition {
    pub(crate) name: String,
    pub(crate) function: Function,
    pub(crate) input: InputType,
    signals: BTreeMap<String, Check>,
    pub(crate) retry: Retry,
    pub(crate) step_timeout: Duration,
    pub(crate) steps: Slots,
    pub(crate) retention: Duration,
    journal_limit: usize,
    pub(crate) checks_replay: bool,
    pub(crate) resources: Resources,
    pub(crate) store: Caller,
    pub(crate) runs: Durable<Server>,
    pub(crate) statistics: Arc<Subject>,
    /// Random. A run that another process has paused is tried again.
    pub(crate) process: u64,
    pub(crate) build: String,
    pub(crate) is_strict: bool,
    pub(crate) early_signals: Duration,
    /// The hashes of the warnings that are in the log.
    logged: Mutex<BTreeSet<u64>>,
}

impl<I, O> Kind<I, O>
where
    I: Serialize + DeserializeOwned + 'static,
    O: Serialize + 'static,
{
    /// A kind whose runs execute `function`, which is usually an `async fn(Workflow, I) -> Result<O, Failure>`.
    pub fn new<F>(function: impl Fn(Workflow, I) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<O, Failure>> + Send + 'static,
    {
        let function = Arc::new(function);
        Self {
            function: Box::new(move |workflow, input| {
                let function = Arc::clone(&function);
                Box::pin(workflow.run(input, move |workflow, input| function(workflow, input)))
            }),
            signals: BTreeMap::new(),
            retry: Retry::default(),
            step_timeout: Duration::from_secs(60),
            concurrent_steps: 10_000,
            retention: Duration::from_secs(30 * 86_400),
            journal_limit: 50_000,
            checks_replay: None,
            build: None,
            early_signals: Duration::from_secs(86_400),
            is_strict: false,
            resources: Resources::default(),
            types: PhantomData,
        }
    }

    /// Declares a signal. A kind that declares any rejects other names, and values of other types. Otherwise such a value is
    /// stored, and the wait that it does not fit sets it aside.
    pub fn signal<T: DeserializeOwned>(mut self, name: &str) -> Self {
        self.signals.insert(name.to_owned(), Check::of::<T>());
        self
    }

    /// Like [`signal`](Self::signal), for a declared name.
    pub fn accepting<T: Serialize + DeserializeOwned>(mut self, signal: names::Signal<T>) -> Self {
        let check = Check { unknown_field: Payload::field_unknown_to::<T>, ..Check::of::<T>() };
        self.signals.insert(signal.name().to_owned(), check);
        self
    }

    /// Gives the function values such as an HTTP client, which it gets from [`Workflow::resource`]. One that it already has is kept.
    pub fn resources(mut self, resources: &Resources) -> Self {
        self.resources = self.resources.or(resources);
        self
    }

    /// The retry policy of operations that set none.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.retry = retry;
        self
    }

    /// How long an attempt of a step may take, unless the step sets its own time. Default one minute.
    pub fn step_timeout(mut self, timeout: Duration) -> Self {
        self.step_timeout = timeout;
        self
    }

    /// How many steps of this kind run at the same time **on each node**. Default 10,000.
    ///
    /// The next 1,000 wait in order, before their timeout begins. Further runs leave memory, and try again after a growing delay.
    pub fn concurrent_steps(mut self, limit: usize) -> Self {
        self.concurrent_steps = limit;
        self
    }

    /// How long a run is kept after its end. Then its key can be started again. Default 30 days. A change applies to runs that end later.
    pub fn retention(mut self, time: Duration) -> Self {
        self.retention = time;
        self
    }

    /// How many entries a journal may have, with 2 KiB for each on average and 4 MiB in any case. A run beyond that is paused.
    /// Unread signals do not count. Default 50,000. A long loop [restarts](Workflow::restart) instead.
    pub fn journal_limit(mut self, entries: usize) -> Self {
        self.journal_limit = entries;
        self
    }

    /// Whether to replay each run after each of its first 200 operations, and to panic if it then behaves otherwise. The panic
    /// fails a simulation, and pauses the run elsewhere. By default that is done only in a simulation.
    pub fn check_replay(mut self, checks: bool) -> Self {
        self.checks_replay = Some(checks);
        self
    }

    /// Names this build in journals, with up to 40 bytes such as a commit. **It must change whenever the function's behaviour may.**
    ///
    /// By default it is a hash of the program's file. In a simulation it is then new at each start of a node. Set it if the function
    /// depends on settings, or comes from a library that is loaded.
    pub fn build_id(mut self, id: &str) -> Self {
        let hash =
            || format!("{}…{:08x}", shortened(id, 28), xxhash_rust::xxh3::xxh3_64(id.as_bytes()) >> 32);
        self.build = Some(if id.len() <= BUILD_BYTES_MAX { id.to_owned() } else { hash() });
        self
    }

    /// How long a signal from a handler or another run waits for the start of its run. Then it is dropped and reported. Default a day.
    pub fn early_signals(mut self, time: Duration) -> Self {
        self.early_signals = time;
        self
    }

    pub(crate) fn define(self, store: &Caller, name: &str, runs: Durable<Server>) -> Definition {
        let (system, process) = (store.system(), host::random());
        Definition {
            name: name.to_owned(),
            function: self.function,
            statistics: system.statistics().subject("workflow", name),
            input: InputType {
                canonical: |input, system| Payload::of(&input.decode_in::<I>(system)?),
                replacing: Payload::replacing::<I>,
                unknown_field: Payload::field_unknown_to::<I>,
            },
            signals: self.signals,
            retry: self.retry,
            step_timeout: self.step_timeout,
            steps: Slots::new(self.concurrent_steps),
            retention: self.retention,
            journal_limit: self.journal_limit,
            checks_replay: self.checks_replay.unwrap_or_else(host::has_simulated_clock),
            resources: self.resources,
            store: store.clone(),
            runs,
            process,
            build: self.build.unwrap_or_else(|| build_id::default(process)),
            is_strict: self.is_strict,
            early_signals: self.early_signals,
            logged: Mutex::default(),
        }
    }
}

impl<I, O> fmt::Debug for Kind<I, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Kind").field("retry", &self.retry).finish_non_exhaustive()
    }
}

impl Definition {
    pub(crate) fn check_signal(&self, Signal { name, value }: &Signal) -> Result<(), Error> {
        crate::journal::check_name(name).map_err(Error::invalid)?;
        value.check()?;
        match self.signals.get(name) {
            Some(check) => (check.fits)(value, self.store.system()).map_err(|error| {
                Error::invalid(format_args!("the signal `{name}` has another type: {error}"))
            }),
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
            None => (self.input.unknown_field)(value, self.store.system()),
        }
    }

    /// Whether the function cannot tell the input of a run from a `repeated` one.
    pub(crate) fn is_same_input(&self, first: &Payload, repeated: &Payload) -> bool {
        first == repeated
            || self.digest(first) == self.digest(repeated)
            || (self.is_unsettled(repeated) && repeated.is_part_of(first))
    }

    /// An input with its defaults, if they are random. Otherwise each replay would have other ones.
    pub(crate) fn settled(&self, input: Payload, form: Form) -> Payload {
        let settled = self
            .is_unsettled(&input)
            .then(|| (self.input.replacing)(&input, &input, form, self.store.system()).ok());
        settled.flatten().unwrap_or(input)
    }

    fn is_unsettled(&self, input: &Payload) -> bool {
        let read = || {
            catch_unwind(AssertUnwindSafe(|| (self.input.canonical)(input, self.store.system()))).ok()?.ok()
        };
        read()
            .is_some_and(|once| once != *input && read().is_some_and(|again| again.digest() != once.digest()))
    }

    fn digest(&self, input: &Payload) -> u64 {
        (self.input.canonical)(input, self.store.system()).as_ref().unwrap_or(input).digest()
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

const BUILD_BYTES_MAX: usize = 40;
/// Further warnings are still counted, and stored with their runs.
const LOGGED_MAX: usize = 1_000;
