//! The constant of a feed.

use std::fmt;

use genserver::{System, Wire};
use serde::de::DeserializeOwned;

use super::{Field, MapKey, Name, Server};
use crate::client::caller::Caller;
use crate::client::change_reader::ChangeReader;
use crate::client::changes::{Decode, RowChange, decode_row};
use crate::collections::{Log, Map, without_rows};
use crate::error::SpawnError;
use crate::feed::Feed;
use crate::format::encoding;
use crate::format::rows::changes::{StoredChange, Subject};
use crate::kind;
use crate::service::Service;
use crate::stream::check_consumers;

/// The changes of a kind's states or of a collection's rows, from [`Server::changes`] or [`Field::changes`]. Its handle is a
/// [`ChangeReader`].
pub struct Changes<T> {
    kind: &'static str,
    field: Option<&'static str>,
    decode: Decode<T>,
}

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
        ChangeReader::new(store.0.for_handle(), self.subject(), self.decode)
    }
}

pub(super) fn decode_state<S: Wire>(system: &System, change: StoredChange) -> Result<S, String> {
    let state = change.into_state()?;
    let (tag, version) = (encoding::tag_of(&state), state.version);
    if (tag, version) != (S::TAG, S::VERSION) {
        return Err(format!("it is `{tag}` version {version}, and not `{}` version {}", S::TAG, S::VERSION));
    }
    without_rows(encoding::is_named(&state), || kind::decode(system, &state)).map(|(state, _)| state)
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
