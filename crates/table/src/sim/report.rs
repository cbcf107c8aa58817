//! Statistics of simulated runs.

use std::fmt;

use super::fencing::Fencing;
use super::oracle::Excused;

sim::report! {
    /// Statistics of one run, or the sum of many.
    #[derive(Debug, Clone, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub struct Report {
        /// Runs.
        pub runs: u64,
        /// Reads that were answered.
        pub reads: u64,
        /// Writes that were acknowledged.
        pub acknowledged: u64,
        /// Writes that failed, and may have taken effect.
        pub unsure: u64,
        /// Requests that failed and changed nothing.
        pub refused: u64,
        /// Reads that found several values.
        pub concurrent: u64,
        /// Quorum reads that missed an acknowledged write during rebalancing.
        pub stale: u64,
        /// Values that outlived a later `set` or `remove`, which missed them during rebalancing.
        pub survived: u64,
        /// Acknowledged writes of a claimed key that were lost during rebalancing.
        pub claimed_lost: u64,
        /// Values that were read after their row was removed, because an earlier removal had reached only one replica.
        pub skipped_fields: u64,
        /// Values that expired early, because a node could not detect that its clock was wrong.
        pub expired_early: u64,
        /// Messages among nodes.
        pub messages: u64,
        /// Batches that were stored.
        pub batches: u64,
        /// Changes of replica sets.
        pub changes: u64,
        /// Nodes that were killed.
        pub kills: u64,
        /// Links that were cut.
        pub cuts: u64,
        /// Disks that were lost, restored to an earlier state, or corrupted.
        pub disks: u64,
        /// The longest time until all replicas were equal after the last fault, in microseconds.
        pub settled_us: u64 => max,
    }
}

impl Report {
    /// Adds how often the checkers made an exception.
    pub(super) fn with_exceptions(self, excused: &Excused, fencing: &Fencing) -> Self {
        Self {
            stale: excused.stale_reads + fencing.stale_reads,
            survived: excused.survivors.len() as u64,
            claimed_lost: fencing.lost,
            skipped_fields: excused.skipped_fields.len() as u64,
            expired_early: excused.expired_early.len() as u64,
            ..self
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { runs, reads, acknowledged, unsure, refused, concurrent, stale, messages, batches, .. } =
            self;
        writeln!(formatter, "{runs} runs, {messages} messages, {batches} batches")?;
        writeln!(
            formatter,
            "writes: {acknowledged} acknowledged, {unsure} unsure; {refused} requests refused"
        )?;
        writeln!(formatter, "reads: {reads}, {concurrent} of concurrent values")?;
        let Self { survived, claimed_lost, skipped_fields, expired_early, .. } = self;
        write!(formatter, "exceptions: {stale} stale reads, {survived} values survived, ")?;
        writeln!(
            formatter,
            "{claimed_lost} claimed writes lost, {skipped_fields} fields skipped, {expired_early} expired early"
        )?;
        let Self { changes, kills, disks, settled_us, .. } = self;
        write!(formatter, "{changes} ring changes, {kills} kills, {disks} disks in trouble; ")?;
        write!(formatter, "copies equal within {settled_us} µs")
    }
}
