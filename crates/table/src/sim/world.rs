//! Virtual time, the network, and the lifecycle of the nodes.

use std::collections::{BTreeMap, BTreeSet};

use sim::cores::{Environment, Link, Network, id};

use super::clients::{Call, FIELDS, Memory, ROWS};
use super::holders::Guarded;
use super::host::{Disk, Host};
use super::network::Sent;
use super::oracle::{Oracle, Violation};
use super::rebalancing::Origin;
use super::report::Report;
use super::{Scenario, Story};
use crate::key::Key;
use crate::proto::{Input, Placement};

/// A node, by its number.
pub(super) type Ix = usize;

/// A scheduled event.
#[expect(clippy::large_enum_variant, reason = "a simulation has memory enough")]
pub(super) enum Happening {
    Call,
    /// A lock holder takes a step.
    Act,
    /// A node learns of a ring.
    News {
        node: Ix,
        version: usize,
    },
    /// A message arrives, if its session still exists.
    Arrival {
        sent: Sent,
        link: Link,
    },
    /// A node notices that a session has begun or ended.
    Link {
        node: Ix,
        peer: Ix,
        link: Link,
    },
    Stored {
        node: Ix,
        run: u64,
    },
    Tick {
        node: Ix,
        run: u64,
    },
    Trouble,
    Boot(Ix),
    /// A node that was alone discovers the others.
    Company(Ix),
    Heal(Ix, Ix),
    Empty(Ix),
    /// The faults end.
    Quiet,
    /// Checks whether all replicas are equal.
    Look,
}

pub(super) struct World {
    pub(super) scenario: Scenario,
    pub(super) env: Environment<Happening>,
    pub(super) hosts: Vec<Option<Host>>,
    pub(super) disks: Vec<Disk>,
    /// Earlier states of the disks.
    pub(super) backups: Vec<Disk>,
    /// Nodes whose disks are full.
    pub(super) full: BTreeSet<Ix>,
    /// Nodes whose clocks are wrong when they start next.
    pub(super) misled: BTreeSet<Ix>,
    /// The runs whose wrong clock is not detected yet, with their node and their start.
    pub(super) undetected: BTreeMap<u64, (Ix, u64)>,
    /// When each node started last.
    pub(super) booted_us: [u64; NODES],
    /// Nodes that have lost their disks, and consider themselves the only replicas until they reach another node.
    pub(super) alone: BTreeSet<Ix>,
    /// The node that is permanently dead.
    pub(super) dead: Option<Ix>,
    pub(super) network: Network,
    /// Messages that wait at their senders for the next session. Their receiver may have been restarted by then.
    pub(super) unsent: Vec<Sent>,
    /// The history of each row's replica set.
    pub(super) rings: Vec<[Vec<Ix>; 2]>,
    pub(super) placements: Vec<Placement>,
    /// Counts how often the replicas of each row had changed by then.
    pub(super) eras: Vec<[u64; 2]>,
    /// The index of the ring that each node knows.
    pub(super) known: Vec<usize>,
    pub(super) keys: [Vec<Key>; 2],
    pub(super) calls: Vec<Call>,
    pub(super) memory: Memory,
    pub(super) guarded: Guarded,
    pub(super) oracle: Oracle,
    pub(super) report: Report,
    pub(super) is_quiet: bool,
    /// The ring before the changes that were unfinished when the last request began.
    pub(super) rebalancing_from: Option<usize>,
    pub(super) is_settled: bool,
}

impl World {
    pub(super) fn new(scenario: Scenario) -> Self {
        let key =
            |row| FIELDS.iter().map(move |field| Key::field(row, field).expect("well-formed")).collect();
        let keys = ROWS.map(key);
        let mut world = Self {
            scenario,
            env: Environment::new(scenario.seed, scenario.trace),
            hosts: std::iter::repeat_with(|| None).take(NODES).collect(),
            disks: vec![Disk::new(); NODES],
            backups: vec![Disk::new(); NODES],
            full: BTreeSet::new(),
            misled: BTreeSet::new(),
            undetected: BTreeMap::new(),
            booted_us: [0; NODES],
            alone: BTreeSet::new(),
            dead: None,
            network: Network::new(true),
            unsent: Vec::new(),
            rings: vec![FIRST_RING.map(Vec::from)],
            placements: vec![place(&keys, &FIRST_RING.map(Vec::from))],
            eras: vec![[0, 0]],
            known: vec![0; NODES],
            keys,
            calls: Vec::new(),
            memory: Memory::new(),
            guarded: Guarded::default(),
            oracle: Oracle::default(),
            report: Report { runs: 1, ..Report::default() },
            is_quiet: false,
            rebalancing_from: None,
            is_settled: false,
        };
        world.oracle.rebalancing.has_faults = scenario.story == Story::Storms;
        if scenario.is_resizing {
            let copies = 1 + world.env.random.index(5);
            let ring = [(0..copies).collect(), (1..=copies).collect()];
            (world.placements, world.rings) = (vec![place(&world.keys, &ring)], vec![ring]);
        }
        (0..NODES).for_each(|node| world.boot(node));
        world
    }

