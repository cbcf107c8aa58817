//! Links like TCP connections: ordered, delayed, stalled by loss and partitions, and reset with the data in flight.

use std::collections::BTreeSet;

use bytes::Bytes;
use sim::cores::Tcp;

use super::happening::Happening;
use super::report::Fault;
use super::world::World;
use crate::proto::Input;

/// A node by its number.
pub type Ix = usize;

impl World {
    /// Breaks the session of two nodes, if they have one, and drops the messages in flight.
    pub fn reset(&mut self, a: Ix, b: Ix) {
        if self.network.set(a, b, false) {
            self.stalled.retain(|(from, to, _)| ![(a, b), (b, a)].contains(&(*from, *to)));
            self.down(a, b);
            self.down(b, a);
        }
    }

    fn down(&mut self, ix: Ix, other: Ix) {
        let id = self.nodes[other].id.clone();
        self.input_later(ix, Input::Down { id });
        if self.nodes[ix].wished.contains_key(&other) {
            self.env.within(20, 200, Happening::Connect { from: ix, to: other, attempt: 0 });
        }
    }

    /// Separates some nodes from all others, in both directions or only outbound. Sessions across the cut stall, and
    /// break after a while.
    pub fn partition(&mut self, side: &BTreeSet<Ix>, one_way: bool) {
        let others = (0..self.nodes.len()).filter(|ix| !side.contains(ix));
        let pairs = others.flat_map(|other| side.iter().map(move |ix| (*ix, other)));
        let both = pairs.flat_map(|(a, b)| [Some((a, b)), (!one_way).then_some((b, a))]);
        let directions = both.flatten().collect();
        self.report.faults.count(if one_way { Fault::OneWay } else { Fault::Partition });
        self.cut(&directions);
    }

    pub(super) fn cut(&mut self, directions: &BTreeSet<(Ix, Ix)>) {
        self.env.trace(|| format!("cut: {directions:?}"));
        self.network.blocked.extend(directions);
        for (a, b) in self.sessions() {
            if directions.contains(&(a, b)) || directions.contains(&(b, a)) {
                let session = self.network.link(a, b);
                self.env.within(1_000, 4_000, Happening::Break { a, b, session });
            }
        }
    }

    /// Ends every partition.
    pub fn heal(&mut self) {
        self.env.trace(|| "healed".to_owned());
        self.network.blocked.clear();
        // The sort is stable, so each direction keeps its order.
        self.stalled.sort_by_key(|(from, to, _)| (*from.min(to), *from.max(to), *from));
        for (from, to, bytes) in std::mem::take(&mut self.stalled) {
            self.transmit(from, to, bytes);
        }
    }

    /// Sends a frame, if the nodes have a session. Packet loss delays it, but never breaks the session.
    pub(super) fn transmit(&mut self, from: Ix, to: Ix, bytes: Bytes) {
        let Some(session) = self.network.session(from, to) else { return };
        if self.network.blocked.contains(&(from, to)) {
            return self.stalled.push((from, to, bytes));
        }
        let (delay, _) = self.tcp.transmit(Tcp::RETRIES, &mut self.env.random);
        let at = self.network.in_order(from, to, self.env.now + delay, 0);
        self.env.at(at, Happening::Deliver { from, to, session, bytes });
    }

    /// The nodes that have a session with this one.
    pub(super) fn peers(&self, ix: Ix) -> impl Iterator<Item = Ix> {
        (0..self.nodes.len()).filter(move |other| self.network.session(ix, *other).is_some())
    }

    /// The pairs that have a session, the lower node first.
    pub(super) fn sessions(&self) -> Vec<(Ix, Ix)> {
        let pairs = (0..self.nodes.len()).flat_map(|a| self.peers(a).map(move |b| (a, b)));
        pairs.filter(|(a, b)| a <= b).collect()
    }

    /// Counts a frame, and returns how many were sent in its direction within the present second.
    pub(super) fn sent_within_second(&mut self, from: Ix, to: Ix) -> u32 {
        let now = self.env.now / 1_000;
        let (second, count) = self.sent.entry((from, to)).or_default();
        *count = if std::mem::replace(second, now) == now { *count + 1 } else { 1 };
        *count
    }
}
