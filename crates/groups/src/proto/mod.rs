//! The pure core: group membership as a state machine without clock or network.
//!
//! Each node writes one list, which says which of its servers are in which groups. It counts the changes to that list, and
//! publishes them to all connected nodes.
//!
//! ```text
//!  this node                                            another node
//!  join, leave, a server's end: count = 7
//!      ── News { count: 7, changes since 6 } ────────▶  has 6: applies them, has 7
//!      ◀──────────────────────────── has 7 ───────────
//!      ── News { count: 8, changes since 7 } ───╳       lost
//!      ── News { count: 9, changes since 8 } ────────▶  has 7: ignores them
//!      ◀──────────────────────────── has 7 ───────────
//!      ── News { count: 9, changes since 7 } ────────▶  applies them, has 9
//! ```
//!
//! 1. At most one update is in flight to a node. Later changes go in the next update.
//! 2. A new session starts with a snapshot of the whole list.
//! 3. A node keeps another's list while it has a session with the incarnation that sent it.
//!
//! The members of a down node therefore disappear, and a partition splits a group until it heals. An idle group sends nothing.

mod machine;
mod members;
#[cfg(test)]
mod simulation;

pub(crate) use machine::{Delivery, Event, Machine, Publication};
#[cfg(test)]
pub(crate) use members::{Change, Member, Scope};
pub(crate) use members::{Instance, ListFull, News};
