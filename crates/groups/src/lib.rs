//! Groups of gen_servers over all nodes of a cluster, after Erlang's [`pg`]: join, ask who is there, send to all.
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
//! groups.join("room:7", &guest)?; // until it ends
//!
//! assert_eq!(groups.members::<Guest>("room:7"), [guest.addr()]);
//! assert_eq!(groups.abcast("room:7", &Say("hello".into())).await?.members, 1);
//! # Ok(())
//! # }
//! ```
//!
//! With a kernel, give it [`Groups::dispatch`] for what comes to [`server_name`]. The umbrella crate `clusterluck` does that:
//! there it is `Cluster::groups`.
//!
//! # What is promised
//!
//! | | |
//! |---|---|
//! | who writes | each node its own members, and nobody else's. Nothing is stored |
//! | news | reach every node that has a session with the member's, within a round trip. Lost ones are noticed and sent again |
//! | a server's end | takes it out of its groups |
//! | a node's end, or that of the session with it | takes its members out, as seen from this node |
//! | a partition | leaves each side with its own members. After it, the lists are exchanged |
//! | two nodes | may know different members for a moment: a group is no quorum and elects nobody |
//! | a message to a group | reaches each member once at most. A member with a full mailbox misses it, and is counted |
//! | a node that has no groups, as one of an earlier release | is left alone |
//!
//! # Limits
//!
//! | | |
//! |---|---|
//! | a group's name | 1 to 255 bytes, without control characters and without `$` at its start |
//! | members on one node | a list of 3 MiB: 140,000, with names of ten bytes |
//! | a message | what the network takes, 4 MiB by default |
//!
//! # Parts
//!
//! - [`Groups`]: join, leave, [`members`](Groups::members), [`list`](Groups::list), [`abcast`](Groups::abcast) and its
//!   [`Delivery`]
//! - [`Watch`]: who joins and leaves, as [`Change`]s
//! - `proto`: the pure core, `driver` sends its news, `inbox` takes in those of others
//!
//! [`pg`]: https://www.erlang.org/doc/apps/kernel/pg.html

mod driver;
mod groups;
mod inbox;
mod proto;
mod shared;
mod watch;
mod wire;

pub use groups::{Delivery, GroupInfo, Groups, JoinError};
pub use watch::{Change, Watch};
pub use wire::server_name;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
