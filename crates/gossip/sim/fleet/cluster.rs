//! The nodes, their links, and how their time passes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use netcore::{Address, NodeId};
use sim::cores::{Environment, Fate, Link, Network, Tcp};

use super::{Spread, Traffic};
use crate::event::Event;
use crate::liveness::{Never, RemovalPolicy};
use crate::proto::{
    Action, Command, DialError, DialId, ImageId, Input, Insertion, Machine, Now, Settings, SteadyRing, Token,
};
use crate::ring_name::RingName;
use crate::view::{Member, Status};

/// A number of nodes, each with its own machine.
#[derive(Debug)]
pub struct Fleet {
    pub(super) nodes: Vec<Node>,
    /// Which node is where, by port.
    ports: BTreeMap<u16, usize>,
    pub(super) env: Environment<Happening>,
    pub(super) network: Network,
    tcp: Tcp,
    traffic: Traffic,
    /// The node that everyone is to hear of, and when each has.
    awaited: Option<(NodeId, BTreeSet<usize>)>,
    /// The one side of a partition; empty if there is none.
    pub(super) apart: BTreeSet<usize>,
    /// Those that run no more.
    pub(super) dead: BTreeSet<usize>,
    removed: BTreeSet<NodeId>,
}

#[derive(Debug)]
pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) machine: Machine,
    pub(super) wished: BTreeSet<usize>,
    /// When the machine is woken.
    pub(super) wake_ms: Option<u64>,
    /// Until when its network card is busy with what it sent.
    sending_until_us: u64,
    /// What waits until it runs again, while it stands still.
    pub(super) waiting: Option<VecDeque<Input>>,
}

/// Something that happens at a time.
#[derive(Debug)]
pub(super) enum Happening {
    Arrive { from: usize, to: usize, connection: Link, bytes: Bytes },
    Wake { node: usize },
    Break { a: usize, b: usize, connection: Link },
    Connect { from: usize, to: usize },
    Dialed { node: usize, dial: DialId, to: Option<usize> },
    Stored { node: usize, image: ImageId },
    Resume { node: usize },
}

// What can be done with it.
impl Fleet {
    /// A converged ring, in which every pair of nodes has a session. `loss` is in percent of packets.
    #[must_use]
    pub fn settled(nodes: usize, loss: u64, seed: u64) -> Self {
        Self::settled_under(&(Arc::new(Never) as Arc<dyn RemovalPolicy>), nodes, loss, seed)
    }

    /// A converged ring with this removal policy.
    #[must_use]
    pub fn settled_under(policy: &Arc<dyn RemovalPolicy>, nodes: usize, loss: u64, seed: u64) -> Self {
        let settings = |ix| Settings { removal: Arc::clone(policy), ..settings(ix) };
        let settings: Vec<_> = (0..nodes).map(settings).collect();
        let calm = SteadyRing::new(ring(), &settings, time(0));
        let mut fleet = Self::new(loss, seed);
        for settings in settings {
            let machine = Machine::steady(settings.clone(), &calm, fleet.env.random.bits(), time(0));
            fleet.add(settings, machine);
        }
        for node in 0..nodes {
            fleet.nodes[node].wished.extend((0..nodes).filter(|other| *other != node));
            fleet.carry_out(node);
        }
        fleet
    }

    /// Newly started nodes that know no peers. Each founds the ring.
    #[must_use]
    pub fn strangers(nodes: usize, loss: u64, seed: u64) -> Self {
        let mut fleet = Self::new(loss, seed);
        for settings in (0..nodes).map(settings) {
            let settings = Settings { ring: Some(ring()), ..settings };
            let machine = Machine::new(settings.clone(), None, fleet.env.random.bits(), time(0));
            fleet.add(settings, machine.expect("a node without a state starts"));
        }
        for a in 0..nodes {
            for b in a + 1..nodes {
                fleet.network.set(a, b, false);
            }
            fleet.carry_out(a);
        }
        fleet.run_for(FOUNDING_MS);
        fleet
    }

    /// Advances virtual time.
    pub fn run_for(&mut self, ms: u64) {
        let end_us = self.env.now + ms * 1_000;
        while let Some(happening) = self.env.next_until(end_us) {
            self.happen(happening);
        }
    }

    /// Makes a node insert an unreachable member, and waits until every node has it. `None` if that takes over a
    /// minute.
    pub fn insert(&mut self, by: usize) -> Option<Spread> {
        let before = self.traffic;
        let began_us = self.env.now;
        let id = NodeId::new(format!("x{}", self.env.number())).expect("a short name");
        let insertion = Insertion::new(id.clone(), Address::new("10.9.9.9", 9).expect("a host and a port"));
        self.awaited = Some((id, (0..self.nodes.len()).collect()));
        self.command(by, Command::Insert { nodes: vec![insertion], force: false });
        let all_ms =
            self.wait(began_us, |fleet| fleet.awaited.as_ref().is_some_and(|(_, left)| left.is_empty()))?;
        self.awaited = None;
        self.run_for(AFTERMATH_MS);
        Some(Spread { all_ms, traffic: self.traffic - before })
    }

