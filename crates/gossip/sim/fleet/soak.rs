//! Long times under a removal policy, in which nobody is to be removed but who is dead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use netcore::NodeId;

use super::cluster::Fleet;
use crate::liveness::{RemovalPolicy, RemoveAfter};

/// The result of a soak test.
#[derive(Debug)]
pub struct Soak {
    /// The members that were removed.
    pub removed: BTreeSet<NodeId>,
    /// The members that were permanently killed.
    pub killed: BTreeSet<NodeId>,
    /// Whether the others agree in the end, and all have heard of each other.
    pub is_whole: bool,
    /// The number of partitions.
    pub partitions: u64,
    /// The number of frames sent.
    pub frames: u64,
}

impl Soak {
    /// Runs an even number of nodes for this many hours, with 5 % packet loss. They remove members that are silent for ten
    /// minutes.
    ///
    /// Each minute, one node pauses for some seconds. In every odd hour the network splits in half, for up to twenty minutes. In
    /// every even hour it splits into a majority and a minority, for up to nine. Once a day, two nodes are permanently killed.
    #[must_use]
    pub fn run(nodes: usize, hours: u64, seed: u64) -> Self {
        let policy: Arc<dyn RemovalPolicy> =
            Arc::new(RemoveAfter { after: Duration::from_secs(600), max_per_hour: 10 });
        let mut fleet = Fleet::settled_under(&policy, nodes, 5, seed);
        let (mut killed, mut partitions) = (BTreeSet::new(), 0);
        for minute in 0..hours * 60 {
            let (hour, of_hour) = (minute / 60, minute % 60);
            let in_halves = hour % 2 == 1;
            let apart_for = if in_halves { 5 + (hour * 7 + seed) % 16 } else { 5 + (hour * 3 + seed) % 5 };
            match of_hour {
                10 => {
                    let living = nodes - killed.len();
                    fleet.part_some(if in_halves { living / 2 } else { living * 11 / 25 });
                    partitions += 1;
                }
                at if at == 10 + apart_for => fleet.heal(),
                35 if hour % 24 == 0 => killed.extend([fleet.kill_one(), fleet.kill_one()]),
                _ => {}
            }
            fleet.pause_one();
            fleet.run_for(60_000);
        }
        let frames = fleet.traffic().total().frames;
        Self { removed: fleet.removed().clone(), killed, is_whole: fleet.is_whole(), partitions, frames }
    }
}
