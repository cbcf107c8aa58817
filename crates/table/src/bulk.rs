//! Values in their stored encoding and with their TTLs, for backups.

use std::time::Duration;

use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::error::TableError;
use crate::key::Key;
use crate::proto::{Answer, Context, Copies, Entry, Found, Request, Select, Stage, Timed};
use crate::scan::{WITHIN, occupied};
use crate::table::Table;

impl<T: Send + 'static> Table<T> {
    /// Reads about 256 KiB of the table at a quorum, without decoding its values.
    ///
    /// Each value includes the signature of its type, so that a changed type never misreads it.
    ///
    /// Begin with `None`, and continue with the page's `next` until that is `None`. Keys are ordered by [partition](Key::partition),
    /// row and field. The pages are no snapshot: a key that is written meanwhile has either its old or its new state.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let tables = table::Tables::new(genserver::System::local(), None);
    /// # let people = tables.table::<String>("people").open().await?;
    /// # let archive = tables.table::<String>("archive").open().await?;
    /// # people.set("ada", "countess".into()).await?;
    /// let mut after = None;
    /// loop {
    ///     let page = people.dump(after).await?;
    ///     for entry in page.entries {
    ///         archive.load(entry.key, entry.values).await?;
    ///     }
    ///     let Some(next) = page.next else { break };
    ///     after = Some(next);
    /// }
    /// assert_eq!(archive.get("ada").await?.as_deref(), Some("countess"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`TableError`] if a partition has no quorum. It is safe to retry.
    pub async fn dump(&self, mut after: Option<Key>) -> Result<Found, TableError> {
        let (first, until) = (after.as_ref().map_or(0, Key::partition), Instant::now() + PAGE_TIME);
        let (mut entries, mut bytes) = (Vec::<Entry>::new(), 0);
        for partition in occupied(self.raw()).await.into_iter().filter(|partition| *partition >= first) {
            after = after.filter(|_| partition == first);
            loop {
                let what = Select::Partition { partition, after: after.take() };
                let read = Request::Read { what, copies: Copies::Majority };
                let Answer::Found(found) = self.raw().request(read, WITHIN).await? else {
                    return Err(TableError::Missing);
                };
                bytes += found.entries.iter().map(Entry::bytes).sum::<usize>();
                entries.extend(found.entries);
                if let Some(last) = entries.last().filter(|_| bytes >= PAGE_BYTES || Instant::now() >= until)
                {
                    return Ok(Found { next: Some(last.key.clone()), entries });
                }
                let Some(next) = found.next else { break };
                after = Some(next);
            }
        }
        Ok(Found { entries, next: None })
    }

    /// Sets a key to encoded values, as a [dump](Self::dump) returns them. Several values become concurrent ones.
    ///
    /// The values are not checked against the table's type. Each is written together with all before it, so the time is quadratic
    /// in their number.
    ///
    /// # Errors
    ///
    /// [`TableError`]. It is safe to retry.
    pub async fn load(&self, key: Key, values: Vec<Timed>) -> Result<(), TableError> {
        let bytes: usize = values.iter().map(|timed| timed.value.len()).sum();
        let mut values = values.into_iter();
        // The first value replaces the old ones, and is the one that `get` returns.
        let Some(first) = values.next() else { return Ok(()) };
        self.load_value(key.clone(), first, None).await?;
        // Each commit stores the whole key, so the others share their commits.
        let window = (WINDOW_BYTES / bytes.max(1)).clamp(1, WINDOW_VALUES);
        let mut writes = JoinSet::new();
        loop {
            for value in values.by_ref().take(window - writes.len()) {
                let (table, key) = (self.clone(), key.clone());
                writes.spawn(async move { table.load_value(key, value, Some(Context::default())).await });
            }
            let Some(written) = writes.join_next().await else { return Ok(()) };
            written
                .unwrap_or(Err(TableError::Closed))
                .map_err(|error| TableError::Partly { rest: Box::new(error) })?;
            // A table in memory never waits, and a runtime with one thread would not get to its heartbeats.
            tokio::task::yield_now().await;
        }
    }

    async fn load_value(&self, key: Key, timed: Timed, replaces: Option<Context>) -> Result<(), TableError> {
        let Timed { value, expires_in } = timed;
        let set = Request::Set { key, value, expires_in, replaces, copies: Copies::Majority };
        self.raw().request_with(set, Stage::Whole, self.client.as_ref(), WITHIN).await.map(drop)
    }

    /// Encodes a value as [`dump`](Self::dump) returns it.
    ///
    /// # Errors
    ///
    /// [`TableError::Unwritable`].
    pub fn encode(&self, value: &T) -> Result<Bytes, TableError> {
        self.codec().write(value).map_err(|reason| TableError::Unwritable { reason })
    }

    /// Decodes a stored value. The key is for the error message.
    ///
    /// # Errors
    ///
    /// [`TableError::Unreadable`].
    pub fn decode(&self, key: &Key, value: &[u8]) -> Result<T, TableError> {
        self.codec().read(value).map_err(|reason| TableError::Unreadable { key: key.to_string(), reason })
    }
}

/// Each write in flight carries the whole key, and a replica rejects writes when 64 MiB wait.
const WINDOW_BYTES: usize = 16 << 20;
const WINDOW_VALUES: usize = 32;
/// Small enough that writes do not wait behind a page.
const PAGE_BYTES: usize = 256 << 10;
/// A sparse table takes a round trip for every few keys. Its pages end early, so that callers can show progress.
const PAGE_TIME: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tables;

    #[tokio::test(start_paused = true)]
    async fn more_values_than_a_window_are_all_loaded_and_the_first_stays_first() {
        let tables = Tables::new(genserver::System::local(), None);
        let table = tables.table::<String>("t").open().await.unwrap();
        table.set("key", "old".to_owned()).await.unwrap();
        let texts: Vec<String> = (100..200).map(|number| number.to_string()).collect();
        let values = texts.iter().map(|text| Timed { value: table.encode(text).unwrap(), expires_in: None });
        table.load(crate::IntoKey::into_key("key").unwrap(), values.collect()).await.unwrap();
        assert_eq!(table.get("key").await.unwrap().as_ref(), texts.first());
        let mut read = table.read("key").await.unwrap().into_values();
        read.sort_unstable();
        assert_eq!(read, texts);
    }
}
