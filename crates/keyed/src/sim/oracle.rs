//! The checker of keyed servers: it follows every state of every key from its first call to its end.
//!
//! A key normally has one *lineage*: a state that runs on one node, or is in transit from it. Each exception is stated in the
//! guide, applies to one key, and is counted in the [`Report`](super::Report):
//!
//! - A key forks only between two nodes of which one considered the other down. The lineages must be merged in the end.
//! - A lineage is lost only with the node that has it. The key then restarts empty, or from a state that it had earlier.
//! - A state in transit may be lost if one of the nodes involved considered another down.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::world::Ix;
use crate::key::Key;
use crate::proto::State;

/// A call, by its number.
pub(super) type CallId = u32;

/// The state of a simulated server: the calls that it has handled. Two states merge by their union.
pub(super) type Done = BTreeSet<CallId>;

/// A violation of a safety or liveness property.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("seed {seed}: {what}")]
pub struct Violation {
    /// The seed of the run.
    pub seed: u64,
    /// What happened.
    pub what: String,
}

#[derive(Default)]
pub(super) struct Oracle {
    keys: BTreeMap<Key, History>,
    /// Pairs of nodes, in both orders, of which one considered the other down since the last agreement.
    estranged: BTreeSet<(Ix, Ix)>,
    pub(super) excused: Excused,
    /// The first violation.
    pub(super) found: Option<String>,
}

/// How often each exception was needed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Excused {
    /// Servers that started although the key had a lineage, or from an outdated state.
    pub(super) forks: u64,
    /// Lineages that were lost with a node.
    pub(super) killed: u64,
    /// Restarts from an earlier state after a kill.
    pub(super) rolled_back: u64,
    /// Lineages that were lost in transit between nodes that stayed up.
    pub(super) stranded: u64,
}

#[derive(Default)]
struct History {
    running: BTreeMap<Ix, Done>,
    in_transit: Vec<Transit>,
    /// Every state that a server has yielded. Its node keeps a copy for a while.
    yielded: BTreeSet<Done>,
    /// The nodes that the key has been on since the last agreement.
    visited: BTreeSet<Ix>,
    /// Whether one of them was killed since the key last started.
    is_orphaned: bool,
}

struct Transit {
    from: Ix,
    state: Done,
    /// Its sender was killed, so it arrives only if it had been sent.
    is_doomed: bool,
    /// Its sender considered another node down, or was considered down.
    is_at_risk: bool,
}

impl Oracle {
    pub(super) fn violated(&mut self, what: String) {
        self.found.get_or_insert(what);
    }

    /// `node` considers `other` down, or has stopped waiting for its answer.
    pub(super) fn suspects(&mut self, node: Ix, other: Ix) {
        self.estranged.extend([(node, other), (other, node)]);
        let transits = self.keys.values_mut().flat_map(|history| &mut history.in_transit);
        transits.for_each(|transit| transit.is_at_risk |= [node, other].contains(&transit.from));
    }

    /// All nodes agree on the live members and on the location of each key. Earlier suspicions excuse nothing from now on.
    pub(super) fn agreed(&mut self) {
        self.estranged.clear();
        for (key, history) in &mut self.keys {
            history.visited = history.running.keys().copied().collect();
            history.is_orphaned = false;
            for Transit { from, state, is_doomed, is_at_risk } in history.in_transit.drain(..) {
                match (is_doomed, is_at_risk) {
                    (true, _) => self.excused.killed += 1,
                    (false, true) => self.excused.stranded += 1,
                    (false, false) => {
                        self.found
                            .get_or_insert(format!("{key} has lost {state:?}, which node {from} yielded"));
                    }
                }
            }
            if history.running.len() > 1 {
                self.found.get_or_insert(format!("{key} was never merged: it runs on {:?}", history.visited));
            }
        }
    }

