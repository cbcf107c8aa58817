//! What a trial came to.

sim::report! {
    /// The results of a trial.
    #[derive(Debug, Clone, Default, PartialEq)]
    #[non_exhaustive]
    pub struct Measured {
        /// The duration of the calm phase, in which no node was frozen, in virtual milliseconds.
        pub calm_ms: u64,
        /// How often a running node became suspect in that phase.
        pub false_suspicions: u64,
        /// How often a running node was declared down in that phase, by any number of peers.
        pub false_downs: u64,
        /// Those of them that concern slow nodes.
        pub false_downs_of_slow: u64,
        /// Pauses of 1 to 10 s.
        pub pauses: u64,
        /// How often a paused node was declared down.
        pub downs_in_pauses: u64,
        /// Members a policy would have removed.
        pub removals: u64,
        /// Connections that broke.
        pub resets: u64,
        /// Messages that did not fit into an inbox.
        pub overflows: u64,
        /// Messages of the calm time.
        pub messages: u64,
        /// Their bytes, as gossip frames.
        pub bytes: u64,
        /// From each freeze until every other node had detected it, in milliseconds.
        pub known_ms: Vec<u64> => extend,
        /// From each thaw until every other node had detected it, in milliseconds.
        pub back_ms: Vec<u64> => extend,
        /// Freezes or thaws that some node had not detected after two minutes.
        pub missed: u64,
    }
}

impl Measured {
    /// The mean time from a freeze until all nodes have detected it.
    #[must_use]
    pub fn known_mean_ms(&self) -> f64 {
        self.known_ms.iter().sum::<u64>() as f64 / self.known_ms.len().max(1) as f64
    }

    /// A percentile of the time until all nodes have detected a freeze.
    #[must_use]
    pub fn known_percentile_ms(&self, percent: usize) -> u64 {
        percentile(&self.known_ms, percent)
    }

    /// A percentile of the time until all nodes have detected a thaw.
    #[must_use]
    pub fn back_percentile_ms(&self, percent: usize) -> u64 {
        percentile(&self.back_ms, percent)
    }

    /// Bytes one node sent in a calm second.
    #[must_use]
    pub fn bytes_a_node_a_second(&self, nodes: usize) -> f64 {
        self.bytes as f64 / nodes.max(1) as f64 / (self.calm_ms.max(1) as f64 / 1_000.0)
    }

    /// Adds another trial's results.
    pub fn add(&mut self, other: Self) {
        *self += other;
    }
}

fn percentile(times_ms: &[u64], percent: usize) -> u64 {
    let mut sorted = times_ms.to_vec();
    sorted.sort_unstable();
    let rank = (sorted.len() * percent).div_ceil(100);
    sorted.get(rank.saturating_sub(1)).copied().unwrap_or(0)
}
