//! The handles by which a program starts, signals and lists runs.

mod commands;
pub(crate) mod deploy;
pub(crate) mod kind;
mod operating;
mod pages;
pub(crate) mod queue;
pub(crate) mod selection;
mod settings;
pub mod testing;
pub(crate) mod updates;
pub(crate) mod views;
pub mod worker;

use std::fmt;
use std::future::IntoFuture;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use durable::{
    Caller, Durable, DurableAddr, DurableCall, DurableCx, Follower, Query, Schedule, SpawnError, Store,
};
use genserver::{Cx, GenServer, HandleCall, Request, Wire};
use netkernel::{BoxFuture, host};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use values::cbor::Form;

use crate::client::kind::Kind;
use crate::client::updates::Updates;
use crate::execution::definition::Definition;
use crate::format::error::Error;
use crate::format::features::Features;
use crate::format::journal::{Entry, Progress, check_name};
use crate::format::payload::{Payload, Recorded};
use crate::format::summary::{Status, Summary};
use crate::format::wire::{Await, CheckFields, Control, Describe, KIND_PREFIX, Launch, Signal, Start};
use crate::names;
use crate::server::{self, Server};

/// The runs of one kind, with the input `I` and the result `O`. Cloning is cheap.
///
/// A tool that lacks these types uses [`durable::Value`] for both.
pub struct Workflows<I, O> {
    pub(crate) store: Caller,
    name: Arc<str>,
    pub(crate) runs: Durable<Server>,
    types: PhantomData<fn(I) -> O>,
}

impl<I, O> Workflows<I, O> {
    /// Lets this node execute the runs of a kind. Every node that opens the store must spawn the same kinds.
    ///
    /// Its runs are *lenient*, as is every run that begins below version 3 of the store. Most divergences only give them a warning.
    /// Outside a saga, a cancellation fails only the operations that wait, and a parent does not wait for its children.
    /// The runs of a declared [`Flow`](names::Flow) are *strict*. The guide's page on upgrading compares the two.
    ///
    /// # Errors
    ///
    /// [`SpawnError`]. A name has at most 55 bytes.
    #[deprecated(since = "0.1.5", note = "its runs are lenient: use `App::workflow` or `Flow::declare`")]
    pub fn spawn(store: &Store, name: &str, kind: Kind<I, O>) -> Result<Self, SpawnError>
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + 'static,
    {
        kind.settings.spawn(store, name)?;
        Ok(Self::new(store, name))
    }

    /// The runs of a kind that the members have declared, from a node or a client. The types are checked for each value.
    ///
    /// This is for a name that is known only at run time. Otherwise use [`Caller::get`] with a [`Flow`](names::Flow).
    #[must_use]
    pub fn new(store: &Caller, name: &str) -> Self {
        let runs = store.kind(&[KIND_PREFIX, name].concat());
        Self { store: store.clone(), name: name.into(), runs, types: PhantomData }
    }

    /// The name of the kind.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The run of a key of 1 to 255 bytes. Nothing is sent.
    pub fn key(&self, key: impl Into<String>) -> Run<I, O> {
        Run { kind: self.clone(), key: key.into() }
    }

    /// The keys of the runs with a status, by the time of their start.
    pub fn list(&self, status: Status) -> Query<(Status, SystemTime), String> {
        self.runs.index(server::BY_STATUS).prefix(&status)
    }

    /// The keys of the runs with a [label](crate::Workflow::set_label), by the time at which they got it.
    pub fn labelled(&self, label: &str) -> Query<(String, SystemTime), String> {
        self.runs.index(server::BY_LABEL).prefix(label)
    }

    /// The time and text of each run's latest [warning](crate::Warning), with its key. That run may never have started.
    pub fn warnings(&self) -> Query<(SystemTime, String), String> {
        self.runs.index(server::WARNING_INDEX)
    }
}

/// One run, which need not exist yet. Its methods fail with an [`Error`].
pub struct Run<I, O> {
    kind: Workflows<I, O>,
    key: String,
}

