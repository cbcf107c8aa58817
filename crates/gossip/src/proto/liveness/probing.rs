//! Direct, indirect and relayed probes.

use std::collections::{BTreeMap, VecDeque};

use netcore::NodeId;

use super::signal::Talk;
use super::swim::Swim;

/// The probes in flight.
#[derive(Debug)]
pub(super) struct Probes {
    next_seq: u32,
    own: BTreeMap<u32, Probe>,
    /// Probes relayed for other members.
    relayed: BTreeMap<u32, Relay>,
    /// Members to probe before their turn.
    hurried: VecDeque<NodeId>,
}

#[derive(Debug)]
struct Probe {
    target: NodeId,
    /// When others are asked to probe. `None` once they were.
    direct_until_ms: Option<u64>,
    ends_ms: u64,
    /// How many others were asked to probe, and how many of them answered that they got no answer either.
    asked: u32,
    nacks: u32,
}

#[derive(Debug)]
struct Relay {
    target: NodeId,
    asker: NodeId,
    seq: u32,
    /// When to send a negative acknowledgement to the requester. `None` once it was sent.
    nack_at_ms: Option<u64>,
    ends_ms: u64,
}

impl Probe {
    fn due_ms(&self) -> u64 {
        self.direct_until_ms.unwrap_or(self.ends_ms).min(self.ends_ms)
    }
}

impl Relay {
    fn due_ms(&self) -> u64 {
        self.nack_at_ms.unwrap_or(self.ends_ms)
    }
}

impl Probes {
    /// A random initial sequence number distinguishes answers to an earlier incarnation.
    pub(super) fn starting_at(seq: u32) -> Self {
        Self { next_seq: seq, own: BTreeMap::new(), relayed: BTreeMap::new(), hurried: VecDeque::new() }
    }

    pub(super) fn next_seq(&mut self) -> u32 {
        self.next_seq = self.next_seq.wrapping_add(1);
        self.next_seq
    }

    /// Something happened to its session.
    pub(super) fn hurry(&mut self, id: NodeId) {
        if self.hurried.len() < HURRIED_MAX && !self.hurried.contains(&id) {
            self.hurried.push_back(id);
        }
    }

    pub(super) fn forget(&mut self, id: &NodeId) {
        self.own.retain(|_, probe| probe.target != *id);
        self.relayed.retain(|_, relay| relay.target != *id && relay.asker != *id);
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        let own = self.own.values().map(Probe::due_ms);
        own.chain(self.relayed.values().map(Relay::due_ms)).min()
    }

    pub(super) fn shift(&mut self, ms: u64) {
        for probe in self.own.values_mut() {
            probe.ends_ms += ms;
            probe.direct_until_ms = probe.direct_until_ms.map(|at| at + ms);
        }
        for relay in self.relayed.values_mut() {
            relay.ends_ms += ms;
            relay.nack_at_ms = relay.nack_at_ms.map(|at| at + ms);
        }
    }
}

impl Swim {
    /// Starts the probe that is due, and advances those in flight.
    pub(super) fn probe(&mut self, now_ms: u64) {
        self.carry_on(now_ms);
        self.carry_on_for_others(now_ms);
        if self.next_probe_ms.is_some_and(|at| now_ms >= at) {
            let pause_ms = self.health.stretch(self.pace.interval_ms);
            // Jitter keeps nodes that started together from probing in lockstep.
            let jitter_ms = self.random.below(pause_ms / 5 + 1);
            self.next_probe_ms = Some(now_ms + pause_ms - pause_ms / 10 + jitter_ms);
            if let Some(target) = self.next_target() {
                self.begin(&target, now_ms);
            }
            self.ask_someone_down();
        }
    }

    /// Probes a member at once, out of turn.
    pub(super) fn ask(&mut self, id: &NodeId) {
        let seq = self.probes.next_seq();
        self.send(id, Talk::Ping { seq });
    }

    fn next_target(&mut self) -> Option<NodeId> {
        while let Some(id) = self.probes.hurried.pop_front() {
            if self.peers.get(&id).is_some_and(|peer| !peer.is_down()) {
                return Some(id);
            }
        }
        self.peers.next(&mut self.random)
    }

    fn begin(&mut self, target: &NodeId, now_ms: u64) {
        let is_linked = self.peers.get(target).is_some_and(|peer| peer.linked);
        let seq = self.probes.next_seq();
        let timeout_ms = if is_linked { self.health.stretch(self.pace.timeout_ms) } else { 0 };
        let ends_ms = now_ms + self.health.stretch(self.pace.interval_ms);
        let direct_until_ms = Some(now_ms + timeout_ms);
        let probe = Probe { target: target.clone(), direct_until_ms, ends_ms, asked: 0, nacks: 0 };
        self.probes.own.insert(seq, probe);
        if is_linked {
            self.send(target, Talk::Ping { seq });
        } else {
            self.carry_on(now_ms);
        }
    }

    /// Probes a down member, so that a healed partition is noticed. The members share these probes, because otherwise they
    /// would overload a slow node and prevent its recovery.
    fn ask_someone_down(&mut self) {
        let (members, down) = (self.peers.members() as u64, self.peers.down_count() as u64);
        if self.random.below(members) >= down * ASKED_A_ROUND {
            return;
        }
        let Some(target) = self.peers.any_down(&mut self.random) else { return };
        let seq = self.probes.next_seq();
        if self.peers.get(&target).is_some_and(|peer| peer.linked) {
            return self.send(&target, Talk::Ping { seq });
        }
        for proxy in self.peers.sample(1, None, &mut self.random) {
            self.send(&proxy, Talk::PingReq { seq, target: target.clone() });
        }
    }

