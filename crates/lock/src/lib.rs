//! Distributed locks and semaphores. Named voters agree on the holders by Raft, and each grant has a fencing token.
//!
//! ```
//! # use std::{sync::Arc, time::Duration};
//! # use lock::*;
//! # use netkernel::{Cookie, Kernel, NodeId, Noise};
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let config = netkernel::Config::builder(NodeId::new("ash")?, Noise::new(&Cookie::generate()?));
//! # let kernel = Kernel::bind(config.listen("127.0.0.1:0".parse()?).build()?).await?;
//! # let service = Service::new(Arc::new(kernel.clone()), None);
//! # kernel.serve(service.dispatch());
//! # let lease = Duration::from_secs(10);
//! # let locks = service.open(&Voters::new(["ash"])?, lease, lease).await?;
//! let lock = locks.write("billing").within(Duration::from_secs(30)).await?; // waits in the queue
//! println!("token {}", lock.token()); // send it with each write
//! lock.release().await?;
//!
//! let of = 4.try_into()?;
//! let slot = locks.slot("reports", of).await?; // one of four; dropping it releases it
//! assert!(slot.is_held());
//! # Ok(())
//! # }
//! ```
//!
//! The umbrella crate `clusterluck` opens them as `cluster.locks(["ash", "birch", "cedar"])`.
//!
//! A lock has one writer or any number of readers, provided that clock rates differ by less than 1 %. Fencing tokens increase while a
//! quorum of voters keep their disks. **A holder may run past its lease.** Only a resource that checks the token is protected. The
//! guide's page *Guarantees* has the behaviour under each fault.
//!
//! # Limits
//!
//! | | |
//! |---|---|
//! | a name | 1 to 255 bytes, not beginning with `$` |
//! | capacity | over 30,000 held or awaited locks, with names of ten bytes. A free lock costs nothing |
//! | a lease | 1 s to 1 h |
//! | a round trip between voters | under 750 ms |
//!
//! # Module map
//!
//! - [`Service`]: this layer on a node. `raft` is its voter, a [`consensus::Replica`] on the mesh.
//! - [`Locks`]: a process's session. [`Acquire`]: a request for a lock. [`Lock`]: a held lock.
//! - [`Status`]: voters, holders and waiters.
//! - [`design`]: the rationale. [`proto`]: the pure core, which decides grants and leases.
#![cfg_attr(feature = "sim", doc = "- [`sim`]: the simulator of the core, and its oracle.")]
#![cfg_attr(
    not(feature = "sim"),
    doc = "- `sim`, with that feature: the simulator of the core, and its oracle."
)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod admin;
mod clock;
mod error;
mod events;
mod lock;
mod locks;
pub mod proto;
mod raft;
mod route;
mod service;
mod session;
#[cfg(feature = "sim")]
pub mod sim;
mod status;
mod voters;
mod wire;

pub use error::{
    LockError, OpenError, RecoverError, ReleaseError, ReplaceError, SetVotersError, Unavailable,
};
pub use events::{Event, Events, MissedEvents};
pub use lock::{Acquire, Lock};
pub use locks::Locks;
pub use proto::Kind;
pub use raft::Figures;
pub use service::Service;
pub use status::{HolderStatus, NameStatus, Status, VoterStatus, WaiterStatus};
pub use voters::{Voters, VotersError};
pub use wire::server_name;

#[doc = include_str!("../docs/design.md")]
pub mod design {}
