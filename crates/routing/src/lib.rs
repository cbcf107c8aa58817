//! How a message reaches its layer on a clusterluck node. The crate `clusterluck` wires these parts, and is the stable interface.
//!
//! - [`Router`] authorises the sender of each incoming message, and passes it to its layer. [`Newcomers`] holds the calls of nodes
//!   that gossip has not introduced yet.
//! - [`relay`] carries calls through a third member while the link to their node is cut.
//! - [`DownMembers`] fails calls early if their node is down.
//!
//! The page `clusterluck::design` gives the rationale, under "Nodes"
//! and "A broken link".

#![expect(missing_debug_implementations, reason = "no user holds these types")]

mod down_members;
mod newcomers;
pub mod relay;
mod router;

pub use down_members::{DownMembers, fail_unreachable};
pub use newcomers::Newcomers;
pub use router::Router;
