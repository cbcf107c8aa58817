//! Updates are lost, delayed and duplicated while sessions break and nodes restart. All nodes must converge.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use netkernel::{Incarnation, NodeId, ServerName};
use sim::{Random, Seeds};

use super::{Delivery, Instance, Machine, News};

#[test]
fn all_lists_are_equal_in_the_end_without_members_of_dead_nodes() {
    Seeds::new(0..SEEDS).check(|seed| {
        let mut world = World::new(seed);
        for _ in 0..STEPS {
            world.disturb();
            world.pass(5);
        }
        world.calm();
        world.check();
        Ok::<(), Infallible>(())
    });
}

/// A pair of nodes, the lower first.
type Pair = (usize, usize);

struct World {
    random: Random,
    now: u64,
    nodes: Vec<Node>,
    /// The pairs that have a session, and its number.
    sessions: BTreeMap<Pair, u64>,
    /// Scheduled events. The second number distinguishes simultaneous ones.
    events: BTreeMap<(u64, u64), SimEvent>,
    numbers: u64,
    /// Fault injection has stopped.
    is_calm: bool,
}

struct Node {
    machine: Machine,
    run: u64,
    is_up: bool,
    servers: Vec<u64>,
    /// Group membership according to the events that watchers received.
    watched: BTreeSet<(ServerName, Instance)>,
}

#[derive(Clone)]
enum SimEvent {
    /// A node learns that its sessions with another have changed.
    Look { at: usize, run: u64, peer: usize },
    /// An update arrives, unless its session has ended.
    Arrive { from: usize, to: usize, session: u64, number: u64, news: News },
    /// The sender receives the outcome.
    Answer { at: usize, run: u64, peer: usize, number: u64, delivery: Delivery },
}

fn id(node: usize) -> NodeId {
    NodeId::new(format!("n{node}")).unwrap()
}

fn pair(one: usize, other: usize) -> Pair {
    (one.min(other), one.max(other))
}

