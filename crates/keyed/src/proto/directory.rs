//! Which members have something of a key.

use std::collections::{BTreeMap, BTreeSet};

use netkernel::NodeId;

use crate::key::Key;

/// Members by key. Most keys have one.
#[derive(Debug, Default)]
pub(super) struct Holders(BTreeMap<Key, Vec<NodeId>>);

impl Holders {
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

    /// Removes the first member of a key, and gives it.
    pub(super) fn pop(&mut self, key: &Key) -> Option<NodeId> {
        let first = self.first(key)?.clone();
        self.remove(key, &first);
        Some(first)
    }

    /// Removes all members of a key, and gives them.
    pub(super) fn take(&mut self, key: &Key) -> Vec<NodeId> {
        self.0.remove(key).unwrap_or_default()
    }

    /// The keys that none of these members has.
    pub(super) fn without<'a>(&'a self, members: &'a BTreeSet<NodeId>) -> impl Iterator<Item = &'a Key> {
        let is_without = |nodes: &[NodeId]| !nodes.iter().any(|node| members.contains(node));
        self.0.iter().filter(move |(_, nodes)| is_without(nodes)).map(|(key, _)| key)
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.0.keys()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}
