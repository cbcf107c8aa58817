//! The operations of a workflow function.

use std::any::{Any, type_name};
use std::fmt;
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use durable::names::Name;
use durable::{Calls, DurableCall, Refused};
use netkernel::{BoxFuture, host};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::{Run, Workflows};
use crate::error::Error;
use crate::execution::Execution;
use crate::failure::{Failure, shortened};
use crate::journal::{Id, Sort, check_name, since_1970_ms, time};
use crate::names::Signal;
use crate::operation::{Operation, Options, Step, Work, attempt, fingerprint, perform};
use crate::payload::{Payload, Recorded};
use crate::replay::End;
use crate::report::Report;
use crate::wire::{Parent, Start};

/// What a workflow function acts through.
///
/// Each operation has a name of 1 to 100 bytes. It is matched with the journal by that name, and by how often the name was used
/// before. So a loop may repeat a name, and **operations that wait at the same time need different names**. Combine operations with
/// `join!`, `select!` or `join_all`, up to 1,000 at a time. Do not spawn them as tasks.
///
/// An operation returns [`Failure::is_cancelled`] if the run is cancelled while it waits. If its recorded result does not fit its
/// type any more, the run is [paused](crate::Status::Paused).
pub struct Workflow {
    execution: Arc<Execution>,
}

impl Workflow {
    pub(crate) fn new(execution: Arc<Execution>) -> Self {
        Self { execution }
    }

