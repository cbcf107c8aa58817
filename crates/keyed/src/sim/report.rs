//! Statistics of simulated runs.

use std::fmt;

use super::oracle::Excused;

sim::report! {
    /// Statistics of one run, or the sum of many.
    #[derive(Debug, Clone, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Report {
        /// Runs.
        pub runs: u64,
        /// Calls that were answered.
        pub answered: u64,
        /// Calls that may have been executed: a node or link was lost with them in flight.
        pub maybe: u64,
        /// Calls that got no answer within five seconds.
        pub late: u64,
        /// Redirects of callers.
        pub redirects: u64,
        /// Membership changes.
        pub changes: u64,
        /// Requests among nodes.
        pub requests: u64,
        /// Servers that started empty.
        pub begun: u64,
        /// Servers that resumed from a state.
        pub moved: u64,
        /// Servers that started although the key had another state, because one node considered another down.
        pub doubles: u64,
        /// States of two servers that were merged.
        pub merges: u64,
        /// Keys that started although members did not agree.
        pub unagreed: u64,
        /// Keys that lost state with a node.
        pub lost: u64,
        /// Keys that restarted from an earlier state after a node was killed.
        pub rolled_back: u64,
        /// States that were lost in transit, because one node considered another down.
        pub stranded: u64,
        /// Nodes that left.
        pub left: u64,
        /// How long the answered calls took, in microseconds.
        pub waits_us: Vec<u64> => extend,
        /// How long the first calls of new keys waited for their server to start, in microseconds.
        pub first_waits_us: Vec<u64> => extend,
        /// The longest time to converge after the last change, in microseconds.
        pub settled_us: u64 => max,
    }
}

/// A percentile of the durations.
#[must_use]
pub fn percentile(waits_us: &[u64], percent: usize) -> u64 {
    let mut waits = waits_us.to_vec();
    waits.sort_unstable();
    waits.get((waits.len().saturating_sub(1)) * percent / 100).copied().unwrap_or_default()
}

impl Report {
    /// Adds how often the checker made an exception.
    pub(super) fn with_exceptions(self, excused: &Excused) -> Self {
        let Excused { forks, killed, rolled_back, stranded } = *excused;
        Self { doubles: forks, lost: killed, rolled_back, stranded, ..self }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, answered, maybe, late, redirects, changes, requests, .. } = self;
        writeln!(formatter, "{runs} runs, {changes} changes of members, {requests} requests among nodes")?;
        writeln!(
            formatter,
            "calls: {answered} answered, {maybe} maybe, {late} late, {redirects} redirected"
        )?;
        for (what, waits_us) in [("answered", &self.waits_us), ("new keys begun", &self.first_waits_us)] {
            let [half, most, all] = [50, 99, 100].map(|percent| percentile(waits_us, percent));
            writeln!(formatter, "{what} after {half} µs (median), {most} µs (99 %), {all} µs (all)")?;
        }
        let Self { begun, moved, doubles, merges, unagreed, lost, left, settled_us, .. } = self;
        writeln!(
            formatter,
            "servers: {begun} begun, {moved} moved, {doubles} beside another, {merges} merged"
        )?;
        let Self { rolled_back, stranded, .. } = self;
        writeln!(
            formatter,
            "states: {lost} lost with a node, {rolled_back} rolled back, {stranded} lost in transit"
        )?;
        write!(formatter, "{unagreed} unagreed, {left} nodes left; ")?;
        write!(formatter, "settled within {settled_us} µs")
    }
}
