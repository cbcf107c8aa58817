//! What a test may know of a node.

use std::time::Instant;

use crate::error::Error;
use crate::store::Store;
pub use values::stored::forms::{replace as replace_value, write as write_value};

/// The work that is left on this node.
pub trait TestingStore {
    /// Counts the rows that wait for their deletion, on the shards that this node leads. It reads them all.
    fn garbage_rows(&self) -> impl Future<Output = Result<u64, Error>> + Send;

    /// When the next reminder, message or expiry is due on this node. It passes over the reminders for whose kind and
    /// name `may_be_late` is true.
    fn next_due(
        &self,
        may_be_late: fn(&str, &str) -> bool,
    ) -> impl Future<Output = Result<Option<Instant>, Error>> + Send;

    /// Whether a commit, a message, a transaction or a batch of events is under way on this node.
    #[must_use]
    fn is_busy(&self) -> bool;

    /// How much [work](super::hosting::HostingCaller::begin_work) has not ended.
    #[must_use]
    fn work_count(&self) -> usize;
}

impl TestingStore for Store {
    async fn garbage_rows(&self) -> Result<u64, Error> {
        self.leaders().garbage_rows().await.map_err(|_| Error::unavailable("this node cannot read its files"))
    }

    async fn next_due(&self, may_be_late: fn(&str, &str) -> bool) -> Result<Option<Instant>, Error> {
        match self.leaders().next_due(may_be_late).await {
            Ok(due) => Ok(due.map(tokio::time::Instant::into_std)),
            Err(_) => Err(Error::unavailable("this node cannot read its files")),
        }
    }

    fn is_busy(&self) -> bool {
        self.leaders().is_busy()
    }

    fn work_count(&self) -> usize {
        self.node().client.work.count()
    }
}
