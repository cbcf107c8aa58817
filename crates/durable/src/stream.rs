//! What a program declares of a stream: its limits and its consumers.

use std::collections::BTreeSet;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use genserver::System;
use netkernel::BoxFuture;
use serde::de::DeserializeOwned;
use values::stored;

use crate::client::caller::Caller;
use crate::client::events::Event;
use crate::error::SpawnError;
use crate::format::rows::streams::StoredEvent;

/// Configures a stream of events `E`. Turns add to it with [`emit`](crate::DurableCx::emit).
///
/// ```
/// use durable::{Batch, Stream, WhenFull};
///
/// let orders = Stream::new().when_full(WhenFull::DropOldest).consumer("export", |batch: Batch<String>| async move {
///     for event in batch.events {
///         println!("{}: {}", event.key, event.value);
///     }
///     Ok::<(), std::io::Error>(())
/// });
/// # let _: Stream<String> = orders;
/// ```
///
/// Events stay until the [limit](Self::limit) is reached, so that [readers](crate::Caller::events) and later consumers find them.
pub struct Stream<E> {
    pub(crate) declared: Declared,
    event: PhantomData<fn() -> E>,
}

/// What happens at a stream's [limit](Stream::limit), if a consumer still needs the oldest event.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WhenFull {
    /// Turns that emit are rolled back as [`Error::Overloaded`](crate::Error::Overloaded). No consumer misses an event.
    #[default]
    Refuse,
    /// The oldest events are dropped. The consumer's next [`Batch`] says how many it has missed.
    DropOldest,
}

/// The events that a consumer gets at once, all of one shard.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch<E> {
    /// Those of one key are in the order of their turns.
    pub events: Vec<Event<E>>,
    /// How many events before these were dropped before the consumer got them. Only [`WhenFull::DropOldest`] does that.
    pub missed: u64,
}

/// A stream of any type.
pub(crate) struct Declared {
    /// `None` for the default.
    pub(crate) limit_bytes: Option<u64>,
    pub(crate) when_full: WhenFull,
    pub(crate) timeout: Duration,
    /// How long a feed of changes keeps its events.
    pub(crate) keep: Option<Duration>,
    pub(crate) consumers: Vec<(String, Consume)>,
    /// The consumers of a feed that handle `complete`.
    pub(crate) mirrors: BTreeSet<String>,
    /// The [background tasks](crate::Feed::mirror_with_upkeep) of its mirrors.
    pub(crate) upkeeps: Vec<Upkeep>,
    /// Why bytes are no event of the stream.
    pub(crate) check: fn(&[u8]) -> Result<(), String>,
}

type Upkeep = Box<dyn Fn(Caller) -> BoxFuture<'static, ()> + Send + Sync>;

/// A batch of any type, also of a feed of changes.
#[derive(Default)]
pub(crate) struct Delivery {
    pub(crate) events: Vec<StoredEvent>,
    pub(crate) missed: u64,
    /// A feed has lost an unknown number of changes.
    pub(crate) has_gap: bool,
    /// The floor of a scan that is complete.
    pub(crate) complete: Option<u64>,
}

impl Delivery {
    pub(crate) fn is_empty(&self) -> bool {
        self.events.is_empty() && self.missed == 0 && !self.has_gap && self.complete.is_none()
    }
}

impl Declared {
    pub(crate) fn new(check: fn(&[u8]) -> Result<(), String>) -> Self {
        let when_full = WhenFull::default();
        Self {
            limit_bytes: None,
            when_full,
            timeout: TIMEOUT,
            keep: None,
            consumers: Vec::new(),
            mirrors: BTreeSet::new(),
            upkeeps: Vec::new(),
            check,
        }
    }

    pub(crate) fn limit_bytes(&self, term: &shards::Leadership) -> u64 {
        self.limit_bytes.unwrap_or(if term.was_growing { GROWING_LIMIT_BYTES } else { LIMIT_BYTES })
    }

    pub(crate) fn check_consumers(&self) -> Result<(), SpawnError> {
        check_consumers(&self.consumers)
    }

    /// Whether this is a consumer of a feed that must not go on after a gap.
    pub(crate) fn stops_at_gaps(&self, consumer: &str) -> bool {
        !self.mirrors.contains(consumer) && self.consumers.iter().any(|(name, _)| name == consumer)
    }
}

pub(crate) fn check_consumers<C>(consumers: &[(String, C)]) -> Result<(), SpawnError> {
    if consumers.len() > CONSUMERS_MAX {
        return Err(SpawnError::TooManyConsumers { count: consumers.len(), max: CONSUMERS_MAX });
    }
    SpawnError::check_names(consumers.iter().map(|(name, _)| name.as_str()))
}

pub(crate) type Consume =
    Box<dyn Fn(&System, &Delivery) -> Result<BoxFuture<'static, Result<(), String>>, String> + Send + Sync>;

impl<E: DeserializeOwned + 'static> Stream<E> {
    /// A stream without consumers.
    #[must_use]
    pub fn new() -> Self {
        let declared = Declared::new(|event| stored::decode_exact::<E>(event).map(drop));
        Self { declared, event: PhantomData }
    }

    /// How many bytes of events **each shard** keeps. Default 128 MiB in a store that grows, which has few shards, and 16 MiB in any other.
    #[must_use]
    pub fn limit(mut self, bytes: u64) -> Self {
        self.declared.limit_bytes = Some(bytes);
        self
    }

    /// What happens at the limit.
    #[must_use]
    pub fn when_full(mut self, choice: WhenFull) -> Self {
        self.declared.when_full = choice;
        self
    }

    /// How long a consumer may take for one batch, before it is dropped and retried. Default five minutes.
    #[must_use]
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.declared.timeout = limit;
        self
    }

    /// Adds a consumer, which gets every committed event at least once. A new one begins at the oldest event. A stream has up to 1,000.
    ///
    /// It runs on the leader of each shard, with one batch of up to 256 events at a time. `Ok` stores its position. After an error
    /// or a panic the events are retried in smaller batches, until one event is left that an operator can
    /// [skip](crate::Caller::skip_event). After a change of leader it may get a batch again, even while the old leader still has it.
    /// Its position stays until it is [removed](crate::Caller::remove_consumer), also while a build without it runs.
    #[must_use]
    pub fn consumer<F, Failure>(
        mut self,
        name: &str,
        consume: impl Fn(Batch<E>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
        Failure: fmt::Display,
    {
        let erased: Consume = Box::new(move |system, batch| {
            let events = batch.events.iter().map(|event| Event::of(event.clone()).decode(system));
            let events = events.collect::<Result<_, _>>()?;
            let consumed = consume(Batch { events, missed: batch.missed });
            Ok(Box::pin(async { consumed.await.map_err(|error| error.to_string()) }))
        });
        self.declared.consumers.push((name.to_owned(), erased));
        self
    }
}

impl<E: DeserializeOwned + 'static> Default for Stream<E> {
    fn default() -> Self {
        Self::new()
    }
}

impl<E> fmt::Debug for Stream<E> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Stream").field("limit", &self.declared.limit_bytes).finish_non_exhaustive()
    }
}

/// Each turn that emits writes the positions of all.
const CONSUMERS_MAX: usize = 1_000;
const LIMIT_BYTES: u64 = 16 << 20;
/// It does not fall with a split, because both halves keep all earlier events.
const GROWING_LIMIT_BYTES: u64 = 128 << 20;
const TIMEOUT: Duration = Duration::from_secs(300);