impl<I: Serialize, O> Run<I, O> {
    /// Starts the run, and returns when that is committed. A key starts once, so this is safe to repeat: the result is then
    /// `false`, or [`Error::InputDiffers`].
    pub fn start(&self, input: &I) -> Command<bool> {
        self.forms(input).map_or_else(Command::failed, |input| {
            input.command(&self.address(), |input| Start::new(input, None))
        })
    }

    /// Starts the run exactly once, if the turn of this durable server commits. If its key has another input, that is reported.
    ///
    /// From that commit on, no request for the run is [`Error::NotFound`], and its [initial view](crate::Kind::initial_view) is listed.
    /// Of two starts for one key, the first to reach it counts.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] or [`Error::Invalid`]. Nothing is sent.
    pub fn start_from<S: GenServer>(&self, cx: &mut Cx<S>, input: &I) -> Result<(), Error> {
        self.checked(input, Features::of(cx).form())
            .map(|(run, input)| cx.send(&run, Start::new(input, None)))
    }

    /// Makes this key a schedule, which starts a run with the key `<key>/<time>` each time that it is due. The result is whether it is new.
    ///
    /// It is for schedules that a program creates while it runs. [Declare](Kind::schedule) the others. Calling it again replaces the
    /// schedule and the input, and begins one again that was [cancelled](Self::cancel). A [pause](Self::pause) stays.
    pub fn start_on(&self, schedule: &Schedule, input: &I) -> Command<bool> {
        self.forms(input).map_or_else(Command::failed, |input| {
            input.command(&self.address(), |input| Control::Schedule(schedule.clone(), input))
        })
    }

    /// [Starts](Self::start) the run and waits for its [result](Self::result), in one request.
    ///
    /// # Errors
    ///
    /// As for both.
    pub fn execute(&self, input: &I) -> impl Future<Output = Result<O, Error>> + Send + use<I, O>
    where
        O: DeserializeOwned,
    {
        let (run, input) = (self.clone(), self.forms(input));
        async move { run.wait(Some(input?)).await }
    }
}

impl<I, O> Run<I, O> {
    /// Waits for the run's end, through changes of leader and for any time. It is cancel safe.
    ///
    /// # Errors
    ///
    /// [`Error::Failed`] if it has no result, or [`Error::NotFound`]. [`Error::Store`] after a minute without a leader.
    ///
    /// # Panics
    ///
    /// Only in a unit test of `App::test`: if the run is paused, or has no result after five simulated minutes.
    pub async fn result(&self) -> Result<O, Error>
    where
        O: DeserializeOwned,
    {
        self.wait(None).await
    }

    async fn wait(&self, input: Option<Forms>) -> Result<O, Error>
    where
        O: DeserializeOwned,
    {
        self.outcome(input).await?.map_err(Error::Failed)?.decode_in(self.kind.store.system())
    }

    /// With an input it starts the run first.
    pub(crate) async fn outcome(&self, mut input: Option<Forms>) -> Result<Recorded, Error> {
        let mut waited = Duration::ZERO;
        loop {
            let simulated_since = host::has_simulated_clock().then(Instant::now);
            let call = match &input {
                Some(input) => input.call(&self.address(), |input| Await(Some(Start::new(input, None)))),
                None => self.address().call(Await(None)),
            };
            match after_start(call.timeout(3 * server::AWAIT_MAX)).await {
                Ok(Ok(Some(outcome))) => return Ok(outcome),
                Ok(Err(error)) => return Err(error),
                Ok(Ok(None)) | Err(durable::Error::NoReply) => input = None,
                Err(durable::Error::Unknown { .. }) => {}
                Err(error) => return Err(error.into()),
            }
            if let Some(since) = simulated_since {
                Box::pin(self.fail_stuck_test(since.elapsed(), &mut waited)).await;
            }
        }
    }

    /// Sends a signal of at most 256 KiB, and returns when it is in the journal. Signals of one name are read in that order.
    ///
    /// It fails as [`Error::NotFound`], [`Error::Ended`], or [`Error::Backlog`] while 512 KiB of signals are unread.
    #[expect(deprecated, reason = "this is its successor")]
    pub fn send<T: Serialize>(&self, signal: names::Signal<T>, value: &T) -> Command<()> {
        self.signal(signal.name(), value)
    }

