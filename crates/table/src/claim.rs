//! A key that only the latest holder of a lock can write.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use netcore::Executed;

use crate::error::TableError;
use crate::key::Key;
use crate::proto::{Answer, Claimed, Request};
use crate::table::Table;

/// A key that is guarded by a fencing token, from [`Table::claim`].
///
/// Each holder of a lock gets a higher token than the one before. Once a key is claimed with a token, the writes of earlier
/// holders are rejected, however late they arrive.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tables = table::Tables::new(genserver::System::local(), None);
/// # let runs = tables.table::<u64>("runs").open().await?;
/// let mut before = runs.claim("billing", 7).await?;
/// before.set(1).await?;
///
/// let mut run = runs.claim("billing", 8).await?; // by the next holder of the lock
/// let last = run.value().copied().unwrap_or_default();
/// run.set(last + 1).await?;
///
/// assert!(before.set(2).await.is_err());
/// assert_eq!(runs.get("billing").await?, Some(2));
/// # Ok(())
/// # }
/// ```
pub struct Claim<T> {
    table: Table<T>,
    key: Key,
    token: u64,
    /// Orders the writes of this claim.
    count: u64,
    value: Option<T>,
    /// Whether the outcome of the last write is unknown.
    is_unsure: bool,
}

impl<T: Send + 'static> Claim<T> {
    pub(crate) async fn new(table: Table<T>, key: Key, token: u64) -> Result<Self, TableError> {
        let mut claim = Self { table, key, token, count: 0, value: None, is_unsure: true };
        claim.read().await?;
        Ok(claim)
    }

    /// The value that this claim has read or written last.
    #[must_use]
    pub fn value(&self) -> Option<&T> {
        self.value.as_ref()
    }

    /// Sets the key to a value.
    ///
    /// # Errors
    ///
    /// [`TableError`], with [`Failure::Fenced`](crate::proto::Failure::Fenced) if the key was claimed with a later token.
    /// After an unknown outcome, the next call claims and reads the key again.
    ///
    /// # Cancel safety
    ///
    /// If it is dropped before it completes, the outcome is unknown.
    pub async fn set(&mut self, value: T) -> Result<(), TableError> {
        let written = self.table.encode(&value)?;
        self.put(Some(written)).await?;
        self.value = Some(value);
        Ok(())
    }

    /// Removes the value. The key stays guarded.
    ///
    /// # Errors
    ///
    /// The same as for [`set`](Self::set).
    pub async fn remove(&mut self) -> Result<(), TableError> {
        self.put(None).await?;
        self.value = None;
        Ok(())
    }

    async fn put(&mut self, value: Option<Bytes>) -> Result<(), TableError> {
        if self.is_unsure {
            self.read().await?;
        }
        let (key, token, count) = (self.key.clone(), self.token, self.count + 1);
        self.is_unsure = true;
        let outcome = self.table.raw().request(Request::Put { key, token, count, value }, WITHIN).await;
        self.is_unsure = outcome.as_ref().is_err_and(|error| error.executed() != Executed::No);
        outcome?;
        self.count = count;
        Ok(())
    }

    /// Claims the key, and reads its value.
    async fn read(&mut self) -> Result<(), TableError> {
        let request = Request::Claim { key: self.key.clone(), token: self.token };
        let Answer::Claimed(Claimed { value, count }) = self.table.raw().request(request, WITHIN).await?
        else {
            return Err(TableError::Missing);
        };
        self.value = value.map(|value| self.table.decode(&self.key, &value)).transpose()?;
        (self.count, self.is_unsure) = (count, false);
        Ok(())
    }
}

impl<T> fmt::Debug for Claim<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Claim");
        shown.field("key", &self.key).field("token", &self.token).finish_non_exhaustive()
    }
}

const WITHIN: Duration = Duration::from_secs(5);
