//! Sessions between numbered nodes, and their faults.

use std::collections::BTreeSet;

use crate::Random;

/// The links between all nodes. A pair takes 24 bytes, so that thousands of nodes fit into memory.
#[derive(Debug)]
pub struct Network {
    /// The state of a pair that has never been used.
    initial: Pair,
    pairs: Vec<Pair>,
    /// The directions in which nothing passes.
    pub blocked: BTreeSet<(usize, usize)>,
}

/// The state of the link between two nodes. A message is lost if the link has changed by the time it arrives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Link {
    changes: u32,
    /// Whether the nodes have a session.
    pub is_up: bool,
}

#[derive(Debug, Clone, Copy)]
struct Pair {
    link: Link,
    /// When the last message of each direction arrives.
    arrivals: [u64; 2],
}

// The methods are inlined because tests optimise the simulators, but not this crate.
impl Network {
    /// A network in which all pairs of nodes have a session, or none.
    #[must_use]
    pub fn new(is_up: bool) -> Self {
        let initial = Pair { link: Link { changes: 0, is_up }, arrivals: [0; 2] };
        Self { initial, pairs: Vec::new(), blocked: BTreeSet::new() }
    }

    /// The link between two nodes.
    #[inline]
    #[must_use]
    pub fn link(&self, a: usize, b: usize) -> Link {
        self.pairs.get(position(a, b)).unwrap_or(&self.initial).link
    }

    /// The link between two nodes, if it is up.
    #[inline]
    #[must_use]
    pub fn session(&self, a: usize, b: usize) -> Option<Link> {
        Some(self.link(a, b)).filter(|link| link.is_up)
    }

    /// Whether neither direction is blocked.
    #[inline]
    #[must_use]
    pub fn can_connect(&self, a: usize, b: usize) -> bool {
        !self.blocked.contains(&(a, b)) && !self.blocked.contains(&(b, a))
    }

    /// Connects or disconnects two nodes. Returns whether that is a change.
    pub fn set(&mut self, a: usize, b: usize, is_up: bool) -> bool {
        let link = &mut self.pair(a, b).link;
        let is_change = link.is_up != is_up;
        *link = Link { changes: link.changes + u32::from(is_change), is_up };
        is_change
    }

    /// Replaces a link, even by one in the same state. New messages do not wait for those of the old link.
    pub fn replace(&mut self, a: usize, b: usize, is_up: bool) -> Link {
        let pair = self.pair(a, b);
        *pair = Pair { link: Link { changes: pair.link.changes + 1, is_up }, arrivals: [0; 2] };
        pair.link
    }

    /// When a message arrives that is due at `time`, but must stay `gap` behind the previous one in its direction.
    #[inline]
    pub fn in_order(&mut self, from: usize, to: usize, time: u64, gap: u64) -> u64 {
        let last = &mut self.pair(from, to).arrivals[usize::from(from < to)];
        *last = time.max(*last + gap);
        *last
    }

    #[inline]
    fn pair(&mut self, a: usize, b: usize) -> &mut Pair {
        let position = position(a, b);
        if self.pairs.len() <= position {
            self.pairs.resize(position + 1, self.initial);
        }
        &mut self.pairs[position]
    }
}

/// The pairs form a triangle, so that a new node moves none of them.
#[inline]
fn position(a: usize, b: usize) -> usize {
    a.max(b) * (a.max(b) + 1) / 2 + a.min(b)
}

/// The delays of a TCP connection. A lost packet is retransmitted, with exponential backoff.
#[derive(Debug, Clone, Copy)]
pub struct Tcp {
    /// The shortest one-way delay.
    pub least: u64,
    /// The range of the delay above `least`.
    pub spread: u64,
    /// The first retransmission timeout.
    pub timeout: u64,
    /// Packet loss, in percent.
    pub loss: u64,
}

/// The result of [`Tcp::send`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The message arrives at this time, after all earlier ones.
    Arrives(u64),
    /// Every retransmission is lost, and the connection breaks at this time.
    Breaks(u64),
}

impl Tcp {
    /// A connection breaks after this many retransmissions of one packet: after 63 times the first timeout.
    pub const RETRIES: u32 = 5;

    /// Delays in microseconds, for packets that take from `least_ms` to `most_ms`. The least delay is that of a switch or
    /// two, and the least timeout is that of Linux.
    #[must_use]
    pub fn in_microseconds(loss: u64, (least_ms, most_ms): (u64, u64)) -> Self {
        let least = (least_ms * 1_000).max(500);
        let spread = (most_ms * 1_000).saturating_sub(least).max(1);
        Self { least, spread, timeout: (2 * (least + spread)).max(200_000), loss }
    }

    /// The delay of a packet with at most so many retransmissions, and whether the last one is lost too.
    #[inline]
    pub fn transmit(self, retries: u32, random: &mut Random) -> (u64, bool) {
        let delay = self.least + random.below(self.spread);
        let delivered = (0..=retries).find(|_| !random.percent(self.loss));
        (delay + self.timeout * ((1 << delivered.unwrap_or(retries)) - 1), delivered.is_none())
    }

    /// Sends a message at the time `now`.
    #[inline]
    pub fn send(self, network: &mut Network, from: usize, to: usize, now: u64, random: &mut Random) -> Fate {
        match self.transmit(Self::RETRIES, random) {
            (delay, false) => Fate::Arrives(network.in_order(from, to, now + delay, 0)),
            (delay, true) => Fate::Breaks(now + delay + (self.timeout << Self::RETRIES)),
        }
    }

    /// The microseconds that it takes to reconnect: a pause, and three packets each way.
    pub fn connect_us(self, random: &mut Random) -> u64 {
        50_000
            + random.below(100_000)
            + (0..6).map(|_| self.transmit(Self::RETRIES + 1, random).0).sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_session_differs_from_the_old_one_and_changes_no_other_pair() {
        let mut network = Network::new(true);
        let old = network.link(2, 1);
        assert_eq!([true, false, true].map(|is_up| network.set(1, 2, is_up)), [false, true, true]);
        assert!(network.session(2, 1).is_some_and(|new| new != old));
        assert_eq!([network.link(0, 2), network.link(2, 2), network.link(0, 3)], [old; 3]);
    }

    #[test]
    fn messages_keep_their_order_within_one_direction_of_one_link() {
        let mut network = Network::new(true);
        assert_eq!(
            [(0, 1, 9), (0, 1, 3), (1, 0, 3)].map(|(a, b, at)| network.in_order(a, b, at, 1)),
            [9, 10, 3]
        );
        network.replace(0, 1, true);
        assert_eq!(network.in_order(0, 1, 3, 1), 3);
    }

    #[test]
    fn a_connection_breaks_if_every_packet_is_lost() {
        let tcp = |loss| Tcp { least: 1, spread: 0, timeout: 100, loss };
        let fates =
            [0, 100].map(|loss| tcp(loss).send(&mut Network::new(true), 0, 1, 10, &mut Random::new(0)));
        assert_eq!(fates, [Fate::Arrives(11), Fate::Breaks(6_311)]);
    }
}
