//! A seeded simulation of six nodes and their callers: virtual time, broken links, delayed membership updates, and an oracle that
//! records the history of every key.
//!
//! The seed determines the whole run, so it reproduces any failure.
//!
//! ```
//! use keyed::sim::{Scenario, Story};
//!
//! let report = Scenario::new(Story::Changes, 42).run().expect("no key runs twice, and no state is lost");
//! assert!(report.moved > 0);
//! ```

mod callers;
mod host;
mod oracle;
mod owners;
mod report;
mod world;

use crate::proto::Rule;

pub use oracle::Violation;
pub use report::{Report, percentile};

/// The faults of a run. After they end, each key must be on its owner alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Story {
    /// Members join, are drained and leave. Links break, and membership updates are delayed or skipped. No key may run twice, and
    /// no state may be lost.
    Changes,
    /// The same, and nodes are killed and restarted. The states on a killed node may be lost.
    Crashes,
    /// Nodes consider each other down and cannot communicate, as in a partition. Keys run twice, and are merged afterwards.
    Opinions,
}

impl Story {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Changes, Self::Crashes, Self::Opinions];
}

/// One run of a story.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    story: Story,
    seed: u64,
    without: Option<Rule>,
    trace: Option<Trace>,
}

/// Receives the events of a run, with the virtual time in microseconds.
pub type Trace = fn(u64, &str);

impl Scenario {
    /// The run of a story with this seed.
    #[must_use]
    pub fn new(story: Story, seed: u64) -> Self {
        Self { story, seed, without: None, trace: None }
    }

    /// Disables a rule of the protocol on all nodes.
    #[must_use]
    pub fn without(mut self, rule: Rule) -> Self {
        self.without = Some(rule);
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
    /// The first [`Violation`] of the story's guarantees.
    pub fn run(self) -> Result<Report, Violation> {
        world::World::new(self).run()
    }
}
