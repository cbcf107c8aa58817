//! The preferred placement of each shard's replicas, derived from the ring.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use durable::{Preferences, Topology};
use gossip::discovery::Progress;
use gossip::{Gossip, RingMember};
use hashring::{Fingerprint, HashRing, LoadFactor};
use keyed::Owners;
use netkernel::host::watch;
use netkernel::{Kernel, Net, NodeId};

use crate::Base;

pub(super) struct Ring {
    gossip: Gossip,
    kernel: Kernel,
    search: watch::Receiver<Progress>,
    expected_members: Option<usize>,
    /// The last answer for each number of shards, and the ring that it is for.
    preferences: Mutex<BTreeMap<u16, (Fingerprint, Preferences)>>,
}

impl Ring {
    pub(super) fn new(base: &Base) -> Self {
        let Base { gossip, kernel, search, expected_members, .. } = base.clone();
        Self { gossip, kernel, search, expected_members, preferences: Mutex::default() }
    }
}

impl Topology for Ring {
    fn members(&self) -> Vec<NodeId> {
        self.gossip.view().members().iter().map(|member| member.id.clone()).collect()
    }

    fn preferences(&self, shards: u16) -> Preferences {
        let (view, mut last) =
            (self.gossip.view(), self.preferences.lock().unwrap_or_else(PoisonError::into_inner));
        last.retain(|_, (ring, _)| ring == view.fingerprint());
        let new = || (*view.fingerprint(), Arc::new(preferences(view.ring(), shards)));
        Arc::clone(&last.entry(shards).or_insert_with(new).1)
    }

    fn has_met_seeds(&self) -> bool {
        self.search.borrow().has_met_all()
    }

    fn may_miss_members(&self) -> bool {
        let address = self.kernel.local().address;
        let is_loopback = address.host() == "localhost"
            || address.host().parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback());
        !is_loopback && !self.search.borrow().has_seeds() && self.expected_members.is_none()
    }

    fn is_first_to_start(&self) -> bool {
        let search = self.search.borrow();
        search.may_be_alone && search.expected_members > 1
    }
}

/// The partition table spreads the leaders evenly. The walk of the ring adds the other members, and the zones take turns.
fn preferences(ring: &HashRing<RingMember>, shards: u16) -> Vec<Vec<NodeId>> {
    let Ok(table) = ring.partition_table(shards.ilog2(), LoadFactor::percent_over(5)) else {
        return vec![Vec::new(); shards.into()];
    };
    let of_shard = |(range, first): (hashring::TokenRange, &RingMember)| {
        let others = ring.replicas_at(range.through(), ring.len()).filter(|member| *member != first);
        let mut in_zone = BTreeMap::<_, usize>::new();
        let mut members = Vec::new();
        for member in [first].into_iter().chain(others) {
            let turn = ring.zone_of(member).map_or(0, |zone| {
                let count = in_zone.entry(zone).or_default();
                *count += 1;
                *count - 1
            });
            let is_beside_leader = turn > 0 && ring.zone_of(member) == ring.zone_of(first);
            members.push(((turn, is_beside_leader), member.id.clone()));
        }
        members.sort_by_key(|(order, _)| *order);
        members.into_iter().map(|(_, id)| id).collect()
    };
    table.iter().map(of_shard).collect()
}

/// Every other map comes from this node, which knows the leaders if it has the store open.
impl Owners for Ring {
    fn owner(&self, _name: &str, nth: usize) -> Option<NodeId> {
        let view = self.gossip.view();
        let other = view.members().get(nth / 2 % view.members().len().max(1)).filter(|_| nth % 2 == 1);
        Some(other.map_or_else(|| self.kernel.local().id, |member| member.id.clone()))
    }

    fn is_connected(&self, node: &NodeId) -> bool {
        *node == self.kernel.local().id || self.kernel.is_connected(node)
    }
}

#[cfg(test)]
mod tests {
    use hashring::NodeSpec;
    use netkernel::Address;

    use super::*;

    #[test]
    fn no_zone_of_three_has_the_quorum_of_a_shard() {
        let mut ring = HashRing::new();
        for id in ["a1", "a2", "a3", "b1", "b2", "b3", "c1", "c2"] {
            let member = RingMember { id: id.parse().unwrap(), address: Address::new(id, 7022).unwrap() };
            ring.insert(NodeSpec::new(member).zone(&id[..1])).unwrap();
        }
        for members in preferences(&ring, 64) {
            for (factor, zone) in
                [3, 5].into_iter().flat_map(|factor| ["a", "b", "c"].map(|zone| (factor, zone)))
            {
                let in_zone = members[..factor].iter().filter(|id| id.as_str().starts_with(zone)).count();
                assert!(in_zone <= factor / 2, "{members:?}");
            }
        }
    }
}
