//! A seeded simulation of six nodes, their disks and their clients: virtual time, clocks that disagree, links that break, disks
//! that fail, and an oracle that knows every write.
//!
//! One seed derives everything, so a failure is its seed.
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

/// What happens to the nodes while clients read and write. In the end all is quiet, and all replicas have to be equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Story {
    /// The replicas stay. Links break, messages are lost, disks are full, and nodes are killed and restarted.
    Crashes,
    /// The same, and nodes lose their disks, get back an earlier state of them, find a byte changed, or start with a wrong
    /// clock. A node without its disk may take itself for the only replica at first. Only one node is in such trouble at a time:
    /// a quorum of the replicas keeps its disks.
    Disks,
    /// Other nodes become replicas, and each node hears of it in its own time. All nodes run and reach each other.
    Moves,
    /// Other nodes become replicas while links break and nodes are killed. With an odd seed no request may miss a write. With an even one,
    /// nodes also return to replica sets that they have just left, and some sets have a single node.
    Storms,
    /// Other nodes become replicas, and one node dies and never comes back. It stays a replica, or becomes one.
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

/// Takes what happens in a run, with the virtual time in microseconds.
pub type Trace = fn(u64, &str);

impl Scenario {
    /// The run of a story that this seed makes.
    #[must_use]
    pub fn new(story: Story, seed: u64) -> Self {
        Self { story, seed, without: None, trace: None, is_resizing: false }
    }

    /// Lets no node keep a rule of the protocol.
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
    /// The first [`Violation`] of what a table promises.
    pub fn run(self) -> Result<Report, Violation> {
        world::World::new(self).run()
    }
}