    fn carry_on(&mut self, now_ms: u64) {
        let is_due = |(seq, probe): (&u32, &Probe)| (now_ms >= probe.due_ms()).then_some(*seq);
        let due: Vec<_> = self.probes.own.iter().filter_map(is_due).collect();
        for seq in due {
            let Some(probe) = self.probes.own.get_mut(&seq) else { continue };
            if now_ms >= probe.ends_ms {
                self.fail(seq, now_ms);
                continue;
            }
            probe.direct_until_ms = None;
            let target = probe.target.clone();
            let proxies = self.peers.sample(self.pace.indirect, Some(&target), &mut self.random);
            if let Some(probe) = self.probes.own.get_mut(&seq) {
                probe.asked = proxies.len() as u32;
            }
            for proxy in proxies {
                self.send(&proxy, Talk::PingReq { seq, target: target.clone() });
            }
        }
    }

    /// No answer came, directly or through others. If the others are silent too, the fault may be this node's.
    fn fail(&mut self, seq: u32, now_ms: u64) {
        let Some(probe) = self.probes.own.remove(&seq) else { return };
        self.health.worse(if probe.asked > 0 { probe.asked.saturating_sub(probe.nacks) } else { 1 });
        self.accuse(&probe.target, now_ms);
    }

    fn carry_on_for_others(&mut self, now_ms: u64) {
        let is_due = |(seq, relay): (&u32, &Relay)| (now_ms >= relay.due_ms()).then_some(*seq);
        let due: Vec<_> = self.probes.relayed.iter().filter_map(is_due).collect();
        for seq in due {
            let Some(relay) = self.probes.relayed.get_mut(&seq) else { continue };
            if relay.nack_at_ms.take().is_some() {
                let (asker, seq) = (relay.asker.clone(), relay.seq);
                self.send(&asker, Talk::Nack { seq });
            } else {
                self.probes.relayed.remove(&seq);
            }
        }
    }

    pub(super) fn on_talk(&mut self, from: &NodeId, talk: Talk, now_ms: u64) {
        match talk {
            Talk::Ping { seq } => self.send(from, Talk::Ack { seq }),
            Talk::PingReq { seq, target } if target == self.me => self.send(from, Talk::Ack { seq }),
            Talk::PingReq { seq, target } => self.ask_for(from, seq, &target, now_ms),
            Talk::Ack { seq } => {
                if let Some(probe) = self.probes.own.remove(&seq) {
                    self.health.better();
                    if probe.target != *from && self.peers.get(&probe.target).is_some_and(|peer| peer.linked)
                    {
                        self.unheard(probe.target);
                    }
                } else if let Some(relay) = self.probes.relayed.remove(&seq) {
                    self.send(&relay.asker, Talk::Ack { seq: relay.seq });
                }
            }
            Talk::Nack { seq } => {
                if let Some(probe) = self.probes.own.get_mut(&seq) {
                    probe.nacks = (probe.nacks + 1).min(probe.asked);
                }
            }
            Talk::Tell => {}
        }
    }

    /// Probes a member for another node that hears nothing from it.
    fn ask_for(&mut self, asker: &NodeId, seq: u32, target: &NodeId, now_ms: u64) {
        let can_ask = self.peers.get(target).is_some_and(|peer| peer.linked);
        if !can_ask || self.probes.relayed.len() >= RELAYED_MAX {
            if self.pace.lifeguard {
                self.send(asker, Talk::Nack { seq });
            }
            return;
        }
        let own = self.probes.next_seq();
        // The requester needs the answer before it decides. It has already waited one timeout, and the answer takes two hops.
        let left_ms = self.pace.interval_ms.saturating_sub(self.pace.timeout_ms);
        let nack_in_ms = (self.pace.timeout_ms / 5 * 4).min(left_ms / 3);
        let nack_at_ms = self.pace.lifeguard.then_some(now_ms + nack_in_ms);
        let ends_ms = now_ms + self.pace.interval_ms;
        let relay = Relay { target: target.clone(), asker: asker.clone(), seq, nack_at_ms, ends_ms };
        self.probes.relayed.insert(own, relay);
        self.send(target, Talk::Ping { seq: own });
    }
}

/// Probes of each member that is down, from all others together, in one pause between probes.
const ASKED_A_ROUND: u64 = 3;

/// Members probed before their turn. If a whole rack went away, the rest wait for theirs.
const HURRIED_MAX: usize = 64;

/// Probes made for others at a time.
const RELAYED_MAX: usize = 1_024;

/// Lifeguard's local health: a score that rises when probes fail in ways that point to this node itself. The higher it is, the
/// slower this node probes. 0 is perfect health.
#[derive(Debug)]
pub(super) struct Health {
    score: u32,
    max: u32,
}

impl Health {
    /// `max` is the number of scores. With 0 or 1 the node is always healthy.
    pub(super) fn new(max: u32) -> Self {
        Self { score: 0, max }
    }

    pub(super) fn worse(&mut self, by: u32) {
        self.score = self.score.saturating_add(by).min(self.max.saturating_sub(1));
    }

    pub(super) fn better(&mut self) {
        self.score = self.score.saturating_sub(1);
    }

    /// A time, prolonged by the present score.
    pub(super) fn stretch(&self, ms: u64) -> u64 {
        ms.saturating_mul(u64::from(self.score) + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_stays_below_its_limit_and_heals() {
        let mut health = Health::new(8);
        health.worse(100);
        assert_eq!(health.stretch(10), 80);
        (0..100).for_each(|_| health.better());
        assert_eq!(health.stretch(10), 10);
    }

    #[test]
    fn without_scores_nothing_is_stretched() {
        let mut health = Health::new(0);
        health.worse(5);
        assert_eq!(health.stretch(10), 10);
    }
}
