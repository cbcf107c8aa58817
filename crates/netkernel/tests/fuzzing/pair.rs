//! Both ends of a pair around the rule that decides which session they have, on a network that breaks.

mod attempt;
#[cfg(test)]
mod clauses;
mod end;
mod network;
#[cfg(test)]
mod tests;

use std::time::Duration;

use self::end::{End, RULE, Rule};
use self::network::{Firewall, Frame, Network, Random};
use crate::proto::pair::Phase;

/// The first byte sets the distance of the ends and the firewall between them. Events of three bytes each follow: what happens,
/// to which end and connection, and after how long.
///
/// At every step:
/// - An end has one session at most. It is published as up and as down in turn.
/// - Messages arrive in order, once, and by that session only.
/// - A session that both ends use breaks by a fault only.
///
/// After the last event the ends get a common session within 140 s, and keep it. When it is closed, nothing is left.
pub fn pair(data: &[u8]) {
    history(data, RULE);
}

/// Gives how long the ends took to have a session after the last fault.
fn history(data: &[u8], rule: Rule) -> Duration {
    let Some((setting, events)) = data.split_first() else { return Duration::ZERO };
    let way = Duration::from_millis([1, 15, 100, 350][usize::from(setting % 4)]);
    let firewall = match setting / 4 % 8 {
        side @ 0..2 => Firewall::Blocks(side.into()),
        side @ 2..4 => Firewall::SwallowsReady(usize::from(side) - 2),
        _ => Firewall::Open,
    };
    let mut world = World::new(way, firewall, u64::from(*setting), rule);
    world.ends.iter_mut().for_each(End::connect);
    for event in events.as_chunks::<3>().0 {
        let after = (1 << (event[2] % 14)) - 1 + u64::from(event[2] / 14);
        world.run_for(Duration::from_millis(after));
        world.event(event[0], usize::from(event[1]));
        world.run_ends();
    }
    let took = world.settle();
    world.rest();
    took
}

struct World {
    network: Network,
    ends: [End; 2],
    /// Dials that should be refused: the end that each comes from, and its connection.
    strays: Vec<(usize, usize)>,
    kernels: u64,
    rule: Rule,
}

impl World {
    fn new(way: Duration, firewall: Firewall, seed: u64, rule: Rule) -> Self {
        let ends = [0, 1].map(|side| End::new(side, side as u64, rule));
        Self {
            network: Network::new(way, firewall, Random(seed)),
            ends,
            strays: Vec::new(),
            kernels: 2,
            rule,
        }
    }

    fn event(&mut self, kind: u8, which: usize) {
        let (network, side) = (&mut self.network, which % 2);
        let one = [side == 0, side == 1];
        // One of the last four.
        let connection = network.connections.len().checked_sub(1 + which / 2 % 4);
        match (kind % 16, connection) {
            (0, Some(connection)) => network.break_off(connection, [true; 2]),
            (1, Some(connection)) => network.break_off(connection, one),
            (2, Some(connection)) => network.swallow(connection, one),
            (3, Some(connection)) => network.swallow(connection, [true; 2]),
            // The network is cut, or whole again.
            (4, _) => {
                network.is_cut = !network.is_cut;
                (0..network.connections.len()).for_each(|connection| network.swallow(connection, [true; 2]));
            }
            (5, _) => self.restart(side, false),
            (6, _) => self.restart(side, true),
            (7, _) => self.ends[side].shut_down(network),
            (8, _) => self.ends[side].disconnect(network),
            (9, _) => self.ends[side].connect(),
            (10, _) => self.ends[side].raise_incarnation(network),
            (11, _) if !self.ends[side].has_shut_down => self.ends[side].dial(false, network),
            (12, _) => self.stray(side, (which / 2).is_multiple_of(2)),
            _ => self.ends[side].send(network),
        }
    }

    /// A kernel with the id of this end dials the other: another one, or its own beside its session.
    fn stray(&mut self, side: usize, is_namesake: bool) {
        let kernel = if is_namesake { self.kernels } else { self.ends[side].kernel };
        self.kernels += 1;
        let connection = self.network.dial(side, Frame::Hello { kernel, connection: 0 });
        self.strays.push((side, connection));
    }

    /// A stray dial goes as far as it is let, and hangs up.
    fn run_strays(&mut self) {
        let network = &mut self.network;
        self.strays.retain(|(side, connection)| match network.read(*side, *connection) {
            None => true,
            Some(Frame::Welcome { .. }) => {
                network.send(*side, *connection, Frame::Finish { lost: Vec::new() });
                true
            }
            Some(_) => {
                network.close(*side, *connection);
                false
            }
        });
    }

    /// Another kernel takes the place of this one.
    fn restart(&mut self, side: usize, loses_power: bool) {
        self.network.kill(side, loses_power);
        self.ends[side] = End::new(side, self.kernels, self.rule);
        self.ends[side].connect();
        self.kernels += 1;
    }

    fn run_ends(&mut self) {
        self.run_strays();
        for end in &mut self.ends {
            end.run(&mut self.network);
            assert!(end.sessions.len() <= 1, "end {} has two sessions", end.side);
            let session = end.sessions.front().map(|session| session.connection);
            assert_eq!(end.up, session, "end {} has another session than it says", end.side);
        }
    }

    /// Goes on to the next moment at which something happens. False if that is after `until`.
    fn step(&mut self, until: Duration) -> bool {
        let goes_on = self.network.advance(until);
        self.run_ends();
        goes_on
    }

    fn run_for(&mut self, time: Duration) {
        let until = self.network.now + time;
        while self.step(until) {}
    }

    /// The connection of the session that both ends use, if nothing is about to end it.
    fn common(&self) -> Option<usize> {
        let [one, other] =
            self.ends.each_ref().map(|end| end.up.filter(|_| end.pair.phase() == Some(Phase::Up)));
        one.filter(|up| Some(*up) == other && !self.network.connections[*up].is_faulty)
    }

    /// Nothing is wrong any more, and both ends want a session.
    fn settle(&mut self) -> Duration {
        self.network.is_cut = false;
        for side in 0..2 {
            if self.ends[side].has_shut_down {
                self.restart(side, false);
            }
            self.ends[side].connect();
        }
        self.run_ends();
        let begun = self.network.now;
        while self.common().is_none() {
            assert!(self.step(begun + SETTLED), "the ends are apart");
        }
        self.network.now - begun
    }

    /// The ends keep their session until they are told to close it.
    fn rest(&mut self) {
        let before = (self.common(), self.network.connections.len());
        self.run_for(Duration::from_secs(60));
        assert_eq!((self.common(), self.network.connections.len()), before, "the ends do not rest");
        let [one, other] = &mut self.ends;
        one.forget(&mut self.network);
        other.disconnect(&mut self.network);
        self.run_for(Duration::from_secs(30));
        for end in &self.ends {
            let is_idle = end.attempts.is_empty() && end.sessions.is_empty() && end.pair.phase().is_none();
            assert!(is_idle, "end {} keeps something", end.side);
        }
    }
}

/// A session that both ends believe in is found dead after 20 s. Some such may follow each other.
const SETTLED: Duration = Duration::from_secs(140);
