//! The faults and ring changes of a run.

use std::collections::BTreeSet;

use super::Story;
use super::clients::ROWS;
use super::host::Host;
use super::world::{Happening, Ix, NODES, World, place};
use crate::proto::Input;

impl World {
    /// Injects a fault, or changes the ring.
    pub(super) fn trouble(&mut self) {
        if self.is_quiet {
            return;
        }
        let (node, peer) = (self.env.random.index(NODES), self.env.random.index(NODES));
        let (breaks, moves) = match self.scenario.story {
            Story::Crashes => (true, false),
            Story::Disks => (self.env.random.one_in(2), false),
            Story::Moves | Story::Deaths => (false, true),
            Story::Storms => (true, true),
        };
        if self.scenario.story == Story::Deaths && self.dead.is_none() {
            self.restart(node);
            self.note_lost_disk(node);
            self.dead = Some(node);
        }
        match self.env.random.below(8) {
            0 | 1 if breaks && node != peer => {
                self.report.cuts += 1;
                self.relink(node, peer, false);
                self.env.within(0, 800_000, Happening::Heal(node, peer));
            }
            2 | 3 if breaks && self.hosts[node].is_some() => {
                // A crash does most harm in the middle of a commit.
                let is_storing = |host: &Option<Host>| host.as_ref().is_some_and(Host::is_storing);
                self.restart(self.hosts.iter().position(is_storing).unwrap_or(node));
            }
            4 if breaks => {
                self.full.insert(node);
                self.env.within(0, 200_000, Happening::Empty(node));
            }
            5..=7 if self.scenario.is_resizing => self.resize(),
            5 | 6 if moves => self.change_ring(),
            _ if self.scenario.story == Story::Disks => self.hurt_disk(node),
            _ => {}
        }
        let span_us = [50_000, 200_000, 1_000_000][self.env.random.index(3)];
        self.env.within(0, span_us, Happening::Trouble);
    }

    fn restart(&mut self, node: Ix) {
        self.report.kills += 1;
        self.kill(node);
        (0..NODES).filter(|peer| *peer != node).for_each(|peer| self.relink(node, peer, false));
        self.env.within(1_000, 600_000, Happening::Boot(node));
    }

    fn note_lost_disk(&mut self, node: Ix) {
        for row in (0..ROWS.len()).filter(|row| self.rings.iter().any(|ring| ring[*row].contains(&node))) {
            self.oracle.lost_disks.insert(self.keys[row][0].partition(), self.env.now);
        }
    }

    /// Erases a disk, restores it to an earlier state, or corrupts a byte. No other replica may be faulty at that time.
    fn hurt_disk(&mut self, node: Ix) {
        let is_well = |host: &Option<Host>| {
            let counts = host.as_ref().map(|host| host.machine.counts());
            counts.is_some_and(|counts| counts.behind == 0 && counts.leaving == 0)
        };
        if self.env.random.one_in(2) {
            self.backups[node] = self.disks[node].clone();
            return;
        }
        let is_known = self.known.iter().all(|known| known + 1 == self.rings.len());
        if !is_known || !self.alone.is_empty() || !self.hosts.iter().all(is_well) {
            return;
        }
        self.report.disks += 1;
        self.note_lost_disk(node);
        self.restart(node);
        let other = self.env.random.index(NODES);
        if other != node && self.env.random.one_in(4) {
            // This node keeps its disk, and may be down when the first one returns.
            self.restart(other);
        }
        match self.env.random.below(5) {
            0 => {
                self.disks[node].clear();
                if self.env.random.one_in(2) {
                    self.alone.insert(node);
                }
            }
            3 => drop(self.misled.insert(node)),
            1 | 2 => self.disks[node] = self.backups[node].clone(),
            _ => {
                let at = self.env.random.index(self.disks[node].len());
                if let Some(value) = self.disks[node].values_mut().nth(at) {
                    let mut bytes = value.to_vec();
                    let at = self.env.random.index(bytes.len());
                    bytes[at] ^= 1 << self.env.random.below(8);
                    *value = bytes.into();
                }
            }
        }
    }

