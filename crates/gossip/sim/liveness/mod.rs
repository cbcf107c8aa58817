//! Failure detectors of many nodes over TCP-like links: their detection time for a frozen host, and their false positives.
//!
//! Only detectors are simulated, so that a thousand of them fit into seconds. A link delivers in order; a lost packet
//! delays all behind it by a retransmission, with exponential backoff, and a link that fails too often is reset. A node
//! takes time for every message, slow nodes take longer, and messages that overflow an inbox are lost.
//!
//! ```
//! use gossip::liveness::Pace;
//! use gossip::sim::liveness::Trial;
//!
//! let measured = Trial::new(10, Pace::default()).loss(5).calm_ms(30_000).freezes(3).run(42);
//! assert_eq!(measured.false_downs, 0);
//! assert!(measured.known_mean_ms() < 6_000.0);
//! ```

mod cluster;
mod measured;

pub use measured::Measured;

use std::sync::Arc;

use crate::liveness::{Pace, RemovalPolicy};
use cluster::Cluster;

/// A simulation's number of nodes, pace and faults.
#[derive(Debug, Clone)]
#[must_use = "a trial does nothing until it runs"]
pub struct Trial {
    pub(super) nodes: usize,
    pub(super) pace: Pace,
    /// In percent of packets.
    pub(super) loss: u64,
    /// How long a packet takes one way, from and to, in milliseconds.
    pub(super) delay_ms: (u64, u64),
    pub(super) calm_ms: u64,
    pub(super) freezes: usize,
    /// In percent of nodes.
    pub(super) slow: u64,
    /// The mean time between pauses anywhere in the cluster; none pause at 0.
    pub(super) pause_every_ms: u64,
    pub(super) policy: Option<Arc<dyn RemovalPolicy>>,
}

impl Trial {
    /// Healthy nodes on good links that are watched for a minute; then one after the other is frozen, ten in all.
    pub fn new(nodes: usize, pace: Pace) -> Self {
        Self {
            nodes: nodes.max(2),
            pace,
            loss: 0,
            delay_ms: (0, 15),
            calm_ms: 60_000,
            freezes: 10,
            slow: 0,
            pause_every_ms: 0,
            policy: None,
        }
    }

    /// Sets a packet's one-way delay, in milliseconds. The default is that of a data centre: up to 15 ms.
    pub fn delay(mut self, least_ms: u64, most_ms: u64) -> Self {
        self.delay_ms = (least_ms, most_ms.max(least_ms).min(10_000));
        self
    }

    /// Sets the packet loss, in percent.
    pub fn loss(mut self, percent: u64) -> Self {
        self.loss = percent.min(90);
        self
    }

    /// Sets the duration of the calm phase, in which every node that is declared down is a false positive.
    pub fn calm_ms(mut self, ms: u64) -> Self {
        self.calm_ms = ms;
        self
    }

    /// Sets how many nodes are frozen in turn, to measure the detection time.
    pub fn freezes(mut self, count: usize) -> Self {
        self.freezes = count;
        self
    }

    /// Sets the percentage of nodes that take 40 ms for each message.
    pub fn slow(mut self, percent: u64) -> Self {
        self.slow = percent.min(100);
        self
    }

    /// Pauses a node for 1 to 10 s at this interval, during the calm phase.
    pub fn pauses(mut self, every_ms: u64) -> Self {
        self.pause_every_ms = every_ms;
        self
    }

    /// Sets the removal policy. Removals are counted, but not applied.
    pub fn policy(mut self, policy: impl RemovalPolicy + 'static) -> Self {
        self.policy = Some(Arc::new(policy));
        self
    }

    /// Runs the trial. `seed` determines all randomness.
    #[must_use]
    pub fn run(self, seed: u64) -> Measured {
        let (calm_ms, freezes) = (self.calm_ms, self.freezes);
        let mut cluster = Cluster::new(self, seed);
        cluster.calm(calm_ms);
        (0..freezes).for_each(|_| cluster.freeze_one());
        cluster.measured
    }
}