    /// Sends a signal exactly once, if the turn of this durable server commits.
    ///
    /// It [waits a day](Kind::early_signals) for a run that has not started. A signal that is rejected or lost becomes a
    /// [warning](crate::Warning).
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] or [`Error::Invalid`]. Nothing is sent.
    #[expect(deprecated, reason = "this is its successor")]
    pub fn send_from<S: GenServer, T: Serialize>(
        &self,
        cx: &mut Cx<S>,
        signal: names::Signal<T>,
        value: &T,
    ) -> Result<(), Error> {
        self.signal_from(cx, signal.name(), value)
    }

    /// Like [`send`](Self::send), but the compiler does not check the name or the type.
    #[deprecated(since = "0.1.5", note = "use `send` with a `Signal`")]
    pub fn signal<T: Serialize + ?Sized>(&self, name: &str, value: &T) -> Command<()> {
        let value = check_name(name)
            .map_err(Error::invalid)
            .and_then(|()| Ok((self.checked_address()?, self.forms(value)?)));
        value.map_or_else(Command::failed, |(run, value)| {
            value.command(&run, |value| Signal { name: name.to_owned(), value })
        })
    }

    /// Like [`send_from`](Self::send_from), but the compiler does not check the name or the type.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] or [`Error::Invalid`]. Nothing is sent.
    #[deprecated(since = "0.1.5", note = "use `send_from` with a `Signal`")]
    pub fn signal_from<S: GenServer, T: Serialize + ?Sized>(
        &self,
        cx: &mut Cx<S>,
        name: &str,
        value: &T,
    ) -> Result<(), Error> {
        self.checked_signal(name, value, Features::of(cx).form()).map(|(run, signal)| cx.send(&run, signal))
    }

    /// Its status, and what it waits for.
    ///
    /// # Errors
    ///
    /// [`Error::NotFound`] or [`Error::Store`].
    pub async fn describe(&self) -> Result<Summary, Error> {
        after_start(self.address().call(Describe)).await??.decode()
    }

    /// Like [`describe`](Self::describe), for a key from a list. If that run is gone, no other shard is asked for its start.
    pub(crate) async fn describe_listed(&self) -> Result<Summary, Error> {
        self.address().call(Describe).await??.decode()
    }

    /// Its journal, in order. It can be read even if no node has the kind any more.
    pub fn journal(&self) -> Query<u64, Entry> {
        self.rows("journal")
    }

    /// The whole result of the entry with this number. The entry itself lacks one that is over 256 KiB.
    ///
    /// # Errors
    ///
    /// [`Error::Failed`] with its failure, [`Error::NotFound`] if the run was deleted or has restarted, or [`Error::Store`].
    pub async fn value(&self, number: u64, entry: &Entry) -> Result<Payload, Error> {
        let Some(bytes) = entry.mark.bytes else { return entry.result.clone().map_err(Error::Failed) };
        let parts = match self.rows(&server::parts_field(number)).take(usize::MAX).await {
            Err(durable::Error::Invalid { .. }) => Vec::new(),
            parts => parts?,
        };
        let value = Payload::of_parts(&Vec::from_iter(parts.into_iter().map(|(_, part)| part)));
        if value.len() as u64 == bytes { Ok(value) } else { Err(Error::NotFound) }
    }

    /// What its steps [emit](crate::Step::emit), from a number on and until the run has ended. The first is 0.
    pub fn progress<T: DeserializeOwned>(&self, from: u64) -> Updates<T> {
        Updates::new(Workflows::new(&self.kind.store, &self.kind.name).key(&self.key), from)
    }

    /// Like [`progress`](Self::progress), without an end. The run need not exist yet.
    pub fn follow<T: DeserializeOwned>(&self, from: u64) -> Follower<Progress<T>> {
        self.kind.runs.follow(&self.key, "progress", from)
    }

    pub(crate) fn rows<T: DeserializeOwned>(&self, log: &str) -> Query<u64, T> {
        self.kind.runs.rows(&self.key, log)
    }

    /// As `kind/key`.
    pub(crate) fn full_key(&self) -> String {
        format!("{}/{}", self.kind.name, self.key)
    }

    pub(crate) fn address(&self) -> DurableAddr<Server> {
        self.kind.runs.key(&self.key)
    }

    /// For a tool: a field that the function would ignore in this input, or in the declared `signal`.
    #[doc(hidden)]
    pub async fn unknown_field(
        &self,
        signal: Option<&str>,
        value: &durable::Value,
    ) -> Result<Option<String>, Error> {
        let check = CheckFields { signal: signal.map(str::to_owned), value: Payload::of(value)? };
        match self.address().call(check).await {
            // The leader runs an earlier release.
            Err(durable::Error::Invalid { .. }) => Ok(None),
            answer => Ok(answer?),
        }
    }

    /// For a message of a turn, which a malformed key would roll back.
    fn checked_address(&self) -> Result<DurableAddr<Server>, Error> {
        let run = Some(self.address()).filter(|run| run.key().is_some());
        run.ok_or_else(|| Error::invalid("the kind or the key of the run is malformed"))
    }

    pub(crate) fn checked<T: Serialize + ?Sized>(
        &self,
        value: &T,
        form: Form,
    ) -> Result<(DurableAddr<Server>, Payload), Error> {
        Ok((self.checked_address()?, self.encode(value, form)?))
    }

    /// A node that has declared the kind reads the value back.
    fn encode<T: Serialize + ?Sized>(&self, value: &T, form: Form) -> Result<Payload, Error> {
        match self.kind.store.resource::<Arc<Definition>>(&[KIND_PREFIX, &self.kind.name].concat()) {
            Some(definition) => definition.encode(value, form),
            None => Payload::in_form(value, form),
        }
    }

    fn forms<T: Serialize + ?Sized>(&self, value: &T) -> Result<Forms, Error> {
        let newest = self.encode(value, Form::Readable)?;
        // A value that the compact form would change keeps the readable one, as the result of a step does.
        let compact = (newest.form() == Form::Readable).then(|| self.encode(value, Form::Compact).ok());
        Ok(Forms { unmarked: newest.without_marks(value), newest, compact: compact.flatten() })
    }

    pub(crate) fn checked_signal<T: Serialize + ?Sized>(
        &self,
        name: &str,
        value: &T,
        form: Form,
    ) -> Result<(DurableAddr<Server>, Signal), Error> {
        check_name(name).map_err(Error::invalid)?;
        self.checked(value, form).map(|(run, value)| (run, Signal { name: name.to_owned(), value }))
    }
}

