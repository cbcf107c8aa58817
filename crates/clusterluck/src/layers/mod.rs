//! The features of a node. Each implements [`Layer`], and nothing else in the node names them individually.

mod discovery;
mod disk;
#[cfg(feature = "durable")]
mod durable;
mod groups;
mod keyed;
#[cfg(feature = "locks")]
mod locks;
#[cfg(any(feature = "durable", feature = "locks", feature = "table"))]
mod retry;
#[cfg(feature = "table")]
mod tables;

use std::path::PathBuf;
use std::sync::Arc;

use control::server::Layer;
use genserver::System;
use gossip::{Gossip, liveness::Pace};
use netkernel::{Kernel, host::watch};
use tokio_util::task::TaskTracker;

#[cfg(feature = "durable")]
pub use self::durable::OpenDurable;
#[cfg(feature = "locks")]
pub use self::locks::{LocksError, OpenLocks};
use crate::dns::Lookup;
use crate::relay::Relay;
use crate::seeds::Progress;

/// The parts of a node that layers are built on.
#[derive(Clone)]
pub(crate) struct Base {
    pub(crate) kernel: Kernel,
    /// The network of the layers.
    pub(crate) relay: Arc<Relay>,
    pub(crate) gossip: Gossip,
    pub(crate) servers: System,
    pub(crate) groups: ::groups::Groups,
    pub(crate) tasks: TaskTracker,
    pub(crate) search: watch::Receiver<Progress>,
    pub(crate) lookup: Lookup,
    pub(crate) data_dir: Option<PathBuf>,
    #[cfg_attr(not(feature = "locks"), expect(dead_code, reason = "only the locks follow it"))]
    pub(crate) pace: Pace,
}

/// Declares [`Layers`], with a field for each layer.
macro_rules! layers {
    ($($(#[$feature:meta])? $name:ident: $layer:ty,)+) => {
        /// The layers of one node.
        pub(crate) struct Layers {
            $($(#[$feature])? pub(crate) $name: Arc<$layer>,)+
        }

        impl Layers {
            pub(crate) fn new(base: &Base) -> Self {
                Self { $($(#[$feature])? $name: Arc::new(<$layer>::new(base)),)+ }
            }

            /// All of them, in the order in which they report and stop.
            pub(crate) fn all(&self) -> Vec<Arc<dyn Layer>> {
                vec![$($(#[$feature])? Arc::<$layer>::clone(&self.$name),)+]
            }
        }
    };
}

layers! {
    keyed: keyed::KeyedLayer,
    #[cfg(feature = "durable")] durable: durable::DurableLayer,
    #[cfg(feature = "table")] tables: tables::TableLayer,
    groups: groups::GroupLayer,
    // After the tables: it compares its tokens with their fences.
    #[cfg(feature = "locks")] locks: locks::LockLayer,
    discovery: discovery::Discovery,
    disk: disk::Disk,
}
