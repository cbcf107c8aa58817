//! Values in their stored encoding and with their TTLs, for backups.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::error::TableError;
use crate::key::Key;
use crate::proto::{
    Answer, Context, Copies, Entry, Failure, Found, Request, Select, Stage, Timed, VALUE_BYTES_MAX,
};
use crate::scan::{WITHIN, occupied};
use crate::table::Table;

impl<T: Send + 'static> Table<T> {
    /// Reads about 256 KiB of the table at a quorum, without decoding its values.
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

    /// Sets a key to encoded values, as [`dump`](Self::dump) returns them. Several values become concurrent ones.
    ///
    /// The values are not checked against the table's type.
    ///
    /// # Errors
    ///
    /// [`TableError::Unwritable`] if [`check_load`] rejects the values; nothing is written then. After another [`TableError`] it is
    /// safe to retry.
    pub async fn load(&self, key: Key, values: Vec<Timed>) -> Result<(), TableError> {
        if values.len() > 1 {
            let bytes = values.iter().map(|timed| timed.value.len()).sum();
            check_load(values.len(), bytes).map_err(|reason| TableError::Unwritable { reason })?;
        }
        for (index, Timed { value, expires_in }) in values.into_iter().enumerate() {
            let replaces = (index > 0).then(Context::default);
            let set =
                Request::Set { key: key.clone(), value, expires_in, replaces, copies: Copies::Majority };
            let written = self.raw().request_with(set, Stage::Whole, self.client.as_ref(), WITHIN).await;
            written.map_err(
                |error| if index > 0 { TableError::Partly { rest: Box::new(error) } } else { error },
            )?;
        }
        Ok(())
    }

    /// Encodes a value as replicas store it.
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

/// Checks that [`Table::load`] accepts this many concurrent values for one key, with this many bytes in total.
///
/// Each value is written together with all before it, so the work is quadratic. The limits are 1,024 values, 4 MiB, and 512 MiB for
/// the product of the two.
///
/// # Errors
///
/// The text names the limit.
pub fn check_load(values: usize, bytes: usize) -> Result<(), String> {
    if bytes > VALUE_BYTES_MAX {
        return Err(Failure::TooLarge { bytes }.to_string());
    }
    match LOAD_VALUES_MAX.min(LOAD_WORK_BYTES_MAX / bytes.max(1)) {
        limit if values <= limit => Ok(()),
        LOAD_VALUES_MAX => {
            Err(format!("the key has {values} concurrent values, and the limit is {LOAD_VALUES_MAX}"))
        }
        limit => Err(format!(
            "the key has {values} concurrent values, and with {bytes} bytes the limit is {limit}"
        )),
    }
}

/// With either limit, loading a key takes a few seconds at most.
const LOAD_VALUES_MAX: usize = 1_024;
const LOAD_WORK_BYTES_MAX: usize = 512 << 20;
/// Small enough that writes do not wait behind a page.
const PAGE_BYTES: usize = 256 << 10;
/// A sparse table takes a round trip for every few keys. Its pages end early, so that callers can show progress.
const PAGE_TIME: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Tables;

    #[tokio::test(start_paused = true)]
    async fn values_beyond_a_limit_are_rejected_before_the_first_is_written() {
        let tables = Tables::new(genserver::System::local(), None);
        let table = tables.table::<String>("t").open().await.unwrap();
        for (count, bytes) in [(LOAD_VALUES_MAX + 1, 1), (1_000, 600), (2, 3 << 20)] {
            let timed = Timed { value: table.encode(&"x".repeat(bytes)).unwrap(), expires_in: None };
            let loaded = table.load(crate::IntoKey::into_key("key").unwrap(), vec![timed; count]).await;
            assert!(matches!(loaded, Err(TableError::Unwritable { .. })), "{count}: {loaded:?}");
            assert!(table.dump(None).await.unwrap().entries.is_empty());
        }
        assert_eq!(
            [check_load(LOAD_VALUES_MAX, 512 << 10), check_load(128, VALUE_BYTES_MAX)],
            [Ok(()), Ok(())]
        );
    }
}
