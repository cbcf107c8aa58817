//! Cluster membership: a causal member map replicated by gossip, and the hash ring derived from it.
//!
//! With the feature `mesh`, a `Node` finds the others through its seeds, and shares its tags with them:
//!
//! ```
//! use std::time::Duration;
//!
//! use gossip::{Cookie, Node};
//!
//! #[tokio::main]
//! async fn main() -> Result<(), Box<dyn std::error::Error>> {
//!     let cookie = Cookie::generate()?;
//!     let a = Node::builder("a").cookie(cookie.clone()).start().await?;
//!     a.set_tag("grpc", "10.0.0.3:50051").await?;
//!
//!     let b = Node::builder("b").cookie(cookie).seeds([a.address()]).start().await?;
//!     b.joined(Duration::from_secs(10)).await?;
//!     let view = b.view();
//!     for member in view.members().iter().filter(|member| member.is_up()) {
//!         println!("{} has the tags {:?}", member.id, member.tags);
//!     }
//!     let owner = view.ring().owner(b"user:42").ok_or("the ring is empty")?;
//!     println!("user:42 belongs to {} at {}", owner.id, owner.address);
//!
//!     b.shutdown(Duration::from_secs(10)).await;
//!     a.shutdown(Duration::from_secs(10)).await;
//!     Ok(())
//! }
//! ```
//!
//! # On your own network
//!
//! [`Gossip`] runs on any [`netcore::Net`], with the same seeds, rejoining, tags and events. Here the network is a kernel:
//!
//! ```
//! use std::sync::Arc;
//!
//! use gossip::{Config, Gossip, MemoryStore};
//!
//! async fn start(net: netkernel::Kernel) -> Result<Gossip, Box<dyn std::error::Error>> {
//!     let config = Config::builder().ring("api".parse()?).seeds(["api.internal:7022"]).dns().build()?;
//!     let gossip = Gossip::start(Arc::new(net.clone()), config, Arc::new(MemoryStore::new())).await?;
//!     net.serve(gossip.dispatch());
//!     Ok(gossip)
//! }
//! ```
//!
//! # Keeping clusters separate
//!
//! A ring is identified only by its name and cookie. Nodes that share both merge into one ring as soon as any two of them meet,
//! regardless of their histories. **Give separate clusters different names or cookies.** The
//! [layout seed](Builder::layout_seed) must match within a ring, because it determines key placement. Every frame carries its
//! fingerprint, and nodes with different seeds reject each other.
//!
//! # Guarantees
//!
//! Membership is *eventually consistent*:
//!
//! - Every acknowledged change eventually reaches all members. It is on disk before it is published.
//! - Two concurrent changes are both kept.
//! - A removed member returns only if it is inserted again, or joins.
//!
//! [`Gossip::propagated`] waits until a change has propagated, and [`Event::Converged`] reports that all members agree.
//!
//! Gossip does not use consensus. Both sides of a partition accept changes, and merge them when it heals. If both sides changed
//! the same member, every node chooses the same version. [`Event::Conflict`] reports the others until a later write replaces
//! them:
//!
//! ```text
//!      a ──────┬── insert x, weight 80 ───────────┬──────────────▶  x is a member, weight 80
//!              │ (neither has heard of the other) │  they merge
//!      b ──────┴── insert y ──────────────────────┴──────────────▶  and so is y: two nodes, no conflict
//!
//!      a ──────┬── update x, weight 40 ───────────┬──────────────▶  x is removed: a removal beats what did not
//!              │ (neither has heard of the other) │  they merge     know of it, though it be later by the clock
//!      b ──────┴── remove x ──────────────────────┴──────────────▶  …until someone inserts x again
//!
//!      a ─── remove x ── insert x again ──────────┬──────────────▶  x is a member: the insert knew of a removal
//!                (incarnation 8, above the one    │  they merge     and is above every removal of that run
//!                 that was removed)               │
//!      b ─── remove x (incarnation 7) ────────────┴──────────────▶  and so does b see it: both say the same
//! ```
//!
//! The roster does not record which members are alive. See [`liveness`] for that. A crashed node stays a member, so that a
//! restart moves no keys, unless a [removal policy](liveness::RemovalPolicy) removes it.
//!
//! # How it works
//!
//! - The **roster** holds the dotted versions of each node's record. Any member may write one. Concurrent versions are
//!   siblings, and a later write replaces those it saw. A removal is a version like any other.
//! - Each node writes its **own record**, with its address, incarnation and draining flag. An inserted node is
//!   [joining](Status::Joining), and owns no keys, until its own record arrives.
//! - A change is sent immediately as a **rumour**. Once a second, **anti-entropy** compares hashes with another member and
//!   repairs missed rumours. [`message`] describes the protocol.
//! - The **ring** is derived from the roster and published as an immutable [`View`]: readers never wait.
//!
//! # Module map
//!
//! - [`Gossip`] is the handle for operations, views and events. [`Config`] has the settings, and [`Store`] persists the state.
//! - [`MemberEvents`]: the members and their changes, for service discovery.
//! - [`liveness`]: failure detection and removal policies.
//! - [`Report`]: statistics for operators.
//! - [`message`]: the wire format.
//! - [`proto`]: the pure core, a state machine without clock, disk, network or randomness.
#![cfg_attr(feature = "sim", doc = "- [`sim`]: the simulator and its oracle.")]
#![cfg_attr(not(feature = "sim"), doc = "- `sim`, with that feature: the simulator and its oracle.")]
//! - `discovery`: seeds, DNS names and rejoining. `node`: gossip on the mesh.
//! - `driver`, `publisher`, `inbox`, `clock`: one task runs the core over a [`netcore::Net`].
//!
//! # Features
//!
//! - `mesh`: `Node` and its builder, on the encrypted TCP mesh of `netkernel`.
//! - `sim`: the simulator, for custom scenarios and for `cargo xtask sim`.
//! - `test-util`: the module `testing`, with conformance suites for a [`Store`] and a [failure detector](liveness::FailureDetector).

