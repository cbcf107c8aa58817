//! The interface of a story: it starts nodes, sends commands, injects faults and observes the results.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use netcore::{Address, NodeId};
use sim::cores::{Environment, Network, Tcp};

use crate::event::Event;
use crate::liveness::Detector;
use crate::proto::{
    Affiliation, Command, Image, ImageId, Input, Machine, Outcome, Rule, Settings, Stats, Token,
};
use crate::ring_name::RingName;
use crate::view::Status;

use super::happening::Happening;
use super::network::Ix;
use super::node::{Disk, Node};
use super::oracle::{Knowledge, Oracle, Violation};
use super::report::Report;

/// Receives a run's events, with the virtual time in milliseconds.
pub type Trace = fn(u64, &str);

/// A simulated cluster, for custom scenarios.
///
/// Nodes are named by their numbers, from 0. Methods that take one panic if there is no such node.
#[derive(Debug)]
pub struct World {
    seed: u64,
    /// Its time is in milliseconds.
    pub(super) env: Environment<Happening>,
    pub(super) nodes: Vec<Node>,
    /// The first node of each id.
    pub(super) positions: BTreeMap<NodeId, Ix>,
    /// Nodes that share their id with another.
    pub(super) twins: Vec<Ix>,
    /// Whether there ever were any.
    pub(super) had_twins: bool,
    pub(super) network: Network,
    pub(super) tcp: Tcp,
    /// Frames that wait for a partition to end, with their senders and receivers.
    pub(super) stalled: Vec<(Ix, Ix, Bytes)>,
    /// The last second in which each direction was used, and its frames in that second.
    pub(super) sent: BTreeMap<(Ix, Ix), (u64, u32)>,
    pub(super) oracle: Oracle,
    pub(super) report: Report,
    /// What operations came to, in order.
    pub(super) outcomes: Vec<(Ix, Outcome)>,
    /// In percent.
    pub(super) store_failures: u64,
    /// Images on their way to disk.
    pub(super) writes: BTreeMap<u64, (ImageId, Image)>,
    pub(super) next_token: u64,
    /// Things that happened at the present moment.
    pub(super) happened: u32,
    /// Whether the run goes on until every tombstone is collected.
    pub(super) outlives_tombstones: bool,
    /// Whether to look into frames for rumours, which costs time.
    pub(super) counts_rumours: bool,
    /// A rule that no node keeps.
    pub(super) without: Option<Rule>,
    /// Every third node rejoins when it is started.
    pub(super) rejoins: bool,
}

