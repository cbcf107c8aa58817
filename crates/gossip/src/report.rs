//! A node's statistics.

use crate::proto::{Overdue, Stats};

/// A node's statistics since startup, and its overdue tombstones. While the node is in a ring, they are at most `sync_every`
/// old.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// Counters of rare events.
    pub stats: Stats,
    /// Tombstones that could be collected, and the members that block them.
    pub overdue: Overdue,
}