    /// Makes every node meet the first at the same moment, and waits until every node has heard from all. `None` if that
    /// takes over a minute.
    pub fn bootstrap(&mut self) -> Option<Spread> {
        let before = self.traffic;
        let began_us = self.env.now;
        for node in 1..self.nodes.len() {
            self.command(node, Command::Meet { address: address(0), expected: None });
        }
        let all_ms = self.wait(began_us, Self::is_whole)?;
        Some(Spread { all_ms, traffic: self.traffic - before })
    }

    /// The traffic so far.
    #[must_use]
    pub fn traffic(&self) -> Traffic {
        self.traffic
    }

    /// The members that some node saw removed.
    #[must_use]
    pub fn removed(&self) -> &BTreeSet<NodeId> {
        &self.removed
    }

    /// Whether all running nodes have heard from each other, and have the same roster.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        let living = || self.nodes.iter().enumerate().filter(|(ix, _)| !self.dead.contains(ix));
        let Some(first) = living().map(|(_, node)| &node.machine).next() else { return true };
        let was_heard = |member: &Member| member.status != Status::Joining;
        living().all(|(_, node)| node.machine.hashes() == first.hashes())
            && first.members().filter(was_heard).count() == living().count()
    }
}

// How its time passes.
impl Fleet {
    fn new(loss: u64, seed: u64) -> Self {
        Self {
            nodes: Vec::new(),
            ports: BTreeMap::new(),
            env: Environment::new(seed, None),
            network: Network::new(true),
            tcp: Tcp::in_microseconds(loss, DELAY_MS),
            traffic: Traffic::default(),
            awaited: None,
            apart: BTreeSet::new(),
            dead: BTreeSet::new(),
            removed: BTreeSet::new(),
        }
    }

    fn add(&mut self, settings: Settings, machine: Machine) {
        self.ports.insert(settings.address.port(), self.nodes.len());
        let (wished, wake_ms, sending_until_us, waiting) = Default::default();
        self.nodes.push(Node { id: settings.id, machine, wished, wake_ms, sending_until_us, waiting });
    }

    fn wait(&mut self, began_us: u64, holds: impl Fn(&Self) -> bool) -> Option<u64> {
        while self.env.now < began_us + PATIENCE_US {
            self.run_for(LOOK_MS);
            if holds(self) {
                return Some((self.env.now - began_us) / 1_000);
            }
        }
        None
    }

    pub(super) fn time(&self) -> Now {
        time(self.env.now / 1_000)
    }

    fn command(&mut self, node: usize, command: Command) {
        let token = Token(self.env.number());
        self.give(node, Input::Command { token, command });
    }

