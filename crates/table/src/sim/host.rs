//! A node: its machine, and its disk.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use sim::cores::{id, ix};

use super::clients::CallId;
use super::holders::HOLDERS;
use super::world::{Happening, Ix, World};
use crate::proto::{Action, Batch, Input, Limits, Machine, NotStored, Notice, Rules, Stored};

/// The contents of a disk.
pub(super) type Disk = BTreeMap<(u16, Bytes), Bytes>;

pub(super) struct Host {
    pub(super) run: u64,
    pub(super) machine: Machine<CallId>,
    /// The batch in flight.
    batch: Option<Batch>,
    /// The next tick that is in flight.
    tick_us: u64,
    /// How far its clock is ahead in this run.
    ahead: Duration,
}

impl Host {
    pub(super) fn is_storing(&self) -> bool {
        self.batch.is_some()
    }
}

impl World {
    /// Starts a node from its disk.
    pub(super) fn boot(&mut self, node: Ix) {
        if self.dead == Some(node) {
            return;
        }
        let run = self.env.number();
        let mut stored = Stored::default();
        for ((partition, key), value) in &self.disks[node] {
            stored.add(*partition, key, value);
        }
        // Few keys fit, so that most answers are one of several pieces.
        let limits = Limits {
            piece_bytes: 40,
            page_keys: 2,
            ahead_events: 2,
            silent_after: Duration::from_millis(100),
        };
        let ahead = if self.misled.remove(&node) { WRONG_BY } else { Duration::ZERO };
        self.booted_us[node] = self.env.now;
        if !ahead.is_zero() {
            self.undetected.insert(run, (node, self.env.now));
        }
        self.excuse_wrong_clocks();
        let (seed, rules) = (self.env.random.bits(), Rules::without(self.scenario.without));
        let machine = Machine::with_rules(id(node), seed, stored, limits, rules);
        let machine = machine.expect("no later release has written to the disk");
        self.hosts[node] = Some(Host { run, machine, batch: None, tick_us: u64::MAX, ahead });
        self.input(node, Input::Place(self.first_placement(node)));
    }

    /// A node cannot verify its clock if all other replicas restart at about the same time.
    fn excuse_wrong_clocks(&mut self) {
        for (run, (node, booted_us)) in &self.undetected {
            let mut peers = self.rings.iter().flatten().filter(|set| set.contains(node)).flatten();
            let is_recent = |peer: &Ix| {
                self.booted_us[*peer] > 0 && self.booted_us[*peer].abs_diff(*booted_us) < TOGETHER_US
            };
            if peers.all(is_recent) {
                self.oracle.wrong_clocks.insert(*run, *booted_us);
            }
        }
    }

    pub(super) fn kill(&mut self, node: Ix) {
        let Some(host) = self.hosts[node].take() else { return };
        self.env.trace(|| format!("n{node} is killed"));
        // Some batches are stored without being acknowledged.
        if let Some(batch) = host.batch.filter(|_| self.env.random.one_in(2)) {
            write(&mut self.disks[node], batch);
        }
        self.lose_calls(node);
        self.lose_holders(node);
    }

    /// Passes an input to a node's machine, and executes its actions.
    pub(super) fn input(&mut self, node: Ix, input: Input<CallId>) {
        self.env.trace(|| format!("n{node} {input:?}"));
        let now = self.clock(node);
        let Some(host) = &mut self.hosts[node] else { return };
        let actions = host.machine.handle(now, input);
        let in_us =
            u64::try_from(host.machine.deadline().saturating_sub(now).as_micros()).unwrap_or(u64::MAX);
        let (at_us, run) = (self.env.now.saturating_add(in_us), host.run);
        if at_us < host.tick_us {
            host.tick_us = at_us;
            self.env.after(in_us, Happening::Tick { node, run });
        }
        for action in actions {
            self.env.trace(|| format!("n{node}   → {action:?}"));
            match action {
                Action::Send { to, message } => self.send(node, ix(&to), message),
                Action::Reply(call, outcome) if call >= HOLDERS => {
                    self.holder_replied(call - HOLDERS, outcome);
                }
                Action::Reply(call, outcome) => self.replied(call, outcome),
                Action::Commit(batch) => self.commit(node, batch),
                Action::Notice(Notice::ClockChanged { .. }) => {
                    self.undetected.remove(&run);
                    self.oracle.wrong_clocks.remove(&run);
                }
                Action::Notice(_) => {}
            }
        }
    }

    pub(super) fn ticked(&mut self, node: Ix) {
        let now_us = self.env.now;
        if let Some(host) = self.hosts[node].as_mut().filter(|host| host.tick_us <= now_us) {
            host.tick_us = u64::MAX;
            self.input(node, Input::Tick);
        }
    }

    pub(super) fn commit(&mut self, node: Ix, batch: Batch) {
        self.report.batches += 1;
        let takes_us = if self.env.random.one_in(20) {
            self.env.random.below(50_000)
        } else {
            100 + self.env.random.below(2_000)
        };
        let Some(host) = &mut self.hosts[node] else { return };
        let run = host.run;
        if host.batch.replace(batch).is_some() {
            self.oracle.violated(format!("node {node} stores two batches at once"));
        }
        self.env.after(takes_us, Happening::Stored { node, run });
    }

    /// A disk has completed a commit.
    pub(super) fn stored(&mut self, node: Ix) {
        let is_full = self.full.contains(&node);
        let Some(batch) = self.hosts[node].as_mut().and_then(|host| host.batch.take()) else { return };
        if !is_full {
            write(&mut self.disks[node], batch);
        }
        self.input(node, Input::Committed(if is_full { Err(NotStored) } else { Ok(()) }));
    }

    /// The time by a node's clock. The clocks of different nodes are days apart.
    fn clock(&self, node: Ix) -> Duration {
        let ahead = self.hosts[node].as_ref().map_or(Duration::ZERO, |host| host.ahead);
        Duration::from_secs(86_400 * (1 + node as u64)) + Duration::from_micros(self.env.now) + ahead
    }
}

/// The longest time that a node is down, or waits for its peers after a start.
const TOGETHER_US: u64 = 2_000_000;
/// Longer than any TTL.
const WRONG_BY: Duration = Duration::from_secs(7_200);

fn write(disk: &mut Disk, batch: Batch) {
    disk.retain(|(partition, _), _| !batch.dropped.contains(partition));
    for (partition, key, value) in batch.entries {
        match value {
            Some(value) => drop(disk.insert((partition, key), value)),
            None => drop(disk.remove(&(partition, key))),
        }
    }
}