impl World {
    fn new(seed: u64) -> Self {
        let node = |run| Node {
            machine: Machine::new(run),
            run,
            is_up: true,
            servers: Vec::new(),
            watched: BTreeSet::new(),
        };
        let mut world = Self {
            random: Random::new(seed),
            now: 0,
            nodes: (1..=NODES as u64).map(node).collect(),
            sessions: BTreeMap::new(),
            events: BTreeMap::new(),
            numbers: 100,
            is_calm: false,
        };
        world.connect_all();
        world
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// A message delay, which occasionally exceeds the sender's timeout.
    fn delay(&mut self) -> u64 {
        let is_late = !self.is_calm && self.random.below(8) == 0;
        1 + self.random.below(if is_late { 4 * RETRY } else { 20 })
    }

    fn after(&mut self, delay: u64, happening: SimEvent) {
        let number = self.number();
        self.events.insert((self.now + delay, number), happening);
    }

    /// Runs a random operation or injects a fault.
    fn disturb(&mut self) {
        let node = self.random.index(NODES);
        let other = self.random.index(NODES);
        match self.random.below(20) {
            0 => self.restart(node),
            1 => self.stop(node),
            2..5 if node != other => self.cut(pair(node, other)),
            5 => {
                // A partition.
                let side = self.random.below(1 << NODES);
                let across = |(one, other): &Pair| (side >> one ^ side >> other) & 1 == 1;
                let cut: Vec<Pair> = self.sessions.keys().copied().filter(across).collect();
                cut.into_iter().for_each(|pair| self.cut(pair));
            }
            6..9 => self.connect_all(),
            _ => self.change(node),
        }
    }

    /// A server of the node joins or leaves a group, or ends.
    fn change(&mut self, at: usize) {
        let (choice, group) = (self.random.below(8), self.random.below(GROUPS));
        let (fresh, chosen) = (self.number(), self.random.index(SERVERS));
        let node = &mut self.nodes[at];
        if !node.is_up {
            return;
        }
        let group = ServerName::new(format!("g{group}")).unwrap();
        let server = node.servers.get(chosen).copied();
        let events = match (choice, server) {
            (0, Some(server)) => {
                node.servers.retain(|other| *other != server);
                node.machine.ended(server)
            }
            (1..4, Some(server)) => node.machine.leave(&group, server).into_iter().collect(),
            (_, server) => {
                let server = server.unwrap_or_else(|| {
                    node.servers.push(fresh);
                    fresh
                });
                node.machine.join(&group, server).unwrap().into_iter().collect()
            }
        };
        self.watch(at, events);
        self.publish(at);
    }

    fn watch(&mut self, at: usize, events: Vec<super::Event>) {
        for event in events {
            let seen = (event.group, event.who);
            let watched = &mut self.nodes[at].watched;
            let is_new = if event.joined { watched.insert(seen) } else { watched.remove(&seen) };
            assert!(is_new, "a change was reported twice");
        }
    }

    fn stop(&mut self, node: usize) {
        self.nodes[node].is_up = false;
        (0..NODES).for_each(|other| self.cut(pair(node, other)));
    }

    fn restart(&mut self, node: usize) {
        self.stop(node);
        let run = self.number();
        self.nodes[node] = Node {
            machine: Machine::new(run),
            run,
            is_up: true,
            servers: Vec::new(),
            watched: BTreeSet::new(),
        };
        self.connect_all();
    }

    fn cut(&mut self, pair: Pair) {
        if self.sessions.remove(&pair).is_some() {
            self.look(pair);
        }
    }

    fn connect_all(&mut self) {
        for one in 0..NODES {
            for other in one + 1..NODES {
                let are_up = self.nodes[one].is_up && self.nodes[other].is_up;
                if are_up && !self.sessions.contains_key(&(one, other)) {
                    let session = self.number();
                    self.sessions.insert((one, other), session);
                    self.look((one, other));
                }
            }
        }
    }

    /// Notifies both nodes of a change, with independent delays.
    fn look(&mut self, (one, other): Pair) {
        for (at, peer) in [(one, other), (other, one)] {
            let (delay, run) = (self.delay(), self.nodes[at].run);
            self.after(delay, SimEvent::Look { at, run, peer });
        }
    }

    /// Sends a node's pending updates.
    fn publish(&mut self, from: usize) {
        let run = self.nodes[from].run;
        for publication in self.nodes[from].machine.publish() {
            for to in (0..NODES).filter(|to| publication.to.contains(&id(*to))) {
                let Some(&session) = self.sessions.get(&pair(from, to)) else {
                    let delivery = Delivery::Failed;
                    let answer =
                        SimEvent::Answer { at: from, run, peer: to, number: publication.number, delivery };
                    self.after(RETRY, answer);
                    continue;
                };
                let copies = if self.is_calm { 1 } else { self.random.below(3) };
                let number = publication.number;
                for _ in 0..copies {
                    let delay = self.delay();
                    let news = publication.news.clone();
                    self.after(delay, SimEvent::Arrive { from, to, session, number, news });
                }
                // The sender times out.
                let delivery = Delivery::Failed;
                self.after(RETRY, SimEvent::Answer { at: from, run, peer: to, number, delivery });
            }
        }
    }

    fn happen(&mut self, happening: SimEvent) {
        match happening {
            SimEvent::Look { at, run, peer } if self.nodes[at].run == run => {
                let session = self.sessions.get(&pair(at, peer));
                let now = session.map(|_| Incarnation(self.nodes[peer].run));
                let events = self.nodes[at].machine.session(&id(peer), now);
                self.watch(at, events);
                self.publish(at);
            }
            SimEvent::Arrive { from, to, session, number, news }
                if self.sessions.get(&pair(from, to)) == Some(&session) =>
            {
                let run = self.nodes[from].run;
                let received = self.nodes[to].machine.receive(&id(from), Incarnation(run), news);
                self.watch(to, received.events);
                if self.is_calm || self.random.below(4) > 0 {
                    let (delay, delivery) = (self.delay(), Delivery::Has(received.has));
                    self.after(delay, SimEvent::Answer { at: from, run, peer: to, number, delivery });
                }
            }
            SimEvent::Answer { at, run, peer, number, delivery } if self.nodes[at].run == run => {
                self.nodes[at].machine.delivered(&id(peer), number, delivery);
                self.publish(at);
            }
            _ => {}
        }
    }

    fn pass(&mut self, time: u64) {
        self.now += time;
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= self.now) {
            let happening = entry.remove();
            self.happen(happening);
        }
    }

    /// Connects all running nodes, and delivers all messages.
    fn calm(&mut self) {
        self.is_calm = true;
        self.connect_all();
        for _ in 0..SETTLED_WITHIN {
            self.pass(1);
            if self.events.is_empty() {
                return;
            }
        }
        panic!("news are sent for ever");
    }

    fn check(&self) {
        for group in (0..GROUPS).map(|group| ServerName::new(format!("g{group}")).unwrap()) {
            let written = |node: &Node| node.machine.members_here(&group);
            let all: BTreeSet<u64> = self.nodes.iter().filter(|node| node.is_up).flat_map(written).collect();
            for node in self.nodes.iter().filter(|node| node.is_up) {
                let members = node.machine.members(&group);
                let known: BTreeSet<u64> = members.iter().map(|member| member.server).collect();
                assert_eq!((members.len(), &known), (all.len(), &all), "run {}", node.run);
                let watched = node.watched.iter().filter(|(name, _)| *name == group);
                assert!(watched.map(|(_, who)| who).eq(&members), "an event is missing");
            }
        }
    }
}

const SEEDS: u64 = 500;
const STEPS: usize = 300;
const NODES: usize = 5;
const GROUPS: u64 = 4;
/// The approximate number of concurrent servers per node.
const SERVERS: usize = 6;
/// Longer than the round trip of an update.
const RETRY: u64 = 50;
const SETTLED_WITHIN: u64 = 2_000;
