//! Updates are lost, delayed and duplicated while sessions break and nodes restart. All nodes must converge.

use std::collections::BTreeSet;
use std::convert::Infallible;

use netcore::{Incarnation, ServerName};
use sim::Seeds;
use sim::cores::{Environment, Link, Network, id};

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

struct World {
    env: Environment<SimEvent>,
    network: Network,
    nodes: Vec<Node>,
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
    Arrive { from: usize, to: usize, session: Link, number: u64, news: News },
    /// The sender receives the outcome.
    Answer { at: usize, run: u64, peer: usize, number: u64, delivery: Delivery },
}

fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (0..NODES).flat_map(|one| (one + 1..NODES).map(move |other| (one, other)))
}

impl Node {
    fn new(run: u64) -> Self {
        Self { machine: Machine::new(run), run, is_up: true, servers: Vec::new(), watched: BTreeSet::new() }
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut env = Environment::new(seed, None);
        let nodes = (0..NODES).map(|_| Node::new(env.number())).collect();
        let mut world = Self { env, network: Network::new(false), nodes, is_calm: false };
        world.connect_all();
        world
    }

    /// A message delay, which occasionally exceeds the sender's timeout.
    fn delay(&mut self) -> u64 {
        let is_late = !self.is_calm && self.env.random.below(8) == 0;
        1 + self.env.random.below(if is_late { 4 * RETRY } else { 20 })
    }

    /// Runs a random operation or injects a fault.
    fn disturb(&mut self) {
        let node = self.env.random.index(NODES);
        let other = self.env.random.index(NODES);
        match self.env.random.below(20) {
            0 => self.restart(node),
            1 => self.stop(node),
            2..5 if node != other => self.set(node, other, false),
            5 => {
                // A partition.
                let side = self.env.random.below(1 << NODES);
                let across = |(one, other): &(usize, usize)| (side >> one ^ side >> other) & 1 == 1;
                pairs().filter(across).for_each(|(one, other)| self.set(one, other, false));
            }
            6..9 => self.connect_all(),
            _ => self.change(node),
        }
    }

    /// A server of the node joins or leaves a group, or ends.
    fn change(&mut self, at: usize) {
        let (choice, group) = (self.env.random.below(8), self.env.random.below(GROUPS));
        let (fresh, chosen) = (self.env.number(), self.env.random.index(SERVERS));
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
        (0..NODES).for_each(|other| self.set(node, other, false));
    }

    fn restart(&mut self, node: usize) {
        self.stop(node);
        self.nodes[node] = Node::new(self.env.number());
        self.connect_all();
    }

    fn connect_all(&mut self) {
        for (one, other) in pairs() {
            self.set(one, other, self.nodes[one].is_up && self.nodes[other].is_up);
        }
    }

    /// Connects or disconnects two nodes, and notifies both of a change with independent delays.
    fn set(&mut self, one: usize, other: usize, is_up: bool) {
        if self.network.set(one, other, is_up) {
            for (at, peer) in [(one, other), (other, one)] {
                let (delay, run) = (self.delay(), self.nodes[at].run);
                self.env.after(delay, SimEvent::Look { at, run, peer });
            }
        }
    }

    /// Sends a node's pending updates.
    fn publish(&mut self, from: usize) {
        let run = self.nodes[from].run;
        for publication in self.nodes[from].machine.publish() {
            for to in (0..NODES).filter(|to| publication.to.contains(&id(*to))) {
                let Some(session) = self.network.session(from, to) else {
                    let delivery = Delivery::Failed;
                    let answer =
                        SimEvent::Answer { at: from, run, peer: to, number: publication.number, delivery };
                    self.env.after(RETRY, answer);
                    continue;
                };
                let copies = if self.is_calm { 1 } else { self.env.random.below(3) };
                let number = publication.number;
                for _ in 0..copies {
                    let delay = self.delay();
                    let news = publication.news.clone();
                    self.env.after(delay, SimEvent::Arrive { from, to, session, number, news });
                }
                // The sender times out.
                let delivery = Delivery::Failed;
                self.env.after(RETRY, SimEvent::Answer { at: from, run, peer: to, number, delivery });
            }
        }
    }

    fn happen(&mut self, happening: SimEvent) {
        match happening {
            SimEvent::Look { at, run, peer } if self.nodes[at].run == run => {
                let session = self.network.session(at, peer);
                let now = session.map(|_| Incarnation(self.nodes[peer].run));
                let events = self.nodes[at].machine.session(&id(peer), now);
                self.watch(at, events);
                self.publish(at);
            }
            SimEvent::Arrive { from, to, session, number, news }
                if self.network.session(from, to) == Some(session) =>
            {
                let run = self.nodes[from].run;
                let received = self.nodes[to].machine.receive(&id(from), Incarnation(run), news);
                self.watch(to, received.events);
                if self.is_calm || self.env.random.below(4) > 0 {
                    let (delay, delivery) = (self.delay(), Delivery::Has(received.has));
                    self.env.after(delay, SimEvent::Answer { at: from, run, peer: to, number, delivery });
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
        let end = self.env.now + time;
        while let Some(happening) = self.env.next_until(end) {
            self.happen(happening);
        }
    }

    /// Connects all running nodes, and delivers all messages.
    fn calm(&mut self) {
        self.is_calm = true;
        self.connect_all();
        for _ in 0..SETTLED_WITHIN {
            self.pass(1);
            if self.env.pending().next().is_none() {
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