    /// A server starts on `node`, from a state or empty.
    pub(super) fn started(&mut self, key: &Key, node: Ix, state: &Done) {
        let history = self.keys.entry(key.clone()).or_default();
        let is_estranged = history.visited.iter().any(|other| self.estranged.contains(&(node, *other)));
        let verdict = if history.running.contains_key(&node) {
            Err(format!("starts twice on node {node}"))
        } else if history.arrive(state) {
            Ok(())
        } else {
            history.begin(state, is_estranged, &mut self.excused)
        };
        history.running.insert(node, state.clone());
        history.visited.insert(node);
        history.is_orphaned = false;
        if let Err(what) = verdict {
            self.violated(format!("{key} {what}"));
        }
    }

    pub(super) fn handled(&mut self, key: &Key, node: Ix, call: CallId) {
        self.running(key, node).insert(call);
    }

    /// The server on `node` has stopped for a move.
    pub(super) fn yielded(&mut self, key: &Key, node: Ix) {
        let is_at_risk = self.estranged.iter().any(|(one, _)| *one == node);
        let history = self.keys.entry(key.clone()).or_default();
        let state = history.running.remove(&node).expect("only a running server yields");
        history.yielded.insert(state.clone());
        history.in_transit.push(Transit { from: node, state, is_doomed: false, is_at_risk });
    }

    /// The server on `node` has ended permanently.
    pub(super) fn ended(&mut self, key: &Key, node: Ix) {
        self.keys.entry(key.clone()).or_default().running.remove(&node);
    }

    /// The server on `node` merges the state of another lineage into its own.
    pub(super) fn merged(&mut self, key: &Key, node: Ix, other: &Done) {
        if !self.keys.entry(key.clone()).or_default().arrive(other) {
            self.violated(format!("{key} merges {other:?}, which is not the state of another server"));
        }
        self.running(key, node).extend(other);
    }

    pub(super) fn killed(&mut self, node: Ix) {
        for history in self.keys.values_mut() {
            self.excused.killed += u64::from(history.running.remove(&node).is_some());
            history.is_orphaned |= history.visited.contains(&node);
            history.in_transit.iter_mut().for_each(|transit| transit.is_doomed |= transit.from == node);
        }
    }

    fn running(&mut self, key: &Key, node: Ix) -> &mut Done {
        let running = self.keys.get_mut(key).and_then(|history| history.running.get_mut(&node));
        running.expect("the host reports each start first")
    }
}

impl History {
    /// Ends the transit of this state. False if it is not in transit.
    fn arrive(&mut self, state: &Done) -> bool {
        let at = self.in_transit.iter().position(|transit| transit.state == *state);
        at.map(|at| self.in_transit.remove(at)).is_some()
    }

    /// Checks the start of a server that continues no lineage.
    fn begin(&self, state: &Done, is_estranged: bool, excused: &mut Excused) -> Result<(), String> {
        if !state.is_empty() && !self.yielded.contains(state) {
            return Err(format!("starts from {state:?}, which no server yielded"));
        }
        let in_transit = self.in_transit.iter().find(|transit| !transit.is_doomed);
        let fault = if let Some(other) = self.running.keys().next() {
            format!("starts while it runs on node {other}")
        } else if let Some(transit) = in_transit {
            format!("starts from {state:?}, and had done {:?}", transit.state)
        } else if state.is_empty() {
            return Ok(());
        } else if self.is_orphaned {
            excused.rolled_back += 1;
            return Ok(());
        } else {
            format!("returns to the earlier state {state:?}")
        };
        excused.forks += 1;
        if is_estranged { Ok(()) } else { Err(fault) }
    }
}

pub(super) fn encode(done: &Done) -> State {
    done.iter().flat_map(|call| call.to_le_bytes()).collect()
}

pub(super) fn decode(state: &Bytes) -> Done {
    state.as_chunks().0.iter().map(|call| CallId::from_le_bytes(*call)).collect()
}

#[cfg(test)]
mod tests;