    pub(super) fn give(&mut self, node: usize, input: Input) {
        let now = self.time();
        if self.dead.contains(&node) {
            return;
        }
        if let Some(waiting) = &mut self.nodes[node].waiting {
            return waiting.push_back(input);
        }
        self.nodes[node].machine.handle(input, now);
        self.carry_out(node);
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Arrive { from, to, connection, bytes } => {
                if self.network.session(from, to) == Some(connection) {
                    let from = self.nodes[from].id.clone();
                    self.give(to, Input::Frame { from, bytes });
                }
            }
            Happening::Wake { node } => {
                let now = self.time();
                let runs = self.nodes[node].waiting.is_none() && !self.dead.contains(&node);
                if runs && self.nodes[node].wake_ms.take_if(|at| *at <= now.mono_ms).is_some() {
                    self.nodes[node].machine.wake(now);
                    self.carry_out(node);
                }
            }
            Happening::Break { a, b, connection } => {
                if self.network.session(a, b) == Some(connection) && self.network.set(a, b, false) {
                    let (of_a, of_b) = (self.nodes[a].id.clone(), self.nodes[b].id.clone());
                    self.give(a, Input::Down { id: of_b });
                    self.give(b, Input::Down { id: of_a });
                    self.connect(a, b);
                }
            }
            Happening::Connect { from, to } => self.redial(from, to),
            Happening::Dialed { node, dial, to } => {
                let result = match to {
                    Some(to) if to == node => Err(DialError::Myself),
                    Some(to) => {
                        self.link(node, to);
                        Ok(self.nodes[to].id.clone())
                    }
                    None => Err(DialError::Failed { reason: "nobody answers".to_owned() }),
                };
                self.give(node, Input::Dialed { dial, result });
            }
            Happening::Stored { node, image } => self.give(node, Input::Stored { image, result: Ok(()) }),
            Happening::Resume { node } => self.resume(node),
        }
    }

    pub(super) fn connect(&mut self, from: usize, to: usize) {
        let took_us = self.tcp.connect_us(&mut self.env.random);
        self.env.after(took_us, Happening::Connect { from, to });
    }

    pub(super) fn link(&mut self, a: usize, b: usize) {
        if self.network.set(a, b, true) {
            let (of_a, of_b) = (self.nodes[a].id.clone(), self.nodes[b].id.clone());
            self.give(a, Input::Up { id: of_b });
            self.give(b, Input::Up { id: of_a });
        }
    }

    /// Sees to it that a node is woken when it wants to be.
    pub(super) fn rouse(&mut self, node: usize) {
        let Some(due_ms) = self.nodes[node].machine.deadline_ms() else { return };
        let at_ms = due_ms.max(self.env.now / 1_000 + 1);
        if self.nodes[node].wake_ms.is_none_or(|wake_ms| at_ms < wake_ms) {
            self.nodes[node].wake_ms = Some(at_ms);
            self.env.at(at_ms * 1_000, Happening::Wake { node });
        }
    }

    pub(super) fn carry_out(&mut self, node: usize) {
        while let Some(action) = self.nodes[node].machine.poll_action() {
            self.act(node, action);
        }
        self.rouse(node);
    }

    fn act(&mut self, node: usize, action: Action) {
        match action {
            Action::Send { to, bytes, .. } => {
                if let Some(to) = self.index(&to) {
                    self.send(node, to, bytes);
                }
            }
            Action::Connect { address, .. } => {
                if let Some(to) = self.ports.get(&address.port()).copied() {
                    self.nodes[node].wished.insert(to);
                    if self.network.session(node, to).is_none() {
                        self.connect(node, to);
                    }
                }
            }
            Action::Dial { dial, address, .. } => {
                let took_us = self.tcp.connect_us(&mut self.env.random);
                let to = self.ports.get(&address.port()).copied();
                self.env.after(took_us, Happening::Dialed { node, dial, to });
            }
            Action::Store { image, .. } => {
                self.env.within(1_000, STORE_SPREAD_US, Happening::Stored { node, image });
            }
            Action::Disconnect { id, .. } => {
                if let Some(to) = self.index(&id) {
                    self.nodes[node].wished.remove(&to);
                }
            }
            Action::Emit(Event::Removed { id, .. }) => drop(self.removed.insert(id)),
            Action::Publish(_) => {
                if let Some((id, left)) = &mut self.awaited
                    && self.nodes[node].machine.is_member(id)
                {
                    left.remove(&node);
                }
            }
            _ => {}
        }
    }

    fn send(&mut self, from: usize, to: usize, bytes: Bytes) {
        let Some(connection) = self.network.session(from, to) else { return };
        self.traffic.count(&bytes);
        if self.is_cut(from, to) {
            return;
        }
        let sender = &mut self.nodes[from];
        sender.sending_until_us = sender.sending_until_us.max(self.env.now) + bytes.len() as u64 / BYTES_A_US;
        match self.tcp.send(&mut self.network, from, to, sender.sending_until_us, &mut self.env.random) {
            Fate::Arrives(at_us) => self.env.at(at_us, Happening::Arrive { from, to, connection, bytes }),
            Fate::Breaks(at_us) => self.env.at(at_us, Happening::Break { a: from, b: to, connection }),
        }
    }

    fn index(&self, id: &NodeId) -> Option<usize> {
        id.as_str().strip_prefix('n')?.parse().ok()
    }
}

fn settings(ix: usize) -> Settings {
    let settings = Settings::new(NodeId::new(format!("n{ix}")).expect("a short name"), address(ix));
    // As long on the wire as a real fingerprint.
    Settings { layout: u64::MAX / 3, ..settings }
}

/// Where a node listens.
fn address(ix: usize) -> Address {
    let port = u16::try_from(1_000 + ix).expect("fewer nodes than ports");
    Address::new("10.0.0.1", port).expect("a host and a port")
}

fn ring() -> RingName {
    RingName::new("clusterluck").expect("a short name")
}

fn time(mono_ms: u64) -> Now {
    Now { mono_ms, wall_ms: START_WALL_MS + mono_ms }
}

/// The simulated year is 2026.
const START_WALL_MS: u64 = 1_780_000_000_000;

/// How long nodes that were just started are left alone.
const FOUNDING_MS: u64 = 100;

/// How long a change may take to spread.
const PATIENCE_US: u64 = 60_000_000;

/// How often it is looked for.
const LOOK_MS: u64 = 1;

/// How long what is left of a change is counted: rumours die down within a second.
const AFTERMATH_MS: u64 = 1_000;

/// A write takes 1 to 10 ms.
const STORE_SPREAD_US: u64 = 9_000;

/// What a network card of 1 Gbit/s sends in a microsecond.
const BYTES_A_US: u64 = 125;

/// What a packet takes through a data centre, from and to.
const DELAY_MS: (u64, u64) = (0, 15);
