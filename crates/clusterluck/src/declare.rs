//! The features that a node sets up before it serves, so that it never runs without them.

use control::server::BoxFuture;
use genserver::{GenServer, Wire};
use keyed::Kind;

use crate::builder::Builder;
use crate::cluster::Cluster;
use crate::start_error::StartError;

/// Sets up one feature on a node that does not serve yet.
pub(crate) type Declaration = Box<dyn FnOnce(Cluster) -> BoxFuture<'static, Result<(), StartError>> + Send>;

impl Builder {
    /// Declares a kind of keyed servers, as [`Cluster::spawn_keyed`] does on a running node. [`Cluster::keyed`] then calls them.
    ///
    /// The node serves no key until it has met another node, or has found that none is running.
    pub fn keyed<S: GenServer + Wire>(self, kind: &str, how: impl Into<Kind<S>>) -> Self {
        let (kind, how) = (kind.to_owned(), how.into());
        self.declare(|cluster| async move {
            cluster.layers().keyed.wait_for_members();
            Ok(cluster.spawn_keyed(&kind, how).map(drop)?)
        })
    }

    /// Declares the registry of cluster-wide names, as [`Cluster::spawn_names`] does on a running node. [`Cluster::names`] then
    /// returns it.
    pub fn names(self) -> Self {
        self.declare(|cluster| async move {
            cluster.layers().keyed.wait_for_members();
            Ok(cluster.spawn_names().map(drop)?)
        })
    }

    /// Declares a table with three replicas. The node does not start unless it can open the table, which needs a
    /// [data directory](Self::data_dir) or [`in_memory`](Self::in_memory).
    ///
    /// ```
    /// # use clusterluck::{Cluster, netkernel::Cookie};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let cluster = Cluster::builder("one").cookie(Cookie::generate()?).in_memory().table::<String>("people").start().await?;
    /// let people = cluster.table::<String>("people").open().await?; // a handle of the open table
    /// people.set("ada", "countess".into()).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "table")]
    pub fn table<T: Wire>(self, name: &str) -> Self {
        self.table_with::<T>(name, |open| open)
    }

    /// Declares a table with custom settings: `.table_with::<String>("people", |table| table.copies(5))`. A handle is opened
    /// with the same settings.
    #[cfg(feature = "table")]
    pub fn table_with<T: Wire>(
        self,
        name: &str,
        settings: impl FnOnce(table::Open<T>) -> table::Open<T> + Send + 'static,
    ) -> Self {
        let name = name.to_owned();
        self.declare(|cluster| async move {
            let opened = settings(cluster.table(&name)).open().await;
            opened.map(drop).map_err(|source| StartError::Table { name, source })
        })
    }

    /// Keeps the durable store at the version of the previous release, so that all nodes can still be rolled back. One such node is
    /// enough. By default the version rises once all nodes are upgraded, which cannot be undone.
    ///
    /// A folder of an earlier version cannot be held. It fails the start, and is left unchanged.
    #[cfg(feature = "durable")]
    pub fn hold_store_version(mut self, holds: bool) -> Self {
        self.holds_store_version = holds;
        self
    }

    /// Backs the durable store up continuously, in place of any archive that an [app](crate::app::App::archive) names. Give every
    /// node the same one.
    #[cfg(feature = "durable")]
    pub fn archive(mut self, archive: durable::Archive) -> Self {
        self.archive = Some(archive);
        self
    }

    /// Declares kinds on a node that does not serve yet. It is for `clusterluck start`, which retries a store that does not open.
    #[cfg(feature = "durable")]
    #[doc(hidden)]
    pub fn declare_kinds(
        self,
        kinds: impl FnOnce(&durable::Service) -> Result<(), durable::SpawnError> + Send + 'static,
    ) -> Self {
        self.declare(|cluster| async move { Ok(kinds(cluster.durable_service())?) })
    }

    /// Declares the lock voters, the same on every node. If this node is one of them, it votes from its start on, and is not
    /// [ready](Cluster::health) while its voter cannot start or is behind. [`Cluster::locks`] opens a session for the program.
    ///
    /// The start does not wait for the other voters, because they may be started after this node. It fails on a voter
    /// without a [data directory](Self::data_dir) or [`in_memory`](Self::in_memory).
    #[cfg(feature = "locks")]
    pub fn locks<I: AsRef<str>>(self, voters: impl IntoIterator<Item = I>) -> Self {
        let voters: Vec<String> = voters.into_iter().map(|voter| voter.as_ref().to_owned()).collect();
        self.declare(|cluster| async move {
            cluster.run(cluster.locks(voters).keep()?);
            Ok(())
        })
    }

    /// Keeps the node from being ready until [`Cluster::set_starting`] ends that. It is for the command line and the Python package, which open
    /// data after their node has started.
    #[doc(hidden)]
    pub fn defer_readiness(self) -> Self {
        self.declare(|cluster| async move {
            cluster.set_starting(true);
            Ok(())
        })
    }

    #[cfg(all(feature = "durable", any(feature = "service", feature = "sim")))]
    pub(crate) fn founded_by(mut self, founder: &str) -> Self {
        self.founder = Some(founder.to_owned());
        self
    }

    pub(crate) fn declare<F>(mut self, set_up: impl FnOnce(Cluster) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<(), StartError>> + Send + 'static,
    {
        self.declarations.push(Box::new(|cluster| Box::pin(set_up(cluster))));
        self
    }
}
