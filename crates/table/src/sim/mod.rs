//! A seeded simulation of six nodes, their disks and their clients: virtual time, clocks that disagree, links that break, disks
//! that fail, and an oracle that knows every write.
//!
//! The seed determines the whole run, so it reproduces any failure.
//!
//! ```
//! use table::sim::{Scenario, Story};
//!
//! let report = Scenario::new(Story::Moves, 42).run().expect("nothing is lost, and nothing returns");
//! assert!(report.acknowledged > 0);
//! ```

mod clients;
mod faults;
mod fencing;
mod holders;
mod host;
mod network;
mod oracle;
mod rebalancing;
mod report;
#[cfg(test)]
mod tests;
mod world;

use crate::proto::Rule;

pub use oracle::Violation;
pub use report::Report;

/// The faults that occur while clients read and write. After they end, all replicas must converge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Story {
    /// The replica sets are fixed. Links break, messages are lost, disks are full, and nodes are killed and restarted.
    Crashes,
    /// The same, and disks are lost, restored to an earlier state or corrupted, or nodes start with a wrong clock. A node without
    /// its disk may at first consider itself the only replica. Only one node has such a fault at a time, so a quorum of the
    /// replicas keeps its disks.
    Disks,
    /// The replica sets change, and each node learns of that after its own delay. All nodes are up and connected.
    Moves,
    /// The replica sets change while links break and nodes are killed. With an odd seed no request may miss a write. With an even
    /// one, nodes also return to replica sets that they have just left, and some sets have a single node.
    Storms,
    /// The replica sets change, and one node dies permanently. It stays a replica, or becomes one.
    Deaths,
}

impl Story {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Crashes, Self::Disks, Self::Moves, Self::Storms, Self::Deaths];
}

/// One run of a story.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    story: Story,
    seed: u64,
    without: Option<Rule>,
    trace: Option<Trace>,
    is_resizing: bool,
}

/// Receives the events of a run, with the virtual time in microseconds.
pub type Trace = fn(u64, &str);

impl Scenario {
    /// The run of a story with this seed.
    #[must_use]
    pub fn new(story: Story, seed: u64) -> Self {
        Self { story, seed, without: None, trace: None, is_resizing: false }
    }

    /// Disables a rule of the protocol on all nodes.
    #[must_use]
    pub fn without(mut self, rule: Rule) -> Self {
        self.without = Some(rule);
        self
    }

    /// Begins with one to five replicas, and changes their number as [`Table::set_copies`](crate::Table::set_copies) does, in
    /// place of the story's ring changes. The oracle makes no exception for these changes.
    #[must_use]
    pub fn resizing(mut self) -> Self {
        self.is_resizing = true;
        self
    }

    /// Reports every input and action of each node to `trace`.
    #[must_use]
    pub fn traced(mut self, trace: Trace) -> Self {
        self.trace = Some(trace);
        self
    }

    /// Runs it.
    ///
    /// # Errors
    ///
    /// The first [`Violation`] of a table's guarantees.
    pub fn run(self) -> Result<Report, Violation> {
        world::World::new(self).run()
    }
}
