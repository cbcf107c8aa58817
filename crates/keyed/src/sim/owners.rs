//! The keys that each simulated node owns.

use netcore::NodeId;
use sim::Random;
use sim::cores::ix;

use crate::placement::{Placement, PlacementId};

/// Places keys by rendezvous hashing.
pub(super) struct Owners(pub(super) Vec<NodeId>);

impl Placement for Owners {
    fn id(&self) -> PlacementId {
        let mut bytes = [1; 32];
        self.0.iter().for_each(|node| bytes[2 + ix(node)] = 1 + bytes[2 + ix(node)]);
        PlacementId(bytes)
    }

    fn owner(&self, name: &str) -> Option<&NodeId> {
        let key: u64 = name.parse().expect("keys are numbers here");
        self.0.iter().max_by_key(|node| Random::new((key << 8) | ix(node) as u64).bits())
    }

    fn includes(&self, node: &NodeId) -> bool {
        self.0.contains(node)
    }
}
