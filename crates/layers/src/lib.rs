//! The features of a clusterluck node on its ring: where their data belongs, and their findings, metrics and commands.
//!
//! The features' own crates know neither gossip nor the control protocol. Here each becomes a [`Layer`], in one module with its name.
//! The crate `clusterluck` wires them into a node, and is the stable interface.
//!
//! The Cargo features `durable`, `locks` and `table` add those layers. `workflow` adds the commands and findings of workflows to
//! the durable layer. `json` lets operators call keyed servers.

#![expect(missing_debug_implementations, reason = "no user holds these types")]

mod discovery;
mod disk;
#[cfg(feature = "durable")]
mod durable;
mod groups;
mod keyed;
#[cfg(feature = "locks")]
mod locks;
pub mod names;
mod panics;
#[cfg(any(feature = "durable", feature = "locks", feature = "table"))]
mod retry;
#[cfg(feature = "table")]
mod tables;

use std::path::PathBuf;
use std::sync::Arc;

use control::server::Layer;
use genserver::System;
use gossip::discovery::{Progress, dns::Lookup};
use gossip::{Gossip, liveness::Pace};
use netkernel::{Kernel, Net, host::watch};
use tokio_util::task::TaskTracker;

#[cfg(feature = "durable")]
pub use self::durable::DurableLayer;
pub use self::keyed::KeyedLayer;
#[cfg(feature = "locks")]
pub use self::locks::{LockLayer, LocksError, OpenLocks};
#[cfg(feature = "table")]
pub use self::tables::TableLayer;

/// The parts of a node that layers are built on.
#[derive(Clone)]
pub struct Base {
    /// The node's end of the mesh.
    pub kernel: Kernel,
    /// The mesh with a detour for each broken link.
    pub net: Arc<dyn Net>,
    /// The membership.
    pub gossip: Gossip,
    /// The node's gen_servers.
    pub servers: System,
    /// Their groups.
    pub groups: ::groups::Groups,
    /// The tasks that a shutdown waits for.
    pub tasks: TaskTracker,
    /// The progress of discovery.
    pub search: watch::Receiver<Progress>,
    /// The resolver for host names.
    pub lookup: Lookup,
    /// The data directory, if there is one.
    pub data_dir: Option<PathBuf>,
    /// Whether tables and a voter may do without one.
    pub allows_memory: bool,
    /// The size of the cluster, if the node's settings state it.
    pub expected_members: Option<usize>,
    /// The pace of failure detection, which the locks follow.
    pub pace: Pace,
    /// Whether the durable store must keep its version.
    pub holds_store_version: bool,
}

impl Base {
    /// Runs a task that a shutdown waits for. Its panic is the node's failure.
    #[expect(clippy::disallowed_methods, reason = "the task is made vital here")]
    fn spawn(
        &self,
        part: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> tokio::task::JoinHandle<()> {
        self.tasks.spawn(self.kernel.panics().vital(part, Box::pin(task)))
    }
}

/// Declares [`Layers`], with a field for each layer.
macro_rules! layers {
    ($($(#[$feature:meta])? $visibility:vis $name:ident: $layer:ty,)+) => {
        /// The layers of one node.
        pub struct Layers {
            $($(#[$feature])? #[doc = concat!("The layer `", stringify!($name), "`.")] $visibility $name: Arc<$layer>,)+
        }

        impl Layers {
            /// None of them works before its first use.
            pub fn new(base: &Base) -> Self {
                Self { $($(#[$feature])? $name: Arc::new(<$layer>::new(base)),)+ }
            }

            /// All of them, in the order in which they report and stop.
            pub fn all(&self) -> Vec<Arc<dyn Layer>> {
                vec![$($(#[$feature])? Arc::<$layer>::clone(&self.$name),)+]
            }
        }
    };
}

layers! {
    // First: what the others report of a node that was still alone must not pass for its state after it has met a seed.
    discovery: discovery::Discovery,
    pub keyed: KeyedLayer,
    #[cfg(feature = "durable")] pub durable: DurableLayer,
    #[cfg(feature = "table")] pub tables: TableLayer,
    groups: groups::GroupLayer,
    // After the tables: it compares its tokens with their fences.
    #[cfg(feature = "locks")] pub locks: LockLayer,
    disk: disk::Disk,
    panics: panics::PanicReport,
}
