//! Virtual time, the network, and membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sim::cores::{Environment, Link, Network, id};

use super::callers::Call;
use super::host::{Host, Parcel};
use super::oracle::{CallId, Oracle, Violation};
use super::owners::Owners;
use super::report::Report;
use super::{Scenario, Story};
use crate::key::Key;
use crate::placement::Members;
use crate::proto::{Input, TICK};

/// A node, by its number.
pub(super) type Ix = usize;

/// A scheduled event.
pub(super) enum Happening {
    /// A node receives a membership update. `version` orders the updates.
    News {
        node: Ix,
        run: u64,
        version: u64,
        members: Members,
        /// The members that it considers down.
        absent: BTreeSet<Ix>,
    },
    Arrival {
        from: Ix,
        to: Ix,
        run: u64,
        link: Link,
        parcel: Parcel,
    },
    /// A request gets no answer.
    Failure {
        node: Ix,
        run: u64,
        request: u64,
    },
    /// A server finishes a message, or exits.
    Handled {
        node: Ix,
        run: u64,
        key: Key,
    },
    Tick {
        node: Ix,
        run: u64,
    },
    /// A caller makes an attempt, at this node if it was redirected.
    Try {
        call: CallId,
        to: Option<Ix>,
    },
    Change,
    Cut,
    Kill(Ix),
    Boot(Ix),
    /// Faults and membership changes end.
    Quiet,
    /// Checks whether the cluster has converged.
    Look,
}

pub(super) struct World {
    pub(super) scenario: Scenario,
    pub(super) env: Environment<Happening>,
    pub(super) hosts: Vec<Option<Host>>,
    /// A node wrongly considers another down while the direction towards it is blocked.
    pub(super) network: Network,
    members: BTreeSet<Ix>,
    draining: BTreeSet<Ix>,
    /// The update in which each node cancelled its drain. A node decides that itself, so it does not leave on an older update.
    stays_since: BTreeMap<Ix, u64>,
    down: BTreeSet<Ix>,
    pub(super) calls: Vec<Call>,
    pub(super) oracle: Oracle,
    pub(super) report: Report,
    is_quiet: bool,
    /// Since when every key is at its owner alone.
    settled_us: Option<u64>,
}

impl World {
    pub(super) fn new(scenario: Scenario) -> Self {
        let mut world = Self {
            scenario,
            env: Environment::new(scenario.seed, scenario.trace),
            hosts: std::iter::repeat_with(|| None).take(NODES).collect(),
            network: Network::new(true),
            members: (0..MEMBERS).collect(),
            draining: BTreeSet::new(),
            stays_since: BTreeMap::new(),
            down: BTreeSet::new(),
            calls: Vec::new(),
            oracle: Oracle::default(),
            report: Report { runs: 1, ..Report::default() },
            is_quiet: false,
            settled_us: None,
        };
        (0..NODES).for_each(|node| world.boot(node));
        world.publish();
        world
    }

    pub(super) fn run(mut self) -> Result<Report, Violation> {
        self.begin_calls();
        self.env.after(150_000, Happening::Change);
        for _ in 0..CUTS {
            self.env.within(0, QUIET_AT_US, Happening::Cut);
        }
        self.env.after(QUIET_AT_US, Happening::Quiet);
        while let Some(happening) = self.env.next_until(u64::MAX) {
            self.happen(happening);
            let is_over = self.settled_us.is_some_and(|since| self.env.now > since + SETTLED_US);
            if is_over || self.oracle.found.is_some() {
                break;
            }
        }
        match self.oracle.found {
            None => Ok(self.report.with_exceptions(&self.oracle.excused)),
            Some(what) => Err(Violation { seed: self.scenario.seed, what }),
        }
    }

    fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::News { node, run, version, members, absent } => {
                if let Some(host) = self.host(node, run).filter(|host| host.version < version) {
                    host.version = version;
                    // A late report of a crash is wrong once the node has restarted. Other members would refute it, so only a
                    // lone node acts on it.
                    if self.scenario.story == Story::Opinions || members.present.iter().eq([&id(node)]) {
                        absent.into_iter().for_each(|other| self.oracle.suspects(node, other));
                    }
                    self.input(node, Input::Members(members));
                }
            }
            Happening::Arrival { from, to, run, link, parcel } => {
                if self.host(to, run).is_some() && self.network.link(from, to) == link {
                    self.arrive(from, to, link, parcel);
                }
            }
            Happening::Failure { node, run, request } => {
                let failed = self.host(node, run).and_then(|host| host.requests.remove(&request));
                if let Some((to, request)) = failed {
                    self.input(node, Input::Answer { from: id(to), request, answer: None });
                }
            }
            Happening::Handled { node, run, key } => {
                if self.host(node, run).is_some() {
                    self.handled(node, &key);
                }
            }
            Happening::Tick { node, run } => {
                if self.host(node, run).is_some() {
                    self.input(node, Input::Tick);
                    self.env.after(micros(TICK), Happening::Tick { node, run });
                }
            }
            Happening::Try { call, to } => self.try_call(call, to),
            Happening::Change => self.change(),
            Happening::Cut => {
                let (one, other) = (self.env.random.index(NODES), self.env.random.index(NODES));
                self.cut(one, other);
            }
            Happening::Kill(node) => self.kill(node),
            Happening::Boot(node) => {
                if self.hosts[node].is_none() {
                    self.boot(node);
                    self.down.remove(&node);
                    self.publish();
                }
            }
            Happening::Quiet => {
                self.is_quiet = true;
                self.network.blocked.clear();
                self.publish();
                self.look();
            }
            Happening::Look => self.look(),
        }
    }

    pub(super) fn look(&mut self) {
        self.note_agreement();
        self.settled_us = if self.is_settled() { self.settled_us.or(Some(self.env.now)) } else { None };
        self.report.settled_us = self.settled_us.unwrap_or_default().saturating_sub(QUIET_AT_US);
        if self.env.now > QUIET_AT_US + SETTLES_WITHIN_US {
            let open = self.calls.iter().find(|call| call.is_open());
            self.oracle.violated(format!("keys are not each at its owner alone in the end; open: {open:?}"));
        }
        self.env.after(LOOK_EVERY_US, Happening::Look);
    }

    /// The node, if it is still in that run.
    fn host(&mut self, node: Ix, run: u64) -> Option<&mut Host> {
        self.hosts[node].as_mut().filter(|host| host.run == run)
    }

    /// Sends over the session, unless the nodes have none.
    pub(super) fn send(&mut self, from: Ix, to: Ix, parcel: Parcel) -> bool {
        let Some(run) = self.hosts[to].as_ref().map(|host| host.run) else { return false };
        if !self.network.can_connect(from, to) {
            return false;
        }
        let delay_us = 40
            + self.env.random.below(200)
            + if self.env.random.one_in(50) { self.env.random.below(20_000) } else { 0 };
        let at_us = self.network.in_order(from, to, self.env.now + delay_us, 1);
        self.env.at(at_us, Happening::Arrival { from, to, run, link: self.network.link(from, to), parcel });
        true
    }

    /// Ends the session between two nodes, and drops its messages in flight. They reconnect immediately.
    fn cut(&mut self, one: Ix, other: Ix) {
        if one == other {
            return;
        }
        self.network.replace(one, other, true);
        for (node, peer) in [(one, other), (other, one)] {
            let Some(host) = &self.hosts[node] else { continue };
            let run = host.run;
            let lost = host.requests.iter().filter(|(_, (to, _))| *to == peer);
            for request in lost.map(|(request, _)| *request).collect::<Vec<_>>() {
                self.env.within(0, 300, Happening::Failure { node, run, request });
            }
            self.lose_calls(|call| call.home == node && call.at == Some(peer));
        }
    }

    fn boot(&mut self, node: Ix) {
        let run = self.env.number();
        self.hosts[node] = Some(Host::new(id(node), run, self.scenario));
        (0..NODES).for_each(|other| self.cut(node, other));
        self.env.within(0, micros(TICK), Happening::Tick { node, run });
    }

    fn kill(&mut self, node: Ix) {
        if self.hosts[node].take().is_none() {
            return;
        }
        self.env.trace(|| format!("n{node} is killed"));
        self.oracle.killed(node);
        (0..NODES).for_each(|other| self.cut(node, other));
        self.lose_calls(|call| call.home == node || call.at == Some(node));
        // Some nodes restart before their crash is detected.
        let back_us = if self.env.random.one_in(3) {
            self.env.random.below(3_000)
        } else {
            self.down.insert(node);
            self.publish();
            50_000 + self.env.random.below(900_000)
        };
        self.env.after(back_us, Happening::Boot(node));
    }

    /// Changes the membership, as operators, policies and partitions do.
    fn change(&mut self) {
        if self.is_quiet {
            return;
        }
        self.note_agreement();
        let node = self.env.random.index(NODES);
        let is_member = self.members.contains(&node);
        match self.env.random.below(4) {
            0 => {
                self.members.insert(node);
            }
            1 if is_member && self.draining.len() + 2 < self.members.len() => {
                self.draining.insert(node);
            }
            2 if self.draining.contains(&node) => {
                self.draining.remove(&node);
                self.stays_since.insert(node, self.report.changes + 1);
            }
            3 if self.draining.contains(&node) && self.may_leave(node) => {
                self.members.remove(&node);
                self.draining.remove(&node);
                self.report.left += 1;
            }
            _ => {}
        }
        if self.scenario.story == Story::Crashes && self.env.random.one_in(3) && self.down.len() < 2 {
            let node = self.env.random.index(NODES);
            self.env.after(0, Happening::Kill(node));
        }
        if self.scenario.story == Story::Opinions {
            self.change_doubts();
        }
        self.publish();
        let span_us = [3_000, 60_000, 900_000][self.env.random.index(3)];
        self.env.within(0, span_us, Happening::Change);
    }

    fn change_doubts(&mut self) {
        let (one, other) = (self.env.random.index(NODES), self.env.random.index(NODES));
        if self.env.random.one_in(2) {
            self.network.blocked.clear();
        } else if one != other {
            self.network.blocked.insert((one, other));
            if self.env.random.one_in(2) {
                self.network.blocked.insert((other, one));
            }
        }
    }

    fn may_leave(&self, node: Ix) -> bool {
        // Members that are wrongly considered down cannot report their keys.
        self.scenario.story != Story::Opinions
            && self.hosts[node].as_ref().is_some_and(|host| {
                host.machine.may_leave()
                    && self.stays_since.get(&node).is_none_or(|since| host.version >= *since)
            })
    }

    /// Sends the membership to all nodes, each with its own delay. A node that gets it late skips the versions in between.
    fn publish(&mut self) {
        self.report.changes += 1;
        let version = self.report.changes;
        for node in 0..NODES {
            let Some(run) = self.hosts[node].as_ref().map(|host| host.run) else { continue };
            let delay_us = if self.env.random.one_in(8) {
                self.env.random.below(400_000)
            } else {
                500 + self.env.random.below(30_000)
            };
            let members = self.seen_by(Some(node));
            let absent =
                self.members.iter().copied().filter(|other| !members.present.contains(&id(*other))).collect();
            self.env.after(delay_us, Happening::News { node, run, version, members, absent });
        }
    }

    /// The members as a node sees them, or the true membership.
    fn seen_by(&self, node: Option<Ix>) -> Members {
        let is_up = |other: &&Ix| {
            !self.down.contains(*other)
                && !node.is_some_and(|node| self.network.blocked.contains(&(node, **other)))
        };
        let present: BTreeSet<Ix> = self.members.iter().filter(is_up).copied().collect();
        let owners = present.difference(&self.draining).copied().map(id).collect();
        Members { placement: Arc::new(Owners(owners)), present: present.into_iter().map(id).collect() }
    }

    /// Whether every key is on its owner alone, no backup or transfer remains, and every call has ended.
    fn is_settled(&self) -> bool {
        !self.calls.iter().any(Call::is_open) && self.are_keys_placed()
    }

    fn are_keys_placed(&self) -> bool {
        let truth = self.seen_by(None).placement;
        self.hosts.iter().enumerate().all(|(node, host)| {
            let id = id(node);
            host.as_ref().is_none_or(|host| host.has_only(|key| truth.owner(key.name()) == Some(&id)))
        })
    }

    /// Ends the oracle's exceptions if all nodes are up, have the latest membership, and have nothing left to move.
    fn note_agreement(&mut self) {
        let is_informed =
            |host: &Option<Host>| host.as_ref().is_some_and(|host| host.version == self.report.changes);
        if self.network.blocked.is_empty() && self.hosts.iter().all(is_informed) && self.are_keys_placed() {
            self.oracle.agreed();
        }
    }
}

fn micros(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_micros()).expect("a short time")
}

/// Few nodes, so that an event often interrupts an operation in progress.
pub(super) const NODES: usize = 6;
const MEMBERS: usize = 4;
const CUTS: usize = 20;
/// Faults and membership changes end at this time.
pub(super) const QUIET_AT_US: u64 = 6_000_000;
const LOOK_EVERY_US: u64 = 5_000;
/// How long the cluster must stay converged.
const SETTLED_US: u64 = 500_000;
/// Unanswered calls time out after this.
const SETTLES_WITHIN_US: u64 = 8_000_000;