#![cfg_attr(docsrs, feature(doc_cfg))]

mod clock;
mod config;
#[doc(hidden)]
pub mod discovery;
mod driver;
mod error;
mod event;
mod handle;
mod inbox;
mod member_events;
pub mod message;
#[cfg(feature = "mesh")]
mod node;
pub mod proto;
mod publisher;
mod readers;
mod report;
mod ring_name;
// The simulator never runs in a node, so it is outside `src/`. It is not a separate package, because a crate cannot re-export
// one that depends on it.
#[cfg(feature = "sim")]
#[path = "../sim/mod.rs"]
pub mod sim;
mod store;
#[cfg(feature = "test-util")]
pub mod testing;
mod view;

pub use config::{Builder, Config, ConfigError};
pub use error::{
    AnnounceError, InsertError, JoinError, LeaveError, MeetError, NotJoined, PropagationError, RemoveError,
    StartError, Unavailable, UpdateError,
};
pub use event::{Cause, Event};
pub use handle::{Gossip, ShutdownError, server_name};
pub use member_events::{MemberEvent, MemberEvents};
pub use message::{FrameError, InviteRefusal};
#[cfg(feature = "mesh")]
pub use netkernel::{self, Address, Cookie, NodeId, Stopped};
#[cfg(feature = "mesh")]
pub use node::{Node, NodeBuilder, NodeError};
pub use proto::liveness;
pub use proto::{Affiliation, Insertion, Operation, Overdue, Reach, Standing, Stats};
pub use readers::{Events, MissedEvents, Views};
pub use report::Report;
pub use ring_name::{RingName, RingNameError};
pub use store::{FileStore, MemoryStore, Store, StoreError};
pub use view::{Member, Preference, RingMember, Status, View};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