impl World {
    /// An empty world. `seed` determines all randomness.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            seed,
            env: Environment::new(seed, None),
            nodes: Vec::new(),
            positions: BTreeMap::new(),
            twins: Vec::new(),
            had_twins: false,
            network: Network::new(false),
            tcp: Tcp { least: 1, spread: 15, timeout: 200, loss: 0 },
            stalled: Vec::new(),
            sent: BTreeMap::new(),
            oracle: Oracle::default(),
            report: Report { runs: 1, ..Report::default() },
            outcomes: Vec::new(),
            store_failures: 0,
            writes: BTreeMap::new(),
            next_token: 0,
            happened: 0,
            outlives_tombstones: false,
            counts_rumours: false,
            without: None,
            rejoins: false,
        }
    }

    /// Reports every event from now on.
    pub fn trace(&mut self, trace: Trace) {
        self.env.tracer = Some(trace);
    }

    /// Adds a node and starts it. Its clock is up to an hour off.
    ///
    /// # Errors
    ///
    /// [`Violation`], like every method that advances the simulation.
    pub fn add(&mut self, tune: impl FnOnce(&mut Settings)) -> Result<Ix, Violation> {
        let ix = self.nodes.len();
        let id = NodeId::new(format!("n{ix}")).expect("a short name");
        let mut settings = Settings::new(id, address(ix));
        settings.detector = Detector::none();
        tune(&mut settings);
        settings.rejoins |= self.rejoins && ix.is_multiple_of(3);
        if let Some(rule) = self.without {
            settings = settings.without(rule);
        }
        let skew_ms = self.random_skew_ms();
        self.positions.insert(settings.id.clone(), ix);
        self.nodes.push(Node::new(settings, skew_ms));
        self.start(ix)?;
        Ok(ix)
    }

    /// Starts a node a second time, at a different address, from a copy of its disk or from none.
    ///
    /// # Errors
    ///
    /// [`Violation`]
    pub fn add_twin(&mut self, of: Ix, with_disk: bool) -> Result<Ix, Violation> {
        let ix = self.nodes.len();
        let mut twin = Node::new(self.nodes[of].settings.clone(), self.random_skew_ms());
        twin.settings.address = address(ix);
        if with_disk {
            twin.disk.clone_from(&self.nodes[of].disk);
        }
        self.nodes.push(twin);
        self.twins.extend([of, ix]);
        self.had_twins = true;
        self.twins.sort_unstable();
        self.twins.dedup();
        self.start(ix)?;
        Ok(ix)
    }

    /// Up to an hour ahead or behind.
    pub(super) fn random_skew_ms(&mut self) -> i64 {
        self.env.random.below(2 * HOUR_MS as u64) as i64 - HOUR_MS
    }

    /// Restarts a crashed node from its disk, optionally with different settings.
    ///
    /// # Errors
    ///
    /// [`Violation`]
    pub fn restart(&mut self, ix: Ix, tune: impl FnOnce(&mut Settings)) -> Result<(), Violation> {
        tune(&mut self.nodes[ix].settings);
        self.start(ix)
    }

    pub(super) fn start(&mut self, ix: Ix) -> Result<(), Violation> {
        self.env.trace(|| format!("{ix} starts"));
        let now = self.time(ix);
        let seed = self.env.random.bits();
        let node = &mut self.nodes[ix];
        node.boot += 1;
        let stored = node.disk.as_ref().and_then(|disk| disk.affiliation().last_ring());
        // An operator who let it join another ring configures it so.
        if let (Some(stored), Some(configured)) = (stored, &mut node.settings.ring) {
            configured.clone_from(stored);
        }
        match Machine::new(node.settings.clone(), node.disk.clone(), seed, now) {
            Ok(machine) => node.machine = Some(machine),
            Err(error) => return Err(self.violation(format!("node {ix} does not start: {error}"))),
        }
        self.oracle.restarted(ix);
        self.carry_out(ix)
    }

    /// Kills a node and all its sessions.
    pub fn crash(&mut self, ix: Ix, disk: Disk) {
        self.env.trace(|| format!("{ix} crashes, disk {disk:?}"));
        for other in self.peers(ix).collect::<Vec<_>>() {
            self.reset(ix, other);
        }
        self.nodes[ix].crash(disk);
        self.count_losses();
    }

    /// What no node in the ring knows any more, and no disk of one that will be again, may be gone.
    pub(super) fn count_losses(&mut self) {
        let is_in = |affiliation: &Affiliation| affiliation.ring().is_some();
        let known = self.nodes.iter().filter_map(|node| match &node.machine {
            Some(machine) => {
                is_in(machine.affiliation()).then(|| Knowledge::of(machine.context(), machine.retired()))
            }
            None => {
                let image = node.disk.as_ref().filter(|image| is_in(image.affiliation()))?;
                Some(Knowledge::of(image.context(), image.retired()))
            }
        });
        let known: Vec<_> = known.collect();
        self.oracle.lost(&known);
    }

    /// Freezes a node. Its inbox takes 64 frames meanwhile.
    pub fn pause(&mut self, ix: Ix, ms: u64) {
        self.nodes[ix].paused_until = self.env.now + ms;
        self.env.after(ms, Happening::Resume { node: ix });
    }

    /// Sets the skew of a node's wall clock.
    pub fn set_skew(&mut self, ix: Ix, ahead_ms: i64) {
        self.nodes[ix].skew_ms = ahead_ms;
    }

    /// Sends a command to a node. Its result appears in [`outcomes`](Self::outcomes).
    ///
    /// # Errors
    ///
    /// [`Violation`]
    pub fn command(&mut self, ix: Ix, command: Command) -> Result<(), Violation> {
        self.env.trace(|| format!("{ix} is asked: {command:?}"));
        let token = Token(self.next_token);
        self.next_token += 1;
        self.input(ix, Input::Command { token, command })
    }

    /// Advances the simulation by `ms`.
    ///
    /// # Errors
    ///
    /// [`Violation`]
    pub fn run_for(&mut self, ms: u64) -> Result<(), Violation> {
        self.run_until(self.env.now + ms)
    }

    /// Runs until all nodes in the ring agree, and returns how long that took, in virtual milliseconds.
    ///
    /// # Errors
    ///
    /// [`Violation`], also if they do not within `within_ms`.
    pub fn settle(&mut self, within_ms: u64) -> Result<u64, Violation> {
        let start = self.env.now;
        while self.env.now < start + within_ms {
            self.run_for(25)?;
            if self.is_agreed() {
                return Ok(self.env.now - start);
            }
        }
        let states = self.running().map(|(ix, machine)| {
            let members = machine.members().map(|member| format!("{}:{:?}", member.id, member.status));
            format!(
                "\n  {ix} {:?} {:?} {:?}",
                machine.affiliation(),
                machine.hashes(),
                members.collect::<Vec<_>>()
            )
        });
        let states: Vec<_> = states.collect();
        Err(self.violation(format!("no agreement within {within_ms} ms:{}", states.concat())))
    }

    /// Whether all nodes of each ring have the same roster, and its members are exactly these nodes, all heard from.
    #[must_use]
    pub fn is_agreed(&self) -> bool {
        let rings: BTreeSet<_> =
            self.running().filter_map(|(_, machine)| machine.affiliation().ring()).collect();
        rings.into_iter().all(|ring| self.is_agreed_in(ring))
    }

    fn is_agreed_in(&self, ring: &RingName) -> bool {
        let in_ring: Vec<_> =
            self.running().filter(|(_, machine)| machine.affiliation().ring() == Some(ring)).collect();
        let Some((_, any)) = in_ring.first() else { return true };
        let agree = in_ring.iter().all(|(_, machine)| machine.hashes() == any.hashes());
        let heard = any.members().all(|member| member.status != Status::Joining);
        let ids: BTreeSet<_> = in_ring.iter().map(|(ix, _)| self.nodes[*ix].id.clone()).collect();
        agree && heard && any.members().map(|member| member.id).collect::<BTreeSet<_>>() == ids
    }

    /// Checks that the nodes in the ring hold exactly the writes that no later write replaced.
    ///
    /// # Errors
    ///
    /// [`Violation`]
    pub fn check(&self) -> Result<(), Violation> {
        self.oracle.check_end(&self.running()).map_err(|what| self.violation(what))
    }

    /// The nodes that run, by number.
    pub fn running(&self) -> impl Iterator<Item = (Ix, &Machine)> + Clone {
        self.nodes.iter().enumerate().filter_map(|(ix, node)| Some((ix, node.machine.as_ref()?)))
    }

    /// A node's id.
    #[must_use]
    pub fn id(&self, ix: Ix) -> &NodeId {
        &self.nodes[ix].id
    }

    /// The events that a node has emitted, in order.
    #[must_use]
    pub fn events(&self, ix: Ix) -> &[Event] {
        &self.nodes[ix].events
    }

    /// The results of commands, in order, with the nodes that ran them.
    #[must_use]
    pub fn outcomes(&self) -> &[(Ix, Outcome)] {
        &self.outcomes
    }

    /// The statistics so far.
    #[must_use]
    pub fn report(&self) -> Report {
        let mut report = self.report;
        report.events = self.oracle.events();
        let sum = |of: fn(&Stats) -> u64| self.running().map(|(_, machine)| of(&machine.stats())).sum();
        report.divergences = sum(|stats| stats.divergences);
        report.collected = sum(|stats| stats.collected);
        report.retired = sum(|stats| stats.retired);
        report.below_floor = sum(|stats| stats.below_floor);
        let actors = self.running().map(|(_, machine)| machine.context().clock().len() as u64);
        report.actors = actors.max().unwrap_or(0);
        report
    }

    pub(super) fn violation(&self, what: String) -> Violation {
        Violation { seed: self.seed, what }
    }
}

/// The default listen address of node `ix`.
#[must_use]
pub fn address(ix: Ix) -> Address {
    Address::new("10.0.0.1", 1_000 + ix as u16).expect("a well-formed address")
}

pub(super) const HOUR_MS: i64 = 3_600_000;