/// Sends a call that fails as [`Error::NotFound`] only if no committed turn has sent the run's start.
fn after_start<T: 'static>(
    call: DurableCall<Result<T, Error>>,
) -> BoxFuture<'static, Result<Result<T, Error>, durable::Error>> {
    call.confirming_absence(START_TAGS, |reply| matches!(reply, Err(Error::NotFound)))
}

/// Those of the messages that create a run.
const START_TAGS: &[&str] = &[Start::TAG, Launch::TAG];

/// A caller's value, for a store whose version is not known yet.
pub(crate) struct Forms {
    newest: Payload,
    /// If it is another.
    compact: Option<Payload>,
    /// The newest without its marks, if it has any.
    unmarked: Option<Payload>,
}

impl Forms {
    fn command<M, T>(&self, run: &DurableAddr<Server>, message: impl Fn(Payload) -> M) -> Command<T>
    where
        Server: HandleCall<M>,
        M: Request<Reply = Result<T, Error>> + Wire,
        T: Serialize + DeserializeOwned,
    {
        let unmarked = self.unmarked.clone().map(|value| run.call(message(value)));
        Command { unmarked, ..Command::of(self.call(run, message)) }
    }

    fn call<M>(&self, run: &DurableAddr<Server>, message: impl Fn(Payload) -> M) -> DurableCall<M::Reply>
    where
        Server: HandleCall<M>,
        M: Request<Reply: Serialize + DeserializeOwned> + Wire,
    {
        let call = run.call(message(self.newest.clone()));
        match &self.compact {
            Some(compact) => call.or_below_version_3(run.call(message(compact.clone()))),
            None => call,
        }
    }
}

