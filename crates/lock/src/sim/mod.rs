//! A seeded simulation of holders and changing leaders, on virtual time. It has drifting clocks, paused processes and stale
//! leaders, and an oracle checks every step.
//!
//! Raft itself is assumed to be correct: there is one committed log, and a partitioned leader adds nothing to it.
//!
//! ```
//! use lock::sim::Scenario;
//!
//! let report = Scenario::new(42).run().expect("no two hold the same lock, and no write is lost");
//! assert!(report.granted > 0);
//! ```

mod holder;
mod oracle;
mod world;

use std::fmt;

use crate::proto::Rule;

/// One run.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    seed: u64,
    without: Option<Rule>,
    trace: Option<Trace>,
}

/// Receives a run's events, with the virtual time in microseconds.
pub type Trace = fn(u64, &str);

impl Scenario {
    /// The run for this seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { seed, without: None, trace: None }
    }

    /// Disables a rule of the protocol.
    #[must_use]
    pub fn without(mut self, rule: Rule) -> Self {
        self.without = Some(rule);
        self
    }

    /// Reports every event to `trace`.
    #[must_use]
    pub fn traced(mut self, trace: Trace) -> Self {
        self.trace = Some(trace);
        self
    }

    /// Runs it.
    ///
    /// # Errors
    ///
    /// The first [`Violation`] of a guarantee.
    pub fn run(self) -> Result<Report, Violation> {
        world::World::new(self).run()
    }
}

/// A violated guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The seed that shows it.
    pub seed: u64,
    /// A description of the violation.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "seed {}: {}", self.seed, self.what)
    }
}

impl std::error::Error for Violation {}

sim::report! {
    /// The statistics of one run, or the sum of several.
    #[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Report {
        /// Runs.
        pub runs: u64,
        /// Locks that were granted.
        pub granted: u64,
        /// Locks that their holders lost.
        pub lost: u64,
        /// Writes under a lock that were accepted.
        pub written: u64,
        /// Writes that were rejected because of a higher fencing token.
        pub refused: u64,
        /// Changes of the leader.
        pub elections: u64,
        /// Pauses of a holder that believed to have its lock.
        pub pauses: u64,
        /// Sessions that a leader has ended.
        pub expired: u64,
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, granted, lost, written, refused, elections, expired, .. } = self;
        write!(formatter, "{runs} runs, {elections} elections: {granted} locks granted, {lost} lost, ")?;
        write!(formatter, "{written} writes accepted, {refused} refused, {expired} sessions expired")
    }
}