    /// Changes the replica set of a row.
    fn change_ring(&mut self) {
        let mut ring = self.rings.last().expect("there is a ring").clone();
        let row = self.env.random.index(ROWS.len());
        let replicas = &mut ring[row];
        let others: Vec<Ix> = (0..NODES).filter(|node| !replicas.contains(node)).collect();
        let new = others[self.env.random.index(others.len())];
        let at = self.env.random.index(replicas.len());
        // With fewer replicas a quorum might be one node, and its death would lose acknowledged writes.
        let kind = if self.scenario.story == Story::Deaths { 4 } else { self.env.random.below(6) };
        match kind {
            0 if replicas.len() > 1 => drop(replicas.remove(at)),
            1 | 2 if replicas.len() < 4 => replicas.push(new),
            3 => *replicas = others,
            _ => replicas[at] = new,
        }
        // A node that has missed the change could not tell a returning replica set from one that never changed.
        let is_same =
            |known: &[Vec<Ix>; 2]| known[row].iter().collect::<BTreeSet<_>>() == ring[row].iter().collect();
        if matches!(self.scenario.story, Story::Moves | Story::Deaths) && self.rings.iter().any(is_same) {
            return;
        }
        let earlier = &self.rings[self.rebalancing_from.unwrap_or(self.rings.len() - 1)..];
        let last = &earlier[earlier.len() - 1][row];
        let returns = |node: &Ix| !last.contains(node) && earlier.iter().any(|ring| ring[row].contains(node));
        let has_single_replica = last.len().min(ring[row].len()) == 1;
        if ring[row].iter().any(returns) || (has_single_replica && self.oracle.rebalancing.has_faults) {
            // Every second run has only changes for which the checkers make no exception.
            if !self.scenario.seed.is_multiple_of(2) {
                return;
            }
            let era = self.eras[self.eras.len() - 1][row] + 1;
            self.oracle.rebalancing.ambiguous.insert((self.keys[row][0].partition(), era));
        }
        self.rebalancing_from.get_or_insert(self.rings.len() - 1);
        self.publish(ring, row);
    }

    /// Adds or removes one replica, under the condition of `Table::set_copies`. That is not rebalancing: no request may miss a
    /// write.
    fn resize(&mut self) {
        let is_synced = |node: Ix| {
            self.known[node] + 1 == self.rings.len()
                && self.hosts[node].as_ref().is_some_and(|host| host.machine.unsynced() == 0)
        };
        if !(0..NODES).all(is_synced) {
            for node in 0..NODES {
                self.hosts[node].iter_mut().for_each(|host| host.machine.hurry());
                self.input(node, Input::Tick);
            }
            return;
        }
        let mut ring = self.rings.last().expect("there is a ring").clone();
        let row = self.env.random.index(ROWS.len());
        let replicas = &mut ring[row];
        let other = (0..NODES).find(|node| !replicas.contains(node));
        match other.filter(|_| replicas.len() == 1 || self.env.random.one_in(2)) {
            Some(other) => replicas.push(other),
            None => drop(replicas.pop()),
        }
        self.publish(ring, row);
    }

    /// Each node learns of the ring after its own delay, and may skip the rings in between.
    fn publish(&mut self, ring: [Vec<Ix>; 2], row: usize) {
        self.placements.push(place(&self.keys, &ring));
        self.rings.push(ring);
        let mut eras = self.eras.last().copied().unwrap_or_default();
        eras[row] += 1;
        self.eras.push(eras);
        self.report.changes += 1;
        for node in 0..NODES {
            let delay_us = if self.env.random.one_in(6) {
                self.env.random.below(500_000)
            } else {
                500 + self.env.random.below(20_000)
            };
            self.env.after(delay_us, Happening::News { node, version: self.rings.len() - 1 });
        }
    }
}
