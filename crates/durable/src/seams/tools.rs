//! Reads and writes for tools, which lack a program's types.

use std::time::Duration;

use genserver::Wire;
use keyed::Key;
use serde::de::DeserializeOwned;
use values::stored::{self, Value};

use crate::client::backup::Backup;
use crate::client::caller::Caller;
use crate::client::query::Query;
use crate::client::scan::Keys;
use crate::error::Error;
use crate::format::import::{Action, Batch, ImportRow, Outcome, Subject};
use crate::format::migration::{Migrate, Migration};
use crate::format::rows::Expiring;
use crate::format::selection::Selection;
use crate::format::wire::Operation;
pub use values::keys::sorting::stored_key;

pub use crate::client::query::ParsedPrefix;
pub use crate::client::tool_query::{JsonBounds, ToolQuery};

/// [`Query::with_states`], for a kind whose name is known only at run time.
pub fn with_states<K: DeserializeOwned, S: Wire>(index: Query<K, String>) -> Query<K, (String, S)> {
    index.with_states_of(None)
}

/// Exports and imports.
pub trait ToolsCaller {
    /// Begins a backup of only these states and elements, which is for an export and never for a restore.
    fn export(&self, selection: &Selection) -> impl Future<Output = Result<Backup, Error>> + Send;

    /// The [`Target`](super::import::Target) of an import, in JSON. `key` is any key of the kind.
    ///
    /// For registers, `method` is the tag of a type that needs no declaration. Without one the JSON is null unless they are declared.
    fn describe_import(
        &self,
        kind: &str,
        key: &str,
        method: Option<String>,
    ) -> impl Future<Output = Result<String, Error>> + Send;

    /// Begins or continues a [migration](crate::Durable::migrate) or a count, and returns its progress after a moment.
    ///
    /// `run` is random, and the same until the result [is done](Migration::is_done).
    fn poll_migration(
        &self,
        kind: &str,
        run: u64,
        only_counts: bool,
    ) -> impl Future<Output = Result<Migration, Error>> + Send;

    /// Stored values of a key's collection in their current type. One that this cannot read stays as it is.
    fn current_rows(
        &self,
        subject: (&str, &str, &str),
        values: Vec<Value>,
    ) -> impl Future<Output = Vec<Value>> + Send;

    /// Executes an encoded [`Batch`](super::import::Batch), and returns the encoded [`Outcome`](super::import::Outcome) of each row. After an error some rows may have taken effect.
    fn import(&self, batch: &[u8], within: Duration) -> impl Future<Output = Result<Vec<u8>, Error>> + Send;
}

impl ToolsCaller for Caller {
    async fn export(&self, selection: &Selection) -> Result<Backup, Error> {
        Ok(self.backup().await?.only(selection))
    }

    async fn describe_import(&self, kind: &str, key: &str, method: Option<String>) -> Result<String, Error> {
        let key = Key::new(kind, key)?;
        self.0.ask_about(&key, &Operation::DescribeImport { key: key.clone(), method }).await
    }

    async fn poll_migration(&self, kind: &str, run: u64, only_counts: bool) -> Result<Migration, Error> {
        self.0.poll_migration(Migrate { kind: kind.to_owned(), run, only_counts }).await
    }

    async fn current_rows(&self, (kind, key, field): (&str, &str, &str), values: Vec<Value>) -> Vec<Value> {
        let row = |value| ImportRow {
            key: key.to_owned(),
            value: stored::encode(value).unwrap_or_default(),
            ..ImportRow::default()
        };
        let action =
            Action::Read { subject: Subject::Row { field: field.to_owned(), owner: None }, is_stored: true };
        let batch =
            Batch { kind: kind.to_owned(), action, is_dry_run: true, rows: values.iter().map(row).collect() };
        let Ok(outcomes) = self.send_batch(batch, self.0.deadline(Some(CONVERTED_WITHIN))).await else {
            return values;
        };
        let current = |(value, outcome)| match outcome {
            Outcome::Read(written) => stored::decode(&written).unwrap_or(value),
            _ => value,
        };
        values.into_iter().zip(outcomes).map(current).collect()
    }

    async fn import(&self, batch: &[u8], within: Duration) -> Result<Vec<u8>, Error> {
        let batch = postcard::from_bytes(batch).map_err(|_| Error::invalid("the batch is malformed"))?;
        Ok(shards::encode(&self.send_batch(batch, self.0.deadline(Some(within))).await?).into())
    }
}

/// A query whose bounds a person has written.
pub trait ToolsQuery: Sized {
    /// Like [`prefix`](Query::prefix), for elements that were given as text.
    #[must_use]
    fn parsed_prefix(self, prefix: &ParsedPrefix) -> Self;

    /// Leaves the keys from those that begin with `from`, and below those that begin with `to`.
    #[must_use]
    fn parsed_range(self, from: Option<&ParsedPrefix>, to: Option<&ParsedPrefix>) -> Self;
}

impl<K: DeserializeOwned, V, O> ToolsQuery for Query<K, V, O> {
    fn parsed_prefix(self, prefix: &ParsedPrefix) -> Self {
        self.within_prefix(prefix.0.clone())
    }

    fn parsed_range(self, from: Option<&ParsedPrefix>, to: Option<&ParsedPrefix>) -> Self {
        self.within_range(ParsedPrefix::range(from, to))
    }
}

/// A list of keys that looks into their states.
pub trait ToolsKeys {
    /// Like [`take`](Keys::take), each key with what `judge` says about its state, which [`State`](super::export::State) decodes.
    fn take_judged(
        self,
        limit: usize,
        judge: fn(&[u8]) -> bool,
    ) -> impl Future<Output = Result<Vec<(String, bool)>, Error>> + Send;
}

impl ToolsKeys for Keys {
    async fn take_judged(self, limit: usize, judge: fn(&[u8]) -> bool) -> Result<Vec<(String, bool)>, Error> {
        let mut scan = self.with_states();
        let mut keys = Vec::new();
        while keys.len() < limit
            && let Some((key, row)) = scan.next().await?
        {
            let (_, state) =
                postcard::take_from_bytes::<Expiring<()>>(&row).map_err(|_| Error::UnreadableReply)?;
            keys.push((key, judge(state)));
        }
        Ok(keys)
    }
}

/// An operator must see the rows also if no node has their kind, or its threads hang.
const CONVERTED_WITHIN: Duration = Duration::from_secs(1);
