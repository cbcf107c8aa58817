//! What the code of a task gets.

use std::fmt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use durable::names::Name;
use netkernel::host::watch;
use serde::Serialize;
use serde::de::DeserializeOwned;
use workflow::__worker::{Activity, Assignment, Emitter, Link, Offer, timed_out, withdrawn};
use workflow::{Failure, KIND_PREFIX, Payload, ReadBack};

use crate::process::{Child, Children};

/// One attempt of a task. Clones share it.
#[derive(Clone)]
pub struct Attempt(Arc<Shared>);

struct Shared {
    link: Arc<Link>,
    offer: Offer,
    assignment: Assignment,
    idempotency_key: String,
    activity: Arc<Activity>,
    children: Children,
    progress: Emitter,
    stop: watch::Sender<Option<Stop>>,
}

/// Why an attempt must stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// It counts as failed.
    Timeout,
    /// Its run has given it up.
    Withdrawn,
    /// Another worker gets the task.
    Shutdown,
}

impl Attempt {
    pub(crate) fn new(link: Arc<Link>, offer: Offer, assignment: Assignment, progress: Emitter) -> Self {
        let idempotency_key = assignment.idempotency_key();
        Self(Arc::new(Shared {
            link,
            offer,
            assignment,
            idempotency_key,
            activity: Arc::default(),
            children: Children::default(),
            progress,
            stop: watch::Sender::new(None),
        }))
    }

    /// As [`Step::idempotency_key`](workflow::Step::idempotency_key): the same for all attempts of this task, on any worker.
    #[must_use]
    pub fn idempotency_key(&self) -> &str {
        &self.0.idempotency_key
    }

    /// Its number, from 1. An attempt that was lost with its worker does not count.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.0.assignment.attempt
    }

    /// The run that waits for it, as `kind/key`.
    #[must_use]
    pub fn run(&self) -> &str {
        let run = self.0.offer.run();
        run.strip_prefix(KIND_PREFIX).unwrap_or(run)
    }

    /// The name of its operation in that run.
    #[must_use]
    pub fn operation(&self) -> &str {
        self.0.offer.operation()
    }

    /// Its [tenant](workflow::Operation::tenant), or the empty text.
    #[must_use]
    pub fn tenant(&self) -> &str {
        self.0.offer.tenant()
    }

    /// How long it may take.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.0.assignment.timeout
    }

    /// The handle of one of the app's constants, as in a handler.
    ///
    /// Its calls are repeated with the task, so give those that write an idempotency key that derives from [this one](Self::idempotency_key).
    #[must_use]
    pub fn get<N: Name>(&self, name: N) -> N::Handle {
        self.store().get(name)
    }

    /// The store of its worker, as for a transaction.
    #[must_use]
    pub fn store(&self) -> &durable::Caller {
        self.0.link.store()
    }

    /// The last value of [progress](Self::emit) that the run has stored from an earlier attempt. That attempt may have got further.
    ///
    /// # Errors
    ///
    /// The value is no `T`.
    pub fn checkpoint<T: DeserializeOwned>(&self) -> Result<Option<T>, Failure> {
        self.0.link.decode_checkpoint(&self.0.assignment)
    }

    /// Starts a process that is killed when this attempt must stop or has returned. The attempt ends only after its exit.
    ///
    /// On Linux and macOS it gets its own session, so its children end with it, and no terminal can stop it. If the worker itself is killed, only a supervisor such as systemd or a container ends them.
    ///
    /// ```
    /// use std::process::Command;
    ///
    /// use worker::{Attempt, Failure};
    ///
    /// async fn encode(file: String, attempt: Attempt) -> Result<(), Failure> {
    ///     let status = attempt.spawn(Command::new("ffmpeg").args(["-nostdin", "-i", &file, "out.webm"]))?.wait().await?;
    ///     if status.success() { Ok(()) } else { Err(Failure::new(status)) }
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// That of [`check`](Self::check), or the program cannot be started.
    pub fn spawn(&self, command: &mut Command) -> Result<Child, Failure> {
        self.0.children.spawn(command, &self.0.activity)
    }

    /// A blocking task calls it often, and returns its failure. Nothing else can end a thread.
    ///
    /// # Errors
    ///
    /// The attempt has timed out, its run has given it up, or the worker has no time left to drain.
    pub fn check(&self) -> Result<(), Failure> {
        self.0.activity.check()
    }

    /// Waits until [`check`](Self::check) fails, and returns that failure. It is cancel safe.
    pub async fn stopped(&self) -> Failure {
        let _has_a_sender = self.0.stop.subscribe().wait_for(Option::is_some).await.is_ok();
        self.check().expect_err("it has stopped")
    }

    /// Appends a value to the run's [progress](workflow::Run::progress). It is stored before the task's result.
    ///
    /// Waiting values are stored together. It waits only while 1,024 values or 8 MiB do, and that time does not count towards the timeout.
    ///
    /// # Errors
    ///
    /// That of [`check`](Self::check), or a permanent failure if the value is over 256 KiB, cannot be encoded, or would be [read as another variant](ReadBack).
    pub async fn emit<T: ReadBack + Sync + ?Sized>(&self, value: &T) -> Result<(), Failure> {
        let value = self.0.link.encode_progress(value)?;
        netkernel::host::select! {
            biased;
            failure = self.stopped() => Err(failure),
            sent = self.0.progress.send(value) => sent,
        }
    }

    /// Like [`emit`](Self::emit), for a blocking task.
    ///
    /// # Errors
    ///
    /// As for `emit`.
    pub fn emit_blocking<T: ReadBack + ?Sized>(&self, value: &T) -> Result<(), Failure> {
        self.0.progress.send_blocking(self.0.link.encode_progress(value)?, &self.0.activity)
    }

    pub(crate) fn input<I: Serialize + DeserializeOwned>(&self) -> Result<I, Failure> {
        self.0.link.decode_input(&self.0.assignment)
    }

    pub(crate) fn encode<O: Serialize + DeserializeOwned>(&self, result: &O) -> Result<Payload, Failure> {
        self.0.link.encode_result(result)
    }

    /// The first reason counts.
    pub(crate) fn stop(&self, reason: Stop) {
        self.0.activity.stop(match reason {
            Stop::Timeout => timed_out(self.timeout()),
            Stop::Withdrawn => withdrawn(),
            Stop::Shutdown => Failure::new("its worker is stopping"),
        });
        self.0.children.kill();
        self.0.stop.send_modify(|stop| _ = stop.get_or_insert(reason));
    }

    /// Why it must stop.
    pub(crate) fn stop_request(&self) -> Option<Stop> {
        *self.0.stop.borrow()
    }

    /// For how long its code has waited for its progress to be stored.
    pub(crate) fn time_waited(&self) -> Duration {
        self.0.progress.time_waited()
    }

    /// Ends its processes, and waits for its threads. A thread may be waiting for a process.
    pub(crate) async fn rest(&self) {
        self.0.children.end().await;
        self.0.activity.rest().await;
    }

    pub(crate) fn assignment(&self) -> &Assignment {
        &self.0.assignment
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.0.activity
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Attempt")
            .field("run", &self.run())
            .field("operation", &self.operation())
            .field("number", &self.number())
            .finish()
    }
}