/// A request to a run. Await it. It is retried until its timeout, and takes effect at most once, as a [`DurableCall`] does.
#[derive(Debug)]
#[must_use = "nothing is sent unless it is awaited"]
pub struct Command<T> {
    call: Result<DurableCall<Result<T, Error>>, Error>,
    /// It is sent in place of `call`, unless the leader's release lacks it.
    newer: Option<Newer<T>>,
    /// As release 0.1.4 would have sent `call`. Its receipt may be under the same idempotency key.
    unmarked: Option<DurableCall<Result<T, Error>>>,
    /// It waits for the run's start first, if `call` would succeed without a run.
    lookup: Option<Box<DurableCall<Result<Payload, Error>>>>,
}

/// A call, and how its reply is read.
type Newer<T> = (DurableCall<Result<Payload, Error>>, fn(&Payload) -> Result<T, Error>);

impl<T> Command<T> {
    pub(crate) fn of(call: DurableCall<Result<T, Error>>) -> Self {
        Self::checked(Ok(call))
    }

    fn checked(call: Result<DurableCall<Result<T, Error>>, Error>) -> Self {
        Self { call, newer: None, unmarked: None, lookup: None }
    }

    fn failed(error: Error) -> Self {
        Self::checked(Err(error))
    }

    /// As [`DurableCall::timeout`].
    pub fn timeout(self, timeout: Duration) -> Self {
        let newer = self.newer.map(|(call, read)| (call.timeout(timeout), read));
        let unmarked = self.unmarked.map(|call| call.timeout(timeout));
        let lookup = self.lookup.map(|call| Box::new(call.timeout(timeout)));
        Self { call: self.call.map(|call| call.timeout(timeout)), newer, unmarked, lookup }
    }

    /// As [`DurableCall::idempotency_key`], for a signal that its sender may repeat.
    ///
    /// [`Error::NotFound`], [`Error::Backlog`] and [`Error::Invalid`] leave the key unused, so that a repetition can succeed.
    /// A run that is deleted or expires frees its idempotency keys for the next run, except that of the deletion itself.
    pub fn idempotency_key(self, key: impl Into<String>) -> Self {
        let key = key.into();
        let newer = self.newer.map(|(call, read)| (call.idempotency_key(&key), read));
        let unmarked = self.unmarked.map(|call| call.idempotency_key(&key));
        Self { call: self.call.map(|call| call.idempotency_key(key)), newer, unmarked, lookup: self.lookup }
    }
}

impl<T: 'static> IntoFuture for Command<T> {
    type Output = Result<T, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let call = self.call.map(after_start);
        let newer = self.newer.map(|(call, read)| (after_start(call), read));
        let unmarked = self.unmarked.map(IntoFuture::into_future);
        let lookup = self.lookup.map(|call| after_start(*call));
        Box::pin(async move {
            if let Some(lookup) = lookup {
                let _present_or_not = lookup.await.map_err(|error| match error {
                    // The command itself was not sent.
                    durable::Error::Unknown { reason } => durable::Error::Unavailable { reason },
                    error => error,
                })?;
            }
            if let Some((newer, read)) = newer {
                match newer.await {
                    // The leader runs an earlier release, or the older message has used the idempotency key.
                    Err(durable::Error::Invalid { .. } | durable::Error::IdempotencyKeyReused) => {}
                    reply => return read(&reply??),
                }
            }
            let unmarked = match (call?.await, unmarked) {
                (Err(durable::Error::IdempotencyKeyReused), Some(unmarked)) => unmarked,
                (reply, _) => return reply?,
            };
            unmarked.await?
        })
    }
}

impl<I, O> Clone for Workflows<I, O> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            name: Arc::clone(&self.name),
            runs: self.runs.clone(),
            types: PhantomData,
        }
    }
}

impl<I, O> Clone for Run<I, O> {
    fn clone(&self) -> Self {
        self.kind.key(&self.key)
    }
}

impl<I, O> fmt::Debug for Workflows<I, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Workflows").field(&self.runs).finish()
    }
}

impl<I, O> fmt::Debug for Run<I, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Run").field(&self.address()).finish()
    }
}
