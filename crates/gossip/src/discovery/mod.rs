//! Finds the other nodes by their seed addresses, and rejoins the ring after a removal.
//!
//! The crate `clusterluck` runs this for each node, and its builder has the settings. It is not a stable interface.

#![expect(missing_debug_implementations, reason = "no user holds these types")]

pub mod dns;
mod rejoin;
mod seeds;

pub use self::rejoin::rejoin_after_removal;
pub use self::seeds::{Progress, Search, Wanted, place_of};
