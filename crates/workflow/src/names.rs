//! Constants that name a workflow, its view, a signal, a queue or a task, once for the whole program. [`durable::names`] has those of the store.

use std::any::Any;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use durable::names::{Name, SortKey};
use durable::seams::hosting::{HostingService, checked};
use durable::seams::promises::IndexValues;
use durable::{Caller, Service, SpawnError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use values::keys::KeyModel;

use crate::client::Workflows;
use crate::client::kind::Kind;
use crate::client::queue::QueueHandle;
use crate::client::views::{Listing, Viewed, Views};
use crate::execution::definition::{IndexFunction, Indexes};
use crate::format::journal::NAME_BYTES_MAX;
use crate::format::payload::Payload;
use crate::format::summary::RunInfo;
use crate::format::task::TASK_PREFIX;
use crate::format::wire::KIND_PREFIX;
use crate::queue::{self, Limits, QUEUE_PREFIX};
use crate::server::ResultType;
use crate::server::views::UNINDEXED_PREFIX;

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

    /// Gives the [view](crate::Workflow::set_view) of its runs a type.
    #[must_use]
    pub const fn view<V>(self) -> View<V>
    where
        I: 'static,
        O: 'static,
    {
        View {
            flow: self.name,
            indexes_in: |kind| Some(&mut kind.downcast_mut::<Kind<I, O>>()?.settings.indexes),
            value: PhantomData,
        }
    }

    /// Lets a node execute the runs of this kind.
    ///
    /// # Errors
    ///
    /// [`SpawnError::AlreadySpawned`], [`SpawnError::Schedule`] or [`SpawnError::NoInitialView`].
    pub fn declare(self, node: &Service, kind: Kind<I, O>) -> Result<(), SpawnError>
    where
        I: Serialize + DeserializeOwned + 'static,
        O: Serialize + DeserializeOwned + 'static,
    {
        kind.settings.declare(node, self.name)
    }
}

impl<I, O> Name for Flow<I, O> {
    type Handle = Workflows<I, O>;

    fn handle(self, store: &Caller) -> Workflows<I, O> {
        Workflows::new(store, self.name)
    }
}

/// The value `V` that each run of a kind [shows](crate::Workflow::set_view), from [`Flow::view`]. Its handle is [`Views`].
pub struct View<V> {
    flow: &'static str,
    /// Finds them in a [`Kind`] with the types of its flow.
    indexes_in: fn(&mut dyn Any) -> Option<&mut Indexes>,
    value: PhantomData<fn(V) -> V>,
}

impl<V> View<V> {
    /// The name of its kind.
    #[must_use]
    pub const fn flow(self) -> &'static str {
        self.flow
    }

    /// An index with a name of at most 54 bytes. `values` returns the values under which a run is found: none, one, or up to 64.
    ///
    /// It must be a pure function. The index changes in the same write as the view or the status. The kind needs an
    /// [initial view](Kind::initial_view), so that the index has each run from its start.
    #[must_use]
    pub const fn index<K: SortKey>(
        self,
        name: &'static str,
        values: fn(&V, &RunInfo) -> Vec<K>,
    ) -> ViewIndex<V, K> {
        ViewIndex { view: self, name: checked(name, 64 - UNINDEXED_PREFIX.len()), values }
    }
}

impl<V> Name for View<V> {
    type Handle = Views<V>;

    fn handle(self, store: &Caller) -> Views<V> {
        Views::new(store, self.flow)
    }
}

/// An index of runs by values `K` of their views, from [`View::index`]. Its handle is a [`Listing`].
pub struct ViewIndex<V, K> {
    view: View<V>,
    name: &'static str,
    values: fn(&V, &RunInfo) -> Vec<K>,
}

impl<V, K> ViewIndex<V, K> {
    /// The view that it orders.
    #[must_use]
    pub const fn view(self) -> View<V> {
        self.view
    }

    /// The values under which it has this run.
    #[doc(hidden)]
    #[must_use]
    pub fn values_of(self, run: &Viewed<V>) -> Vec<K> {
        (self.values)(&run.view, &RunInfo::new(run.status, run.started_ms))
    }

    /// On the command line it is `view:<name>`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.name
    }
}

impl<V: DeserializeOwned + 'static, K: SortKey> ViewIndex<V, K> {
    /// Like [`Kind::indexed_by`]. `None` if that is no kind with the types of its flow.
    #[doc(hidden)]
    pub fn add_to_kind(self, kind: &mut dyn Any) -> Option<()> {
        self.add_to((self.view.indexes_in)(kind)?);
        Some(())
    }

    pub(crate) fn add_to(self, indexes: &mut Indexes) {
        let function: IndexFunction = Arc::new(move |view, run, system| {
            IndexValues::of(|| Some((self.values)(&view.decode_in(system).ok()?, run)))
        });
        indexes.push((self.name, KeyModel::of::<K>(), function));
    }
}

impl<V: DeserializeOwned, K: SortKey> Name for ViewIndex<V, K> {
    type Handle = Listing<V, K>;

    fn handle(self, store: &Caller) -> Listing<V, K> {
        Listing::new(self.view.handle(store), self.name)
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
    pub fn declare(self, node: &Service, limits: Limits) -> Result<(), SpawnError> {
        node.declare(&[QUEUE_PREFIX, self.name].concat(), queue::kind(limits))?;
        queue::publish_limits(&node.caller(), self.name, limits);
        Ok(())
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

/// A derive would require these traits of the type parameters too.
macro_rules! constants {
    ($($constant:ident<$($parameter:ident),*>.$name:ident),*) => {$(
        impl<$($parameter),*> Copy for $constant<$($parameter),*> {}

        impl<$($parameter),*> Clone for $constant<$($parameter),*> {
            fn clone(&self) -> Self {
                *self
            }
        }

        impl<$($parameter),*> fmt::Debug for $constant<$($parameter),*> {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                formatter.debug_tuple(stringify!($constant)).field(&self.$name).finish()
            }
        }
    )*};
}

constants!(Flow<I, O>.name, View<V>.flow, ViewIndex<V, K>.name, Signal<T>.name, Task<I, O>.name);
