//! Cluster-wide groups of gen_servers, modelled on Erlang's [`pg`]: join a group, list its members, or broadcast to them.
//!
//! ```
//! # use genserver::*;
//! # use serde::{Deserialize, Serialize};
//! use groups::Groups;
//!
//! #[derive(Serialize, Deserialize)]
//! struct Say(String);
//! impl Wire for Say {
//!     const TAG: &'static str = "say";
//! }
//!
//! struct Guest;
//! impl GenServer for Guest {
//!     fn routes(routes: &mut Routes<Self>) {
//!         routes.cast::<Say>();
//!     }
//! }
//! impl HandleCast<Say> for Guest {
//!     async fn cast(&mut self, Say(text): Say, _cx: &mut Cx<Self>) -> Outcome {
//!         println!("{text}");
//!         Outcome::Continue
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let system = System::local(); // or System::new(kernel, config), for groups over many nodes
//! let groups = Groups::new(system.clone());
//! let guest = system.spawn_unnamed(Guest).await?;
//! groups.join("room:7", &guest)?; // until it exits
//!
//! assert_eq!(groups.members::<Guest>("room:7"), [guest.addr()]);
//! assert_eq!(groups.abcast("room:7", &Say("hello".into())).await?.members, 1);
//! # Ok(())
//! # }
//! ```
//!
//! On a kernel, route messages for [`server_name`] to [`Groups::dispatch`]. The umbrella crate `clusterluck` does this, and
//! exposes the result as `Cluster::groups`.
//!
//! Groups are eventually consistent and in memory, and provide no mutual exclusion. The guide's page *Guarantees* has the behaviour
//! under each fault. A broadcast reaches each member at most once. A node without this layer receives no updates.
//!
//! # Limits
//!
//! | | |
//! |---|---|
//! | a group name | 1 to 255 bytes, with no control characters and no leading `$` |
//! | members on one node | a list of 3 MiB: about 140,000 with ten-byte group names |
//! | a message | the network's limit, 4 MiB by default |
//!
//! # Module map
//!
//! - [`Groups`]: join, leave, [`members`](Groups::members), [`list`](Groups::list), [`abcast`](Groups::abcast) and its
//!   [`Delivery`]
//! - [`Watch`]: joins and leaves, as [`Change`]s
//! - [`Subscription`]: a group's messages, for a task instead of a server
//! - [`ClientGroups`]: the same operations for a client, which a node's `gateway` executes
//! - `proto`: the pure core. `driver` sends its updates, and `inbox` receives those of other nodes
//!
//! [`pg`]: https://www.erlang.org/doc/apps/kernel/pg.html

mod client;
mod driver;
mod gateway;
mod groups;
mod inbox;
mod proto;
mod shared;
mod subscription;
mod watch;
mod wire;

pub use client::{ClientError, ClientGroups, ClientSubscription, Gateways};
pub use groups::{Delivery, GroupInfo, Groups, JoinError};
pub use subscription::{Missed, Subscription};
pub use watch::{Change, Watch};
pub use wire::server_name;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
