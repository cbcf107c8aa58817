//! What a program declares of a feed of changes: its limits and its consumers.

use std::fmt;
use std::time::Duration;

use genserver::System;
use netkernel::BoxFuture;

use crate::client::caller::Caller;
use crate::client::changes::{ChangeBatch, Changed, Decode};
use crate::stream::{Declared, Delivery, WhenFull};

/// Configures the feed of some [`Changes`](crate::Changes).
///
/// ```
/// use durable::{ChangeBatch, Feed};
///
/// let feed = Feed::new().mirror("warehouse", |batch: ChangeBatch<String>| async move {
///     for change in batch.changes {
///         println!("{} is {:?} in version {}", change.key, change.value, change.version);
///     }
///     if let Some(floor) = batch.complete {
///         println!("whatever has a version below {floor} is deleted");
///     }
///     Ok::<(), std::io::Error>(())
/// });
/// # let _: Feed<String> = feed;
/// ```
pub struct Feed<T> {
    declared: Declared,
    pub(crate) consumers: Vec<(String, Consumer<T>)>,
}

impl<T: 'static> Feed<T> {
    /// A feed without consumers.
    #[must_use]
    pub fn new() -> Self {
        // No handler can emit to it.
        let mut declared = Declared::new(|_| Err("it is a feed of changes".to_owned()));
        declared.when_full = WhenFull::DropOldest;
        declared.keep = Some(KEEP);
        Self { declared, consumers: Vec::new() }
    }

    /// How many bytes of changes **each shard** keeps. The default is that of a [stream](crate::Stream::limit).
    #[must_use]
    pub fn limit(mut self, bytes: u64) -> Self {
        self.declared.limit_bytes = Some(bytes);
        self
    }

    /// What happens when a consumer is as far behind as the limit.
    ///
    /// By default the oldest changes are dropped. A [`mirror`](Self::mirror) then gets all keys again, and any other consumer stops.
    /// With [`WhenFull::Refuse`] the kind's turns fail instead, which suits an audit log. No outside reader holds changes back.
    #[must_use]
    pub fn when_full(mut self, choice: WhenFull) -> Self {
        self.declared.when_full = choice;
        self
    }

    /// How long a change that no consumer needs is kept for outside readers, within the limit. Default one day.
    ///
    /// It is dropped after at most twice that time. Until then the feed has the old states of deleted keys.
    #[must_use]
    pub fn keep(mut self, time: Duration) -> Self {
        self.declared.keep = Some(time);
        self
    }

    /// How long a consumer may take for one batch, before it is dropped and retried. Default five minutes.
    #[must_use]
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.declared.timeout = limit;
        self
    }

    /// Adds a consumer, which gets every existing key and every later change at least once.
    ///
    /// It runs on the leader of each shard, and is retried as the [consumer of a stream](crate::Stream::consumer) is.
    ///
    /// A gap may hide a deletion, so it stops there, and `doctor` reports that. [`rescan`](crate::Caller::rescan) lets it go on.
    /// A [`mirror`](Self::mirror) needs no operator.
    #[must_use]
    pub fn consumer<F, Failure>(
        mut self,
        name: &str,
        consume: impl Fn(ChangeBatch<T>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
        Failure: fmt::Display,
    {
        let boxed: Consumer<T> = Box::new(move |batch| {
            let consumed = consume(batch);
            Box::pin(async { consumed.await.map_err(|error| error.to_string()) })
        });
        self.consumers.push((name.to_owned(), boxed));
        self
    }

    /// Adds a [consumer](Self::consumer) that handles [`complete`](ChangeBatch::complete): it deletes or ignores whatever has a lower version.
    ///
    /// So it goes on after a gap, and gets all keys again. A gap follows a full feed, a build without the feed, and every way back to
    /// an earlier state of the store.
    #[must_use]
    pub fn mirror<F, Failure>(
        mut self,
        name: &str,
        consume: impl Fn(ChangeBatch<T>) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
        Failure: fmt::Display,
    {
        self.declared.mirrors.insert(name.to_owned());
        self.consumer(name, consume)
    }

    /// Adds a [`mirror`](Self::mirror) with a background task, which also runs while the feed has no changes.
    ///
    /// The leader of each shard starts `upkeep` once, and drops its future when it stops leading. The task can check the mirror,
    /// and ask for a [`rescan`](Caller::rescan) if data is missing there. It handles its own errors, and must not panic.
    #[must_use]
    pub fn mirror_with_upkeep<F, Failure, U>(
        mut self,
        name: &str,
        consume: impl Fn(ChangeBatch<T>) -> F + Send + Sync + 'static,
        upkeep: impl Fn(Caller) -> U + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<(), Failure>> + Send + 'static,
        Failure: fmt::Display,
        U: Future<Output = ()> + Send + 'static,
    {
        self.declared.upkeeps.push(Box::new(move |store| Box::pin(upkeep(store))));
        self.mirror(name, consume)
    }

    pub(crate) fn into_declared(self, decode: Decode<T>) -> Declared {
        let Self { mut declared, consumers } = self;
        for (name, consume) in consumers {
            let erased = move |system: &System, delivery: &Delivery| {
                let changes = delivery.events.iter().map(|event| Changed::decode(system, event, decode));
                let changes = changes.collect::<Result<_, _>>()?;
                let has_gap = delivery.has_gap || delivery.missed > 0;
                Ok(consume(ChangeBatch { changes, complete: delivery.complete, has_gap }))
            };
            declared.consumers.push((name, Box::new(erased)));
        }
        declared
    }
}

impl<T: 'static> Default for Feed<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Feed<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Feed").field("limit", &self.declared.limit_bytes).finish_non_exhaustive()
    }
}

type Consumer<T> = Box<dyn Fn(ChangeBatch<T>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

/// A reader that has been away for longer scans, which costs time and loses no key.
pub(crate) const KEEP: Duration = Duration::from_secs(86_400);
