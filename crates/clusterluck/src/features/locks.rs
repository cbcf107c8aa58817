//! Locks and semaphores.

use std::sync::Arc;

use layers::OpenLocks;
use lock::Voters;

use crate::cluster::Cluster;

impl Cluster {
    /// Opens locks and semaphores on which three or five members vote. Every node must name the same voters, even if it
    /// does not vote. Keep the returned session, and clone it.
    ///
    /// ```
    /// # use clusterluck::{Cluster, netkernel::Cookie};
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let cluster = Cluster::builder("ash").cookie(Cookie::generate()?).in_memory().start().await?;
    /// # let voters = ["ash"];
    /// let locks = cluster.locks(voters).await?; // such as ["ash", "birch", "cedar"]
    /// let lock = locks.write("billing").await?; // waits for at most 30 s
    /// println!("token {}", lock.token()); // the resource must check it
    /// lock.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// A voter needs a [data directory](crate::Builder::data_dir), or [`in_memory`](crate::Builder::in_memory).
    /// See [`lock`](crate::lock) for the guarantees.
    ///
    /// # Errors
    ///
    /// [`LocksError`](crate::LocksError), when awaited. This node's voter keeps running, so that the others can reach it. Retry the call.
    pub fn locks<I: AsRef<str>>(&self, voters: impl IntoIterator<Item = I>) -> OpenLocks {
        OpenLocks::new(Arc::clone(&self.layers().locks), Voters::new(voters))
    }
}
