//! Finds the other nodes by their seed addresses, and rejoins the ring after a removal.
//!
//! [`Builder`](crate::Builder) has the settings. This module is public for the crate `clusterluck`, and is not a stable interface.

#![expect(missing_debug_implementations, reason = "no user holds these types")]

mod address;
pub mod dns;
mod rejoin;
mod seeds;

pub use self::address::is_at;
pub(crate) use self::seeds::Wanted;
pub use self::seeds::{Progress, Search, place_of};
