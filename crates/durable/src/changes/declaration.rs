//! The constant of a feed, and its settings.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use genserver::{System, Wire};
use netkernel::BoxFuture;
use serde::de::DeserializeOwned;
use values::stored::Value;

use crate::client::change_reader::ChangeReader;
use crate::client::changes::{ChangeBatch, Changed, Decode, RowChange, decode_row, decode_untyped};
use crate::collections::without_rows;
use crate::format::encoding;
use crate::format::rows::changes::{StoredChange, Subject};
use crate::names::{Field, MapKey, Name, Server};
use crate::streams::{Declared, Delivery, WhenFull, check_consumers};
use crate::{Caller, Log, Map, Service, SpawnError, Store, kind};

/// The changes of a kind's states or of a collection's rows, from [`Server::changes`] or [`Field::changes`]. Its handle is a
/// [`ChangeReader`].
pub struct Changes<T> {
    kind: &'static str,
    field: Option<&'static str>,
    decode: Decode<T>,
}

/// Configures the feed of some [`Changes`].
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
    consumers: Vec<(String, Consumer<T>)>,
}

type Consumer<T> = Box<dyn Fn(ChangeBatch<T>) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

impl<S: Wire> Server<S> {
    /// The changes of this kind's states.
    ///
    /// The [`Map`]s and [`Log`]s of a delivered state only have their lengths, which is also how they are serialised. Reading a row
    /// panics. [`Field::changes`] has the rows.
    #[must_use]
    pub const fn changes(self) -> Changes<S> {
        Changes { kind: self.name(), field: None, decode: decode_state::<S> }
    }
}

impl<K: MapKey + DeserializeOwned, V: DeserializeOwned> Field<Map<K, V>> {
    /// The changes of this map's entries, in all keys.
    #[must_use]
    pub const fn changes(self) -> Changes<RowChange<K, V>> {
        Changes { kind: self.kind(), field: Some(self.name()), decode: decode_row }
    }
}

impl<T: DeserializeOwned> Field<Log<T>> {
    /// The changes of this log's entries, in all keys.
    #[must_use]
    pub const fn changes(self) -> Changes<RowChange<u64, T>> {
        Changes { kind: self.kind(), field: Some(self.name()), decode: decode_row }
    }
}

impl<T: 'static> Changes<T> {
    /// The name of its kind.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        self.kind
    }

    /// The path of its collection, if it follows one.
    #[must_use]
    pub const fn field(self) -> Option<&'static str> {
        self.field
    }

    /// The name of its stream in the store and on the command line: `invoices/changes`, or `invoices/changes/lines` for a collection.
    #[must_use]
    pub fn name(self) -> String {
        self.subject().stream()
    }

    /// Finds the mistakes in a feed that [`declare`](Self::declare) would, without a node.
    ///
    /// # Errors
    ///
    /// [`SpawnError::Declaration`] or [`SpawnError::TooManyConsumers`]
    pub fn check(self, feed: &Feed<T>) -> Result<(), SpawnError> {
        check_consumers(&feed.consumers)
    }

    /// Has a node record these changes, and run their consumers. Declare it before its kind, or each start may cause a scan.
    ///
    /// # Errors
    ///
    /// [`SpawnError::Declaration`] or [`SpawnError::TooManyConsumers`]
    pub fn declare(self, node: &Service, feed: Feed<T>) -> Result<(), SpawnError> {
        node.node().add_feed(self.subject(), feed.into_declared(self.decode))
    }

    fn subject(self) -> Subject<'static> {
        Subject { kind: self.kind, field: self.field }
    }
}

impl<T: 'static> Name for Changes<T> {
    type Handle = ChangeReader<T>;

    fn handle(self, store: &Caller) -> ChangeReader<T> {
        ChangeReader::new(Arc::clone(&store.0), self.subject(), self.decode)
    }
}

impl Store {
    /// Declares the changes of a kind's states without their type. It is for servers in other languages.
    #[doc(hidden)]
    pub fn declare_changes(&self, kind: &str, feed: Feed<Value>) -> Result<(), SpawnError> {
        self.node().add_feed(Subject { kind, field: None }, feed.into_declared(decode_untyped))
    }

    /// Like `declare_changes`, for a collection.
    #[doc(hidden)]
    pub fn declare_row_changes(
        &self,
        (kind, field): (&str, &str),
        feed: Feed<RowChange<Value, Value>>,
    ) -> Result<(), SpawnError> {
        self.node().add_feed(Subject { kind, field: Some(field) }, feed.into_declared(decode_row))
    }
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
    /// A gap may hide a deletion, so it stops there, and `doctor` reports that. [`rescan`](Caller::rescan) lets it go on.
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

    fn into_declared(self, decode: Decode<T>) -> Declared {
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

fn decode_state<S: Wire>(system: &System, change: StoredChange) -> Result<S, String> {
    let state = change.into_state()?;
    let (tag, version) = (encoding::tag_of(&state), state.version);
    if (tag, version) != (S::TAG, S::VERSION) {
        return Err(format!("it is `{tag}` version {version}, and not `{}` version {}", S::TAG, S::VERSION));
    }
    without_rows(encoding::is_named(&state), || kind::decode(system, &state)).map(|(state, _)| state)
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

impl<T> Copy for Changes<T> {}

impl<T> Clone for Changes<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> fmt::Debug for Changes<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Changes").field("kind", &self.kind).field("field", &self.field).finish()
    }
}

/// A reader that has been away for longer scans, which costs time and loses no key.
pub(super) const KEEP: Duration = Duration::from_secs(86_400);
