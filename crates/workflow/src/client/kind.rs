//! Kinds of workflows: a function, and the settings of its runs.

use std::fmt;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use durable::Schedule;
use durable::names::SortKey;
use genserver::Resources;
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::cbor::Form;

use super::settings::Settings;
use crate::execution::definition::{Check, Function, InputType, OfInput};
use crate::execution::retry::Retry;
use crate::format::failure::Failure;
use crate::format::failure::shortened;
use crate::format::payload::Payload;
use crate::format::read_back::ReadBack;
use crate::format::timetable::Overlap;
use crate::function::Workflow;
use crate::names;

/// A workflow function with the input `I` and the result `O`, for a [`Flow`](crate::names::Flow).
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
    pub(crate) settings: Settings,
    types: PhantomData<fn(I) -> O>,
}

impl<I, O> Kind<I, O>
where
    I: Serialize + DeserializeOwned + 'static,
    O: Serialize + DeserializeOwned + 'static,
{
    /// A kind whose runs execute `function`, which is usually an `async fn(Workflow, I) -> Result<O, Failure>`.
    pub fn new<F>(function: impl Fn(Workflow, I) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<O, Failure>> + Send + 'static,
    {
        let function = Arc::new(function);
        let function: Function = Box::new(move |execution, input| {
            let function = Arc::clone(&function);
            Box::pin(Workflow::new(execution).run(input, move |workflow, input| function(workflow, input)))
        });
        let input = InputType {
            check: Check::of::<I>(),
            canonical: |input, system| Payload::of(&input.decode_in::<I>(system)?),
            replacing: Payload::replacing::<I>,
        };
        Self { settings: Settings::new(function, input), types: PhantomData }
    }

    /// Makes its new runs lenient. It is for tests of the runs that earlier releases have stored.
    #[doc(hidden)]
    pub fn lenient(mut self) -> Self {
        self.settings.is_strict = false;
        self
    }

    /// Declares a signal. A kind that declares any rejects other names, values of other types and unknown fields. Otherwise such
    /// a value is stored, and the wait that it does not fit sets it aside.
    pub fn accepting<T: Serialize + DeserializeOwned>(mut self, signal: names::Signal<T>) -> Self {
        self.settings.signals.insert(signal.name().to_owned(), Check::of::<T>());
        self
    }

    /// Maintains an index of its view. Runs that are already stored are indexed in the background.
    pub fn indexed_by<V: DeserializeOwned + 'static, K: SortKey>(
        mut self,
        index: names::ViewIndex<V, K>,
    ) -> Self {
        index.add_to(&mut self.settings.indexes);
        self
    }

    /// Gives each run a view from its key and its input, in the write that starts it. So it is listed while it waits for its
    /// [queue](Self::queue), and also if it ends before its function has run. A [restart](Workflow::restart) sets it again.
    ///
    /// If `initial` panics, or its value cannot be stored or indexed, the run starts without a view, and with a [warning](crate::Warning).
    pub fn initial_view<V: Serialize + DeserializeOwned>(
        mut self,
        view: names::View<V>,
        initial: impl Fn(&str, &I) -> V + Send + Sync + 'static,
    ) -> Self {
        let flow = view.flow();
        self.settings.initial_view = Some(Box::new(move |definition, key, input, started_ms| {
            let input = input.decode_in(definition.store.system()).map_err(|error| error.to_string())?;
            definition.encode_view(flow, &initial(key, &input), started_ms)
        }));
        self
    }

    /// As [`durable::Kind::idempotency_ttl`], for commands such as a rewind. The idempotency key of a signal lasts as long as its run.
    pub fn idempotency_ttl(mut self, time: Duration) -> Self {
        self.settings.idempotency_ttl = Some(time);
        self
    }

    /// Gives the function values such as an HTTP client, which it gets from [`Workflow::resource`]. One that it already has is kept.
    pub fn resources(mut self, resources: &Resources) -> Self {
        self.settings.resources = self.settings.resources.or(resources);
        self
    }

    /// The retry policy of operations that set none.
    pub fn retry(mut self, retry: Retry) -> Self {
        self.settings.retry = retry;
        self
    }

    /// How long an attempt of a step may take, unless the step sets its own time. Default one minute.
    pub fn step_timeout(mut self, timeout: Duration) -> Self {
        self.settings.step_timeout = timeout;
        self
    }

    /// How many steps of this kind run at the same time **on each node**. Default 10,000. A [queue](crate::Operation::queue) limits
    /// steps in the whole cluster.
    ///
    /// The next 1,000 wait in order, before their timeout begins. Further runs leave memory, and try again after a growing delay.
    pub fn concurrent_steps(mut self, limit: usize) -> Self {
        self.settings.concurrent_steps = limit;
        self
    }

    /// How many [blocking steps](Workflow::blocking_step) of this kind run at the same time on each node. Default 64. Further ones wait
    /// as for [`concurrent_steps`](Self::concurrent_steps).
    pub fn blocking_steps(mut self, limit: usize) -> Self {
        self.settings.blocking_steps = limit;
        self
    }

    /// Whether the function and its steps run on a tokio runtime of their own, so that a step which blocks cannot stall the node.
    ///
    /// That is the default. Without it, runs of very short steps are a little faster. A current-thread runtime, as
    /// in a simulation or with paused time, always runs them itself.
    pub fn isolate(mut self, is_isolated: bool) -> Self {
        self.settings.is_isolated = is_isolated;
        self
    }

    /// How long a run is kept after its end. Then its key is free for a new run. A change applies to runs that end later.
    ///
    /// By default a run is kept for 30 days, and its key then stays used: a start fails as [`Error::Expired`](crate::Error::Expired).
    pub fn retention(mut self, time: Duration) -> Self {
        self.settings.retention = Some(time);
        self
    }

    /// How many entries a journal may have, with 2 KiB for each on average and 4 MiB in any case. A run beyond that is paused.
    /// Unread signals do not count. Default 50,000. A long loop [restarts](Workflow::restart) instead.
    pub fn journal_limit(mut self, entries: usize) -> Self {
        self.settings.journal_limit = entries;
        self
    }

    /// Whether to replay each run after each of its first 200 operations, and to panic if it then behaves otherwise. The panic
    /// fails a simulation, and pauses the run elsewhere. By default that is done only in a simulation.
    pub fn check_replay(mut self, checks: bool) -> Self {
        self.settings.checks_replay = Some(checks);
        self
    }

    /// Names this build in journals, with up to 40 bytes such as a commit. **It must change whenever the function or an index may.**
    ///
    /// By default it is a hash of the program's file. In a simulation it is then new at each start of a node. Set it if the function
    /// depends on settings, or comes from a library that is loaded.
    pub fn build_id(mut self, id: &str) -> Self {
        let hash =
            || format!("{}…{:08x}", shortened(id, 28), xxhash_rust::xxh3::xxh3_64(id.as_bytes()) >> 32);
        self.settings.build = Some(if id.len() <= BUILD_BYTES_MAX { id.to_owned() } else { hash() });
        self
    }

    /// How long a signal from a handler or another run waits for the start of its run. Then it is [set aside](crate::Run::set_aside). Default a day.
    pub fn early_signals(mut self, time: Duration) -> Self {
        self.settings.early_signals = time;
        self
    }

    /// Each run first waits for a permit of this queue, and holds that until it ends, also while it sleeps. A paused run
    /// gives it up, and waits for another before it goes on.
    ///
    /// Its steps and its children need no further permit of the same queue, so they cannot wait for their own run.
    pub fn queue(mut self, queue: names::Queue) -> Self {
        self.settings.admission.queue = Some(queue.name());
        self
    }

    /// The [tenant](crate::Operation::tenant) of a run in its [queue](Self::queue).
    pub fn tenant(mut self, tenant: impl Fn(&I) -> String + Send + Sync + 'static) -> Self {
        self.settings.admission.tenant = Some(of_input(tenant));
        self
    }

    /// The [priority](crate::Operation::priority) of a run in its [queue](Self::queue).
    pub fn priority(mut self, priority: impl Fn(&I) -> i32 + Send + Sync + 'static) -> Self {
        self.settings.admission.priority = Some(of_input(priority));
        self
    }

    /// Declares a schedule, which starts a run with the key `<key>/<time>` each time that it is due.
    ///
    /// Each node stores it as soon as the store has a leader, so a cold start does not fail. An operator's [pause](crate::Run::pause)
    /// outlasts that, and so does a cancellation, which only pauses it.
    ///
    /// It follows the declaration that most of the running members have, and starts no run while most of them lack it.
    pub fn schedule(mut self, key: &str, schedule: Schedule, input: &I, overlap: Overlap) -> Self {
        self.settings.schedules.insert(key.to_owned(), (schedule, input.to_payload(Form::Readable), overlap));
        self
    }
}

/// An input that does not fit gets the default, and pauses its run later.
fn of_input<I: DeserializeOwned, T>(read: impl Fn(&I) -> T + Send + Sync + 'static) -> OfInput<T> {
    Box::new(move |input, system| {
        catch_unwind(AssertUnwindSafe(|| Some(read(&input.decode_in(system).ok()?)))).ok()?
    })
}

impl<I, O> fmt::Debug for Kind<I, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Kind").field("retry", &self.settings.retry).finish_non_exhaustive()
    }
}

const BUILD_BYTES_MAX: usize = 40;
