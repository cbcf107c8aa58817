//! The members that have a server or a backup of this node's keys.

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

use crate::key::Key;

/// The keys that members have reported under the current placement, until they are fetched.
#[derive(Debug, Default)]
pub(super) struct Directory {
    /// The members that serve each key.
    pub(super) servers: NodesByKey,
    /// The members that have a backup of each key.
    pub(super) backups: NodesByKey,
    /// Keys whose server's node was busy or did not answer. The next tick retries them.
    pub(super) postponed: BTreeSet<Key>,
    /// Keys whose server's node is gone. They are reported as lost if they start empty.
    pub(super) orphans: BTreeSet<Key>,
}

/// The members that were asked to drop their backup of a key, until they answer.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    pub(super) pending: NodesByKey,
    /// The requests that have failed. The next tick retries them.
    pub(super) failed: BTreeSet<(NodeId, Key)>,
}

impl Directory {
    /// The keys that have a server or a backup on another member, those with a server first.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.servers.0.keys().chain(self.backups.0.keys())
    }

    /// Forgets the reports of an earlier placement.
    pub(super) fn reset(&mut self, present: &BTreeSet<NodeId>, is_mine: impl Fn(&Key) -> bool) {
        let is_gone = |nodes: &[NodeId]| !nodes.iter().any(|node| present.contains(node));
        let orphans = std::mem::take(&mut self.servers).0.into_iter().filter(|(_, nodes)| is_gone(nodes));
        self.orphans.extend(orphans.map(|(key, _)| key));
        self.orphans.retain(is_mine);
        self.backups = NodesByKey::default();
    }
}

/// Members by key. Most keys have one.
#[derive(Debug, Default)]
pub(super) struct NodesByKey(BTreeMap<Key, Vec<NodeId>>);

impl NodesByKey {
    pub(super) fn add(&mut self, key: Key, node: &NodeId) {
        let nodes = self.0.entry(key).or_insert_with(|| Vec::with_capacity(1));
        if !nodes.contains(node) {
            nodes.push(node.clone());
        }
    }

    pub(super) fn first(&self, key: &Key) -> Option<&NodeId> {
        self.0.get(key)?.first()
    }

    pub(super) fn remove(&mut self, key: &Key, node: &NodeId) {
        if let Some(nodes) = self.0.get_mut(key) {
            nodes.retain(|known| known != node);
            if nodes.is_empty() {
                self.0.remove(key);
            }
        }
    }

    /// Removes the first member of a key, and returns it.
    pub(super) fn pop(&mut self, key: &Key) -> Option<NodeId> {
        let first = self.first(key)?.clone();
        self.remove(key, &first);
        Some(first)
    }

    /// Removes all members of a key, and returns them.
    pub(super) fn take(&mut self, key: &Key) -> Vec<NodeId> {
        self.0.remove(key).unwrap_or_default()
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