    pub(super) fn run(mut self) -> Result<Report, Violation> {
        self.begin_calls();
        self.begin_holders();
        self.env.after(100_000, Happening::Trouble);
        self.env.after(QUIET_AT_US, Happening::Quiet);
        while let Some(happening) = self.env.next_until(u64::MAX) {
            self.happen(happening);
            if self.oracle.found.is_some() || (self.is_settled && self.are_answered()) {
                break;
            }
        }
        match self.oracle.found {
            None => Ok(self.report.with_exceptions(&self.oracle.excused, &self.guarded.fencing)),
            Some(what) => Err(Violation { seed: self.scenario.seed, what }),
        }
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Call => self.call(),
            Happening::Act => self.act(),
            Happening::News { node, version } => {
                if self.known[node] < version {
                    self.leap(node, version);
                    self.input(node, Input::Place(self.placement(version)));
                }
            }
            Happening::Arrival { sent, link } => self.arrive(sent, link),
            Happening::Link { node, peer, link } => self.notice(node, peer, link),
            Happening::Stored { node, run } if self.is_running(node, run) => self.stored(node),
            Happening::Tick { node, run } if self.is_running(node, run) => self.ticked(node),
            Happening::Stored { .. } | Happening::Tick { .. } => {}
            Happening::Trouble => self.trouble(),
            Happening::Boot(node) => {
                if self.hosts[node].is_none() {
                    self.boot(node);
                    if self.alone.contains(&node) {
                        self.env.within(0, 400_000, Happening::Company(node));
                    } else {
                        (0..NODES).filter(|peer| *peer != node).for_each(|peer| self.connect(node, peer));
                    }
                }
            }
            Happening::Company(node) => {
                if self.alone.remove(&node) {
                    self.input(node, Input::Place(self.placement(self.known[node])));
                    // It connects to its peers one by one.
                    for peer in (0..NODES).filter(|peer| *peer != node) {
                        self.env.within(0, 400_000, Happening::Heal(node, peer));
                    }
                }
            }
            Happening::Heal(one, other) => self.connect(one, other),
            Happening::Empty(node) => drop(self.full.remove(&node)),
            Happening::Quiet => self.quiet(),
            Happening::Look => self.look(),
        }
    }

    /// A node learns of a later ring, and of none in between.
    fn leap(&mut self, node: Ix, version: usize) {
        let known = std::mem::replace(&mut self.known[node], version);
        for (row, keys) in self.keys.iter().enumerate() {
            let holds = |version: &usize| self.rings[*version][row].contains(&node);
            let missed =
                (known + 1..version).filter(|between| holds(&known) && holds(&version) && !holds(between));
            self.oracle
                .rebalancing
                .skipped
                .extend(missed.map(|between| (keys[0].partition(), self.eras[between][row])));
        }
    }

    /// The circumstances of a request for a row that begins now at `node`.
    pub(super) fn origin(&mut self, node: Ix, row: usize) -> Origin {
        // What an operator sees: every node is up, has the ring, and reports nothing behind or leaving.
        let is_done = |node: Ix| {
            let counts = self.hosts[node].as_ref().map(|host| host.machine.counts());
            self.known[node] + 1 == self.rings.len()
                && counts.is_some_and(|counts| counts.behind + counts.leaving == 0)
        };
        self.rebalancing_from = self.rebalancing_from.filter(|_| !(0..NODES).all(is_done));
        let (partition, era) = (self.keys[row][0].partition(), self.eras[self.known[node]][row]);
        Origin { begun_us: self.env.now, partition, era, is_rebalancing: self.rebalancing_from.is_some() }
    }

    pub(super) fn is_running(&self, node: Ix, run: u64) -> bool {
        self.hosts[node].as_ref().is_some_and(|host| host.run == run)
    }

    /// The placement of one ring in the history.
    pub(super) fn placement(&self, version: usize) -> Placement {
        self.placements[version].clone().among((0..NODES).map(id))
    }

    /// The placement that a node assumes when it starts.
    pub(super) fn first_placement(&self, node: Ix) -> Placement {
        if self.alone.contains(&node) {
            return place(&self.keys, &[vec![node], vec![node]]);
        }
        self.placement(self.known[node])
    }

    fn quiet(&mut self) {
        self.is_quiet = true;
        self.full.clear();
        for node in 0..NODES {
            self.env.after(0, Happening::Boot(node));
            self.env.after(1_000, Happening::News { node, version: self.rings.len() - 1 });
            for peer in 0..node {
                self.env.after(2_000, Happening::Heal(node, peer));
            }
        }
        self.env.after(10_000, Happening::Look);
    }

    /// The final replicas of a row, without the dead node.
    pub(super) fn living_replicas(&self, row: usize) -> Vec<Ix> {
        let replicas = &self.rings.last().expect("there is a ring")[row];
        replicas.iter().copied().filter(|node| self.dead != Some(*node)).collect()
    }

    /// Checks that the replicas of each row are equal, and that no other node has data. A former replica may remain if it cannot
    /// hand off to a dead node.
    pub(super) fn look(&mut self) {
        let machines =
            || self.hosts.iter().enumerate().filter_map(|(node, host)| Some((node, &host.as_ref()?.machine)));
        let is_equal = ROWS.iter().enumerate().all(|(row, _)| {
            let partition = self.keys[row][0].partition();
            let copies = machines().map(|(node, machine)| {
                let mut copies = machine.fingerprints();
                (node, copies.find(|(copy, _)| *copy == partition).map(|(_, fingerprint)| fingerprint))
            });
            let replicas: BTreeSet<Ix> = self.living_replicas(row).into_iter().collect();
            let is_meant = |node: &Ix| self.dead.is_none() || replicas.contains(node);
            let copies = copies.filter(|(node, _)| is_meant(node));
            let copies: BTreeMap<Ix, u64> = copies.filter_map(|(node, copy)| Some((node, copy?))).collect();
            copies.keys().copied().eq(replicas) && copies.values().collect::<BTreeSet<_>>().len() == 1
        });
        let settles_within_us = if self.dead.is_some() { DEAD_WITHIN_US } else { SETTLES_WITHIN_US };
        let is_ready = machines().all(|(_, machine)| machine.counts().behind == 0);
        if self.env.now > QUIET_AT_US + settles_within_us {
            let what =
                format!("replicas are not equal and readable in the end: equal {is_equal}, ready {is_ready}");
            self.oracle.violated(what);
        } else if is_equal && is_ready && self.are_answered() && !self.is_settled {
            self.is_settled = true;
            self.report.settled_us = self.env.now - QUIET_AT_US;
            self.read_all();
            self.last_claim();
        }
        self.env.after(LOOK_EVERY_US, Happening::Look);
    }
}

pub(super) fn place(keys: &[Vec<Key>; 2], ring: &[Vec<Ix>; 2]) -> Placement {
    let partitions = keys.each_ref().map(|keys| keys[0].partition());
    Placement::new(|partition| {
        let row = partitions.iter().position(|known| *known == partition);
        row.into_iter().flat_map(|row| ring[row].iter().copied().map(id)).collect()
    })
}

/// Few nodes, so that an event often interrupts an operation in progress.
pub(super) const NODES: usize = 6;
/// The initial replicas of each row.
const FIRST_RING: [[Ix; 3]; 2] = [[0, 1, 2], [1, 2, 3]];
/// The faults end at this time.
pub(super) const QUIET_AT_US: u64 = 5_000_000;
const LOOK_EVERY_US: u64 = 50_000;
/// Three rounds of anti-entropy.
const SETTLES_WITHIN_US: u64 = 15_000_000;
/// A dead node must not delay convergence for long.
const DEAD_WITHIN_US: u64 = 8_000_000;