    /// The run's key.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.execution.key
    }

    /// The handle of a declared name, for [`call`](Self::call), [`atomically`](Self::atomically), [`child`](Self::child) or a step.
    pub fn get<N: Name>(&self, name: N) -> N::Handle {
        self.execution.definition.store.get(name)
    }

    /// The value of this type that the node has declared, such as an HTTP client. Use it in a step.
    ///
    /// # Panics
    ///
    /// If there is none. That pauses the run until a deploy adds it.
    #[must_use]
    pub fn resource<T: Any>(&self) -> &T {
        let resource = self.execution.definition.resources.get();
        resource.unwrap_or_else(|| panic!("no resource of the type `{}` is declared", type_name::<T>()))
    }

    /// Runs `work` until it succeeds, and records its result of at most 256 KiB. The closure may borrow from the function.
    ///
    /// It runs **at least once**: again after a failure, and after a crash before its result was recorded. Give its
    /// [idempotency key](Step::idempotency_key) to an outside service. A result over the limit pauses the run.
    pub fn step<'a, T, F>(
        &'a self,
        name: impl Into<String>,
        mut work: impl FnMut(Step) -> F + Send + 'a,
    ) -> Operation<'a, T>
    where
        F: Future<Output = Result<T, Failure>> + Send + 'a,
        T: Serialize + DeserializeOwned + 'a,
    {
        let work: Work<'a> = Box::new(move |step| {
            let (name, attempt) = (step.id().name.clone(), work(step));
            Box::pin(async move {
                let encoded = Payload::of(&attempt.await?);
                Ok(self.or_pause(encoded, || format!("the result of `{name}` cannot be recorded")).await)
            })
        });
        let timeout = self.execution.definition.step_timeout;
        self.operation((name.into(), Sort::Step), timeout, |_| work, |value| value)
    }

    /// Calls a durable server, and records its reply in the same commit. So it takes effect **exactly once**, however long an outage.
    ///
    /// As in any transaction, a reply that is an `Err` commits nothing. Errors of the store are retried. After a [`Failure`] the call
    /// has not taken effect, and never will.
    pub fn call<R>(&self, name: impl Into<String>, call: DurableCall<R>) -> Operation<'_, R>
    where
        R: Serialize + DeserializeOwned + 'static,
    {
        self.transaction(name.into(), call, |outcome| outcome.unwrap_or_else(|refused| refused.reply))
    }

    /// Like [`call`](Self::call), for up to 255 calls that [take effect together](durable::Caller::atomically).
    pub fn atomically<C>(
        &self,
        name: impl Into<String>,
        calls: C,
    ) -> Operation<'_, Result<C::Replies, Refused<C::Refusal>>>
    where
        C: Calls<Replies: Serialize + DeserializeOwned, Refusal: Serialize + DeserializeOwned> + Sync,
    {
        self.transaction(name.into(), calls, |outcome| outcome)
    }

    /// Waits for a duration, which counts from when the operation first began.
    ///
    /// # Errors
    ///
    /// The run was cancelled.
    pub async fn sleep(&self, name: impl Into<String>, duration: Duration) -> Result<(), Failure> {
        self.simple(name.into(), Sort::Sleep, |_| Report::SleepFor(duration)).await
    }

    /// Waits until a time of day.
    ///
    /// # Errors
    ///
    /// The run was cancelled.
    pub async fn sleep_until(&self, name: impl Into<String>, time: SystemTime) -> Result<(), Failure> {
        self.simple(name.into(), Sort::Sleep, |_| Report::SleepUntil(since_1970_ms(time))).await
    }

    /// Waits for the next value of a declared signal, as [`signal`](Self::signal) describes.
    ///
    /// # Errors
    ///
    /// The run was cancelled.
    pub async fn receive<T: DeserializeOwned>(&self, signal: Signal<T>) -> Result<T, Failure> {
        self.signal(signal.name()).await
    }

    /// Waits for the next [signal](Run::signal) of this name. It may have arrived earlier. A wait that is dropped loses none.
    ///
    /// # Errors
    ///
    /// The run was cancelled.
    pub async fn signal<T: DeserializeOwned>(&self, name: impl Into<String>) -> Result<T, Failure> {
        self.simple(name.into(), Sort::Wait, |_| unreachable!("a wait never runs")).await
    }

    /// The time of day when this operation first ran.
    pub async fn now(&self, name: impl Into<String>) -> SystemTime {
        time(self.value(name.into(), || Report::Now).await)
    }

    /// A random number, which is the same in every replay.
    pub async fn random(&self, name: impl Into<String>) -> u64 {
        self.value(name.into(), || Report::Done(Payload::of(&host::random()).map_err(Failure::from))).await
    }

    /// Starts a run of a workflow exactly once, and waits for its result. Its key begins with this run's key and `name`.
    ///
    /// A cancellation of this operation cancels the child too. If it is only dropped, or this run is terminated, the child goes on.
    ///
    /// # Errors
    ///
    /// The child has no result, its input is too large, or this run was cancelled.
    pub async fn child<I: Serialize + Sync, O: DeserializeOwned>(
        &self,
        name: impl Into<String>,
        kind: &Workflows<I, O>,
        input: &I,
    ) -> Result<O, Failure> {
        let act = |id: &Id| {
            let (start, unique) = (format!("{}/{}", self.key(), id.name), fingerprint(&self.execution, id));
            let child = kind.key(format!("{}/{}", shortened(&start, 230), &unique[..16]));
            let parent =
                Parent { run: self.execution.definition.runs.key(self.key()), name: id.name.clone() };
            sent(
                child
                    .checked(input)
                    .map(|(child, input)| Report::Start(child, Start::new(input, Some(parent)))),
            )
        };
        self.simple(name.into(), Sort::Child, act).await
    }

    /// Starts another run exactly once, as [`Run::start_from`] does, and does not wait for it.
    ///
    /// # Errors
    ///
    /// Its key is malformed, its input is too large, or this run was cancelled.
    pub async fn start<I: Serialize + Sync, O>(
        &self,
        name: impl Into<String>,
        run: &Run<I, O>,
        input: &I,
    ) -> Result<(), Failure> {
        let act =
            |_: &Id| sent(run.checked(input).map(|(run, input)| Report::Start(run, Start::new(input, None))));
        self.simple(name.into(), Sort::Send, act).await
    }

    /// Sends another run a signal exactly once, as [`Run::signal_from`] does. `name` names both the operation and the signal.
    ///
    /// # Errors
    ///
    /// Its key is malformed, the value is too large, or this run was cancelled.
    pub async fn send<I, O, T: Serialize + Sync>(
        &self,
        name: impl Into<String>,
        run: &Run<I, O>,
        value: &T,
    ) -> Result<(), Failure> {
        let act = |id: &Id| {
            sent(run.checked_signal(&id.name, value).map(|(run, signal)| Report::Signal(run, signal)))
        };
        self.simple(name.into(), Sort::Send, act).await
    }

    /// Like [`send`](Self::send), for a declared signal.
    ///
    /// # Errors
    ///
    /// As for `send`.
    pub async fn send_to<I, O, T: Serialize + Sync>(
        &self,
        run: &Run<I, O>,
        signal: Signal<T>,
        value: &T,
    ) -> Result<(), Failure> {
        self.send(signal.name(), run, value).await
    }

    /// Runs the function again with a new input and an empty journal. The run keeps its key and its unread signals.
    ///
    /// A loop without end calls it now and then, because a [journal is limited](crate::Kind::journal_limit). It never returns.
    pub async fn restart<I: Serialize + Sync, T>(&self, input: &I) -> T {
        let input = Payload::of(input).and_then(|input| (self.execution.definition.canonical)(&input));
        let input = self.or_pause(input, || "it cannot restart with that input".to_owned()).await;
        self.execution.stop(End::Restarted(input)).await
    }

    /// Sets the text of up to 100 bytes under which the run is [listed](Workflows::labelled), such as `awaiting shipment`. It is
    /// stored when the function next waits. The empty text removes it, and so does the end of the run.
    pub fn set_label(&self, label: &str) {
        let mut shared = self.execution.lock();
        match check_name(label) {
            Err(reason) if !label.is_empty() => {
                shared.replay.stop(End::Paused(format!("its label is invalid: {reason}")));
            }
            checked => shared.label = checked.ok().map(|()| label.to_owned()),
        }
    }

    fn operation<'a, T, U: 'a>(
        &'a self,
        (name, sort): (String, Sort),
        timeout: Duration,
        work: impl FnOnce(Options) -> Work<'a> + Send + 'a,
        convert: fn(T) -> U,
    ) -> Operation<'a, U>
    where
        T: DeserializeOwned + 'a,
    {
        let begin = move |options| -> BoxFuture<'a, _> {
            Box::pin(async move {
                let recorded = attempt(&self.execution, (&name, sort), options, work(options)).await;
                self.read(&name, recorded).await.map(convert)
            })
        };
        Operation::new(
            Options { retry: self.execution.definition.retry, timeout, is_cancellable: true },
            Box::new(begin),
        )
    }

    fn transaction<C, U: 'static>(
        &self,
        name: String,
        calls: C,
        convert: fn(Outcome<C>) -> U,
    ) -> Operation<'_, U>
    where
        C: Calls<Replies: Serialize + DeserializeOwned, Refusal: Serialize + DeserializeOwned> + Sync,
    {
        let (calls, execution) = (Arc::new(calls), &*self.execution);
        let work = move |Options { timeout, .. }| -> Work<'_> {
            Box::new(move |step| {
                let (definition, ticket, replied) =
                    (&execution.definition, host::random(), Arc::clone(&calls));
                let system = definition.store.system().clone();
                let conclude = move |conclusion: &durable::Conclusion| {
                    Payload::of(&Outcome::<C>::Ok(conclusion.replies(&system, &replied)?))
                };
                execution.lock().expect_conclusion(step.id(), ticket, Box::new(conclude));
                let transaction = definition.store.atomically(Arc::clone(&calls)).timeout(timeout);
                let transaction = transaction.concluded_by(&definition.runs.key(&execution.key), ticket);
                Box::pin(async move { Ok(Payload::of(&transaction.await?)?) })
            })
        };
        self.operation((name, Sort::Transaction), TRANSACTION_TIMEOUT, work, convert)
    }

    /// An operation that has only one thing to report.
    async fn simple<T: DeserializeOwned>(
        &self,
        name: String,
        sort: Sort,
        act: impl Fn(&Id) -> Report,
    ) -> Result<T, Failure> {
        let recorded =
            perform(&self.execution, (&name, sort, sort != Sort::Value), |id, _| ready(act(id))).await;
        self.read(&name, recorded).await
    }

    async fn value(&self, name: String, act: fn() -> Report) -> u64 {
        self.simple(name, Sort::Value, |_| act()).await.expect("a value is neither cancelled nor too large")
    }

    async fn read<T: DeserializeOwned>(&self, name: &str, recorded: Recorded) -> Result<T, Failure> {
        let reason = match recorded?.decode_in(self.execution.definition.store.system()) {
            Ok(value) => return Ok(value),
            Err(error) => format!("`{name}` is no `{}`: {error}", type_name::<T>()),
        };
        self.pause(reason).await
    }

    async fn or_pause(&self, value: Result<Payload, Error>, context: impl FnOnce() -> String) -> Payload {
        match value {
            Ok(value) => value,
            Err(error) => self.pause(format!("{}: {error}", context())).await,
        }
    }

    pub(crate) async fn pause<T>(&self, reason: String) -> T {
        self.execution.stop(End::Paused(reason)).await
    }

    /// Runs a typed function on encoded values.
    pub(crate) async fn run<I, O, F>(self, input: Payload, function: impl FnOnce(Self, I) -> F) -> Recorded
    where
        I: DeserializeOwned,
        O: Serialize,
        F: Future<Output = Result<O, Failure>>,
    {
        let running =
            function(Self::new(Arc::clone(&self.execution)), self.read("the input", Ok(input)).await?);
        let output = Payload::of(&running.await.map_err(Failure::recorded)?);
        Ok(self.or_pause(output, || "its result cannot be recorded".to_owned()).await)
    }
}

impl fmt::Debug for Workflow {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Workflow").field("key", &self.key()).finish_non_exhaustive()
    }
}

type Outcome<C> = Result<<C as Calls>::Replies, Refused<<C as Calls>::Refusal>>;

/// A message that cannot be sent fails its operation.
fn sent(report: Result<Report, Error>) -> Report {
    report.unwrap_or_else(|error| Report::Done(Err(error.into())))
}

/// A transaction keeps its keys locked for at most this long.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(10);
