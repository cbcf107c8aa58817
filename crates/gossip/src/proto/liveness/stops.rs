//! Members that have stopped gracefully, and their return.
//!
//! A stopped member counts for neither side of a partition. If it restarts, the other side may not learn of that.

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

/// The members that are stopped, or that some member may still take for stopped.
#[derive(Debug, Default)]
pub(super) struct Stops(BTreeMap<NodeId, Stop>);

#[derive(Debug)]
struct Stop {
    /// The milliseconds on the majority side since its restart. `None` while it is stopped.
    back_ms: Option<u64>,
    /// The members that count it as running: they have been down since before its stop, or have seen its restart.
    counted_by: BTreeSet<NodeId>,
}

impl Stops {
    /// A member has stopped while the members `down` could not learn of it.
    pub(super) fn stopped<'a>(&mut self, id: &NodeId, down: impl Iterator<Item = &'a NodeId>) {
        if self.is_stopped(id) {
            return;
        }
        let counts_it = |member: &&NodeId| !self.is_stopped(member) && self.is_counted_by(id, member);
        let counted_by = down.filter(counts_it).cloned().collect();
        self.0.insert(id.clone(), Stop { back_ms: None, counted_by });
    }

    /// A member is not stopped.
    pub(super) fn runs(&mut self, id: &NodeId) {
        if let Some(stop) = self.0.get_mut(id) {
            stop.back_ms.get_or_insert(0);
        }
    }

    /// A member is reachable again, and learns of the stops that it has missed.
    pub(super) fn reached(&mut self, member: &NodeId) {
        for stop in self.0.values_mut().filter(|stop| stop.back_ms.is_none()) {
            stop.counted_by.remove(member);
        }
    }

    /// A member has this node's roster, with every restart in it.
    pub(super) fn agreed(&mut self, member: &NodeId) {
        for stop in self.0.values_mut().filter(|stop| stop.back_ms.is_some()) {
            stop.counted_by.insert(member.clone());
        }
    }

    /// Adds time on the majority side. After `settled_ms`, that whole side knows of a restart.
    pub(super) fn count(&mut self, passed_ms: u64, settled_ms: u64) {
        for back_ms in self.0.values_mut().filter_map(|stop| stop.back_ms.as_mut()) {
            *back_ms += passed_ms;
        }
        self.0.retain(|_, stop| stop.back_ms.is_none_or(|back_ms| back_ms < settled_ms));
    }

    pub(super) fn forget(&mut self, id: &NodeId) {
        self.0.remove(id);
    }

    pub(super) fn is_stopped(&self, id: &NodeId) -> bool {
        self.0.get(id).is_some_and(|stop| stop.back_ms.is_none())
    }

    /// The restarted members that one of `others` may still take for stopped.
    pub(super) fn unknown_to<'a>(&'a self, others: &'a [&NodeId]) -> impl Iterator<Item = &'a NodeId> {
        let restarted = self.0.keys().filter(|id| !self.is_stopped(id));
        restarted.filter(|id| others.iter().any(|other| !self.is_counted_by(id, other)))
    }

    fn is_counted_by(&self, id: &NodeId, member: &NodeId) -> bool {
        self.0.get(id).is_none_or(|stop| stop.counted_by.contains(member))
    }
}
