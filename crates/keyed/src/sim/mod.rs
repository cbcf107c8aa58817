//! A seeded simulation of six nodes and their callers: virtual time, links that break, news that comes late, and an oracle
//! that knows what every key's server has done.
//!
//! One seed derives everything, so a failure is its seed.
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

/// What happens to the nodes while they are called. In the end all is quiet, and each key has to be at its owner alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Story {
    /// Members join, are drained and leave; links break, and news comes late and in leaps. No key may run twice, and no
    /// state may be lost.
    Changes,
    /// The same, and nodes are killed and restarted. What a killed node held may be lost.
    Crashes,
    /// Nodes take each other for down and cannot talk, as in a partition. Keys run twice, and are merged after it.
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

/// Takes what happens in a run, with the virtual time in microseconds.
pub type Trace = fn(u64, &str);

impl Scenario {
    /// The run of a story that this seed makes.
    #[must_use]
    pub fn new(story: Story, seed: u64) -> Self {
        Self { story, seed, without: None, trace: None }
    }

    /// Lets no node keep a rule of the protocol.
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
    /// The first [`Violation`] of what the story promises.
    pub fn run(self) -> Result<Report, Violation> {
        world::World::new(self).run()
    }
}
