//! Constants that name a workflow, a signal, a queue or a task, once for the whole program. [`durable::names`] has those of the store.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use durable::names::{Name, checked};
use durable::{Caller, Service, SpawnError, Store};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::Workflows;
use crate::client::kind::Kind;
use crate::client::queue::QueueHandle;
use crate::format::journal::NAME_BYTES_MAX;
use crate::format::payload::Payload;
use crate::format::task::TASK_PREFIX;
use crate::format::wire::KIND_PREFIX;
use crate::queue::{self, Limits, QUEUE_PREFIX, Retired};
use crate::server::{self, ResultType};

/// A kind of workflows with the input `I` and the result `O`. Its handle is [`Workflows`].
pub struct Flow<I, O> {
    name: &'static str,
    types: PhantomData<fn(I) -> O>,
}

impl<I, O> Flow<I, O> {
    /// The kind of this name, which has at most 55 bytes.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self { name: checked(name, 64 - KIND_PREFIX.len()), types: PhantomData }
    }

    /// Its name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// Lets a node execute the runs of this kind. Those that it begins are [strict](crate#strict-and-lenient-runs).
    ///
    /// # Errors
    ///
    /// [`SpawnError::AlreadySpawned`], or [`SpawnError::Schedule`].
    #[expect(deprecated, reason = "the engine decides which of its turns commit")]
    pub fn declare(self, node: &Service, mut kind: Kind<I, O>) -> Result<(), SpawnError>
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + 'static,
    {
        kind.is_strict = true;
        let store = node.caller();
        let stored_as = [KIND_PREFIX, self.name].concat();
        let definition = Arc::new(kind.define(&store, self.name)?);
        node.stand_in(QUEUE_PREFIX, Retired::kind(store));
        node.declare(&stored_as, server::kind(Arc::clone(&definition)))?;
        server::start_keeper(&definition);
        Ok(())
    }
}

impl<I, O> Name for Flow<I, O> {
    type Handle = Workflows<I, O>;

    fn handle(self, store: &Caller) -> Workflows<I, O> {
        Workflows::new(store, self.name)
    }
}

/// A signal with a value `T`. Callers [`send`](crate::Run::send) it, and the function [`receive`](crate::Workflow::receive)s it.
pub struct Signal<T> {
    name: &'static str,
    value: PhantomData<fn(T) -> T>,
}

impl<T> Signal<T> {
    /// The signal of this name, which has 1 to 100 bytes.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        assert!(matches!(name.len(), 1..=NAME_BYTES_MAX), "the name of a signal has 1 to 100 bytes");
        Self { name, value: PhantomData }
    }

    /// Its name in journals and on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }
}

/// A queue that limits [steps](crate::Operation::queue) or [whole runs](Kind::queue) in the whole cluster. Its handle is [`QueueHandle`].
#[derive(Debug, Clone, Copy)]
pub struct Queue {
    name: &'static str,
}

impl Queue {
    /// The queue of this name, which has at most 49 bytes.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self { name: checked(name, 64 - QUEUE_PREFIX.len()) }
    }

    /// Its name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// Lets a node run this queue. The limits of its leader's build apply, except those that an operator has changed.
    ///
    /// # Errors
    ///
    /// [`SpawnError::AlreadySpawned`]
    #[expect(deprecated, reason = "the engine decides which of its turns commit")]
    pub fn declare(self, node: &Service, limits: Limits) -> Result<(), SpawnError> {
        node.declare(&[QUEUE_PREFIX, self.name].concat(), queue::kind(limits))?;
        queue::publish_limits(&node.caller(), self.name, limits);
        Ok(())
    }

    /// The same, for a program that [spawns](Workflows::spawn) its workflows in an open store.
    ///
    /// # Errors
    ///
    /// [`SpawnError::AlreadySpawned`]
    #[deprecated(since = "0.1.5", note = "use `App::queue` or `Queue::declare`")]
    #[expect(deprecated, reason = "it is deprecated too")]
    pub fn spawn(self, store: &Store, limits: Limits) -> Result<QueueHandle, SpawnError> {
        store.spawn(&[QUEUE_PREFIX, self.name].concat(), queue::kind(limits))?;
        queue::publish_limits(store, self.name, limits);
        Ok(self.handle(store))
    }
}

impl Name for Queue {
    type Handle = QueueHandle;

    fn handle(self, store: &Caller) -> QueueHandle {
        QueueHandle::new(store, self.name)
    }
}

/// A kind of [tasks](crate::Workflow::task) with the input `I` and the result `O`. It is the queue `task:<name>`, so its handle is
/// [`QueueHandle`].
pub struct Task<I, O> {
    name: &'static str,
    types: PhantomData<fn(I) -> O>,
}

impl<I, O> Task<I, O> {
    /// The kind of this name, which has at most 44 bytes.
    #[must_use]
    pub const fn named(name: &'static str) -> Self {
        Self { name: checked(name, 64 - QUEUE_PREFIX.len() - TASK_PREFIX.len()), types: PhantomData }
    }

    /// Its name for workers.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }

    /// Lets a node give these tasks to workers. The limits apply as those of any [`Queue`].
    ///
    /// # Errors
    ///
    /// [`SpawnError::AlreadySpawned`]
    #[expect(deprecated, reason = "the engine decides which of its turns commit")]
    pub fn declare(self, node: &Service, limits: Limits) -> Result<(), SpawnError>
    where
        O: Serialize + DeserializeOwned,
    {
        let kind = queue::kind(limits).resource(ResultType(Payload::check_exact::<O>));
        node.declare(&[QUEUE_PREFIX, &self.queue()].concat(), kind)?;
        queue::publish_limits(&node.caller(), &self.queue(), limits);
        Ok(())
    }

    pub(crate) fn queue(self) -> String {
        [TASK_PREFIX, self.name].concat()
    }
}

impl<I, O> Name for Task<I, O> {
    type Handle = QueueHandle;

    fn handle(self, store: &Caller) -> QueueHandle {
        QueueHandle::new(store, &self.queue())
    }
}

impl<I, O> Copy for Task<I, O> {}

impl<I, O> Clone for Task<I, O> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<I, O> fmt::Debug for Task<I, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Task").field(&self.name).finish()
    }
}

impl<I, O> Copy for Flow<I, O> {}

impl<I, O> Clone for Flow<I, O> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<I, O> fmt::Debug for Flow<I, O> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Flow").field(&self.name).finish()
    }
}

impl<T> Copy for Signal<T> {}

impl<T> Clone for Signal<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> fmt::Debug for Signal<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Signal").field(&self.name).finish()
    }
}
