//! Reads and writes for tools, which lack a program's types.

use std::time::Duration;

use keyed::Key;
use serde::de::DeserializeOwned;

use crate::client::backup::Backup;
use crate::client::caller::Caller;
use crate::client::query::Query;
use crate::client::scan::Keys;
use crate::error::Error;
use crate::format::rows::Expiring;
use crate::format::selection::Selection;
use crate::format::wire::Operation;
pub use values::keys::sorting::stored_key;

pub use crate::client::query::ParsedPrefix;
pub use crate::client::tool_query::{JsonBounds, ToolQuery};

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
}

impl<K: DeserializeOwned, V: DeserializeOwned, O> ToolsQuery for Query<K, V, O> {
    fn parsed_prefix(self, prefix: &ParsedPrefix) -> Self {
        self.within_prefix(prefix.0.clone())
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
