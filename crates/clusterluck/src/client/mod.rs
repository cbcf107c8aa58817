//! A client of a cluster. It sends and receives messages, and places keys like a member, but does not join the ring.
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
//! use clusterluck::{Client, Cluster, netkernel::Cookie};
//!
//! let cookie = Cookie::generate()?;
//! let node = Cluster::builder("node").cookie(cookie.clone()).start().await?;
//!
//! let client = Client::builder().cookie(cookie).seed(node.address().to_string()).connect().await?;
//! assert_eq!(client.ring().owner(b"user:42").expect("the ring has a node").id, node.id());
//! assert_eq!(node.view().members().len(), 1, "the client is no member");
//! # Ok::<(), Box<dyn std::error::Error>>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! It follows one member's view of the ring, and fails over to another member. It keeps sessions only with the nodes
//! that it talks to. In a partition, it sees the side of the member that it follows.

mod builder;
mod follower;
mod handle;
mod view;

pub use builder::{Builder, ConnectError};
pub use follower::FollowError;
pub use handle::{Client, WeakClient};
