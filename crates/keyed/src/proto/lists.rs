//! The lists of this node's keys that belong to other members.

use std::collections::BTreeMap;

use netcore::NodeId;

use super::ports::{Epoch, Mark};
use crate::key::Key;
use crate::placement::PlacementId;

/// Lists of keys by owner, under one placement. `R` answers a member.
pub(super) struct Lists<R> {
    /// Built on the first request, because that visits every key. No key changes its owner while the placement is unchanged.
    by_owner: Option<BTreeMap<NodeId, Vec<Key>>>,
    /// Members with a placement that this node has not seen yet, each with its last request.
    early: BTreeMap<NodeId, Early<R>>,
}

struct Early<R> {
    placement: PlacementId,
    after: Option<Mark>,
    reply: R,
}

impl<R> Lists<R> {
    pub(super) fn new() -> Self {
        Self { by_owner: None, early: BTreeMap::new() }
    }

    /// Applies a new placement. Returns the requests that waited for it.
    pub(super) fn place(&mut self, placement: PlacementId) -> Vec<(NodeId, Option<Mark>, R)> {
        self.by_owner = None;
        let (ready, early): (BTreeMap<_, _>, _) =
            std::mem::take(&mut self.early).into_iter().partition(|(_, early)| early.placement == placement);
        self.early = early;
        ready.into_iter().map(|(node, early)| (node, early.after, early.reply)).collect()
    }

    /// Answers a member once this node has the same placement.
    pub(super) fn postpone(&mut self, to: NodeId, placement: PlacementId, after: Option<Mark>, reply: R) {
        self.early.insert(to, Early { placement, after, reply });
    }

    pub(super) fn are_made(&self) -> bool {
        self.by_owner.is_some()
    }

    /// Takes the keys of each other member, in order.
    pub(super) fn make(&mut self, by_owner: BTreeMap<NodeId, Vec<Key>>) {
        self.by_owner = Some(by_owner);
    }

    /// The next page of a member's keys, and where the list continues.
    pub(super) fn page(
        &self,
        owner: &NodeId,
        after: Option<&Mark>,
        epoch: Epoch,
        keys_max: usize,
    ) -> (&[Key], Option<Mark>) {
        let keys = self.by_owner.as_ref().and_then(|by_owner| by_owner.get(owner));
        let keys = keys.map_or(&[][..], Vec::as_slice);
        let read = after.filter(|after| after.epoch == epoch);
        let rest = &keys[read.map_or(0, |read| keys.partition_point(|key| *key <= read.key))..];
        let page = &rest[..rest.len().min(keys_max)];
        let last = page.last().filter(|_| page.len() < rest.len());
        (page, last.map(|key| Mark { key: key.clone(), epoch }))
    }
}
