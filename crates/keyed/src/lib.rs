//! One gen_server for each key: started by its first message, and moved with its state when the key gets another owner.
//!
//! ```
//! # use std::{collections::BTreeSet, sync::Arc};
//! # use genserver::*;
//! # use keyed::*;
//! # use netkernel::{Cookie, Dispatch, Kernel, Net, NodeId, Noise};
//! # use serde::{Deserialize, Serialize};
//! # struct Alone(NodeId);
//! # impl Placement for Alone {
//! #     fn id(&self) -> PlacementId { PlacementId([1; 32]) }
//! #     fn owner(&self, _: &str) -> Option<&NodeId> { Some(&self.0) }
//! #     fn includes(&self, node: &NodeId) -> bool { *node == self.0 }
//! # }
//! #[derive(Serialize, Deserialize)]
//! struct Put(String);
//! impl Request for Put {
//!     type Reply = usize;
//! }
//! impl Wire for Put {
//!     const TAG: &'static str = "put";
//! }
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Cart {
//!     items: Vec<String>,
//! }
//! impl Wire for Cart {
//!     const TAG: &'static str = "cart"; // the state moves between nodes, so it has a tag and a version
//! }
//! impl GenServer for Cart {
//!     fn routes(routes: &mut Routes<Self>) {
//!         routes.call::<Put>();
//!     }
//! }
//! impl HandleCall<Put> for Cart {
//!     async fn call(&mut self, Put(item): Put, reply: ReplyTo<usize>, _cx: &mut Cx<Self>) -> Outcome {
//!         self.items.push(item);
//!         reply.send(self.items.len())
//!     }
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let config = netkernel::Config::builder(NodeId::new("ash")?, Noise::new(&Cookie::generate()?));
//! # let kernel = Kernel::bind(config.listen("127.0.0.1:0".parse()?).build()?).await?;
//! # let system = System::new(Arc::new(kernel.clone()), Config::default());
//! # let ash = kernel.local().id;
//! # let members = Members { placement: Arc::new(Alone(ash.clone())), present: BTreeSet::from([ash]) };
//! let servers = Servers::new(system, 1);
//! servers.place(members); // the live members, and the owner of each key
//! # kernel.serve(Arc::new(servers.clone()) as Arc<dyn Dispatch>);
//! let carts = servers.spawn("carts", |_key: &str| Cart::default())?;
//! assert_eq!(carts.key("user:42").call(Put("apple".into())).await?, 1);
//! assert_eq!(carts.key("user:42").call(Put("pear".into())).await?, 2);
//! # Ok(())
//! # }
//! ```
//!
//! The umbrella crate `clusterluck` does this from its hash ring, as `Cluster::spawn_keyed`.
//!
//! Each key has one server while the members agree on which nodes are up. A message is handled at most once. State is in memory:
//! **a crash loses it, and both sides of a partition run the key.** The guide's page *Guarantees* has the behaviour under each
//! fault.
//!
//! # Behaviour
//!
//! | | |
//! |---|---|
//! | a move | the new server starts with the next message, from the state that the old one had after its last accepted message |
//! | a node that stops | [hands off](Servers::hand_over) all keys first, and no call fails |
//! | two servers of one key | are [merged](Kind::merge), and an [event](Event::Merged) reports it |
//! | a retry | happens only if the message was certainly not executed, and within the original deadline |
//! | order | as sent, for a caller that awaits each message, also across a move |
//! | an idle key | keeps its state. Its server ends, with its timers and tasks |
//! | a server that [stops](genserver::Outcome::Stop) | deletes its key's state: the next message starts an empty one |
//!
//! # Limits
//!
//! | | |
//! |---|---|
//! | a key | 1 to 255 bytes, its kind's name 1 to 64 |
//! | keys of a node | 1,000,000; messages for further keys fail with `Overloaded` |
//! | messages that wait for a server to start or to arrive | 1,024 of a kind, and 16 MiB |
//! | states in transit to a node | 512, besides those with waiting callers; 16 MiB in all |
//! | a moving or deactivating server | has 30 s to drain its mailbox. Then it is killed, and its state is [lost](Event::Lost) |
//! | a state | has no limit of its own: a large one moves in parts |
//!
//! A node without any kind does not participate. Every member that may own keys must register the same kinds: a node that lacks
//! one still owns keys of it, and their callers get `NoProc`.
//!
//! # Module map
//!
//! - [`Servers`]: a node's keyed servers. [`Kind`]: the settings of one kind. [`Keyed`], [`KeyAddr`]: addresses.
//! - [`Placement`], [`Members`], [`Owners`]: the view of the membership that this crate needs.
//! - [`proto`]: the pure core, which decides which node serves a key. `keeper` drives it, `slots` has the servers, and `requests`
//!   is the transport between members.
#![cfg_attr(docsrs, feature(doc_cfg))]
#![cfg_attr(feature = "sim", doc = "- [`sim`]: the simulator of the core, and its oracle.")]
#![cfg_attr(
    not(feature = "sim"),
    doc = "- `sim`, with that feature: the simulator of the core, and its oracle."
)]

mod address;
mod events;
mod keeper;
mod key;
mod kind;
mod methods;
mod placement;
pub mod proto;
mod requests;
mod servers;
mod service;
mod shared;
#[cfg(feature = "sim")]
pub mod sim;
mod slots;
mod wire;

pub use address::{Callers, FindCallers, KeyAddr, KeyCall, KeyCast, Keyed, Owners};
pub use events::{Event, Events, MissedEvents};
pub use key::{Key, KeyError};
pub use kind::Kind;
pub use placement::{Members, Placement, PlacementId};
pub use proto::Counts;
pub use servers::{KindInfo, Servers, SpawnError};
pub use wire::{is_between_keepers, server_name};
