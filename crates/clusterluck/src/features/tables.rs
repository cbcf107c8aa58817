//! Replicated tables.

use std::sync::Arc;

use genserver::Wire;
use table::{Open, OpenError};

use crate::cluster::Cluster;

impl Cluster {
    /// A table: values of one type, replicated on the disks of several members. Every member that may have replicas opens it, in the
    /// same way, right after it has started. [`Builder::table`](crate::Builder::table) does that before the node serves anything.
    ///
    /// ```
    /// # use clusterluck::{Cluster, netkernel::Cookie};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = Cluster::builder("one").cookie(Cookie::generate()?).in_memory().start().await?;
    /// let people = cluster.table::<String>("people").copies(3).open().await?;
    /// people.set("ada", "countess".into()).await?;
    /// assert_eq!(people.get("ada").await?.as_deref(), Some("countess"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// It needs a [data directory](crate::Builder::data_dir), or [`in_memory`](crate::Builder::in_memory). See [`table`](crate::table)
    /// for the guarantees.
    pub fn table<T: Wire>(&self, name: &str) -> Open<T> {
        self.layers().tables.tables().table(name)
    }

    /// Opens a table for `clusterluck start`. Unless the arguments are invalid, a failure is retried in the background.
    #[doc(hidden)]
    pub async fn open_table_or_retry<T: Wire>(&self, name: &str, copies: usize) -> Result<(), OpenError> {
        if let Some(retry) = Arc::clone(&self.layers().tables).open_or_retry::<T>(name, copies).await? {
            self.run(retry);
        }
        Ok(())
    }
}
