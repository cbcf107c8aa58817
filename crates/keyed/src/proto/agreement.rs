//! Which members have listed their keys under the current placement.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use netcore::NodeId;

use super::ports::{Epoch, Keys, Mark, Request};
use super::rules::{Rule, Rules};
use crate::key::Key;
use crate::placement::{Members, Placement, PlacementId};

/// This node's view of the other members' placements.
///
/// All agree when every present member has answered [`ListKeys`](Request::ListKeys) under this node's placement. From then on no
/// member can start a key of this node: it would have to see another placement first, and would report a later epoch.
pub(super) struct Agreement {
    me: NodeId,
    rules: Rules,
    members: Members,
    epoch: Epoch,
    /// The members that have answered, each with its epoch.
    answered: BTreeMap<NodeId, Epoch>,
    /// The members with a request in flight.
    asked: BTreeSet<NodeId>,
    /// The latest reported epoch of each member, and when it was reported.
    epochs: BTreeMap<NodeId, (Epoch, Duration)>,
    /// The placements since the last agreement, oldest first. Empty if there were too many.
    history: Vec<Arc<dyn Placement>>,
    /// Keys that other members held during this history, and that have not arrived here.
    claimed: BTreeSet<Key>,
}

impl Agreement {
    pub(super) fn new(me: NodeId, run: u64, rules: Rules) -> Self {
        Self {
            me,
            rules,
            members: Members::none(),
            epoch: Epoch { run, number: 0 },
            answered: BTreeMap::new(),
            asked: BTreeSet::new(),
            epochs: BTreeMap::new(),
            history: Vec::new(),
            claimed: BTreeSet::new(),
        }
    }

    pub(super) fn me(&self) -> &NodeId {
        &self.me
    }

    pub(super) fn members(&self) -> &Members {
        &self.members
    }

    pub(super) fn placement(&self) -> PlacementId {
        self.members.placement.id()
    }

    pub(super) fn owner(&self, key: &Key) -> Option<&NodeId> {
        self.members.placement.owner(key.name())
    }

    pub(super) fn is_mine(&self, key: &Key) -> bool {
        self.owner(key) == Some(&self.me)
    }

    pub(super) fn is_present(&self, node: &NodeId) -> bool {
        self.members.present.contains(node)
    }

    /// Whether all present members have answered.
    pub(super) fn is_complete(&self) -> bool {
        let others = self.members.present.len() - usize::from(self.is_present(&self.me));
        self.answered.len() == others || !self.rules.keep(Rule::AllAnswer)
    }

    /// Whether no other node can have this key: it was this node's in every placement since the last agreement, and no other
    /// member held it then.
    pub(super) fn is_mine_since(&self, key: &Key) -> bool {
        let is_mine = |placement: &Arc<dyn Placement>| placement.owner(key.name()) == Some(&self.me);
        self.rules.keep(Rule::OwnersStartAtOnce)
            && !self.history.is_empty()
            && !self.claimed.contains(key)
            && self.history.iter().all(is_mine)
    }

    /// Begins another epoch. `held` are the keys that others were known to hold.
    pub(super) fn place(&mut self, members: Members, held: impl Iterator<Item = Key>) {
        self.epoch.number += 1;
        self.claimed.extend(held);
        if self.history.len() == HISTORY_MAX {
            self.history.clear();
        } else if !self.history.is_empty() {
            self.history.push(Arc::clone(&members.placement));
        }
        self.members = members;
        self.asked.clear();
        if self.rules.keep(Rule::AnswersEnd) {
            self.answered.clear();
        } else {
            self.answered.retain(|node, _| self.members.present.contains(node));
        }
        self.conclude();
    }

    /// The present members that have not answered.
    pub(super) fn silent(&self) -> impl Iterator<Item = &NodeId> {
        self.members.present.iter().filter(|node| **node != self.me && !self.answered.contains_key(*node))
    }

    /// The requests for all members that have not answered and have no request in flight.
    pub(super) fn questions(&mut self) -> Vec<(NodeId, Request)> {
        let open: Vec<NodeId> = self.silent().cloned().collect();
        let question = self.question(None);
        let new = open.into_iter().filter(|node| self.asked.insert(node.clone()));
        new.map(|node| (node, question.clone())).collect()
    }

    fn question(&self, after: Option<Mark>) -> Request {
        Request::ListKeys { placement: self.placement(), epoch: self.epoch, after }
    }

    /// Whether a request was sent in this epoch. An answer to an earlier one does not apply to this placement.
    pub(super) fn is_current(&self, question: &Request) -> bool {
        let Request::ListKeys { epoch, .. } = question else { return false };
        *epoch == self.epoch || !self.rules.keep(Rule::LateAnswersAreVoid)
    }

    /// A member did not answer. The next round retries it.
    pub(super) fn unanswered(&mut self, node: &NodeId) {
        self.asked.remove(node);
    }

    /// Records a member's answer. Returns the request for the rest of its list, if there is more.
    pub(super) fn answered(&mut self, node: &NodeId, keys: &Keys, now: Duration) -> Option<Request> {
        if keys.next.is_some() {
            return Some(self.question(keys.next.clone()));
        }
        self.asked.remove(node);
        if self.is_present(node) {
            self.answered.insert(node.clone(), keys.epoch);
        }
        for (other, epoch) in &keys.epochs {
            self.hear(other, *epoch, now);
        }
        self.hear(node, keys.epoch, now);
        self.conclude();
        None
    }

    /// A member that has seen another placement since it answered may have taken a key meanwhile: the request is repeated.
    pub(super) fn hear(&mut self, node: &NodeId, epoch: Epoch, now: Duration) {
        if *node == self.me || !self.rules.keep(Rule::LaterEpochsVoid) {
            return;
        }
        let known = self.epochs.entry(node.clone()).or_default();
        *known = (epoch.max(known.0), now);
        let latest = known.0;
        if self.answered.get(node).is_some_and(|answered| *answered < latest) {
            self.answered.remove(node);
        }
    }

    /// Restarts the history if all members agree.
    fn conclude(&mut self) {
        if self.is_complete() {
            self.history = vec![Arc::clone(&self.members.placement)];
            self.claimed.clear();
        }
    }

    /// A key is being fetched from another member.
    pub(super) fn claim(&mut self, key: Key) {
        self.claimed.insert(key);
    }

    /// A key has arrived on this node.
    pub(super) fn settle(&mut self, key: &Key) {
        self.claimed.remove(key);
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The latest epochs of the other members.
    pub(super) fn epochs(&self) -> Vec<(NodeId, Epoch)> {
        if !self.rules.keep(Rule::EpochsSpread) {
            return Vec::new();
        }
        self.epochs.iter().map(|(node, (epoch, _))| (node.clone(), *epoch)).collect()
    }

    /// Forgets members that have been gone for long.
    pub(super) fn forget(&mut self, now: Duration) {
        let present = &self.members.present;
        self.epochs.retain(|node, (_, heard)| present.contains(node) || now < *heard + EPOCHS_KEPT);
    }
}

/// Enough for a rolling restart of many nodes, in which placements change faster than the members can agree.
const HISTORY_MAX: usize = 8;
/// Longer than any message can be in flight.
const EPOCHS_KEPT: Duration = Duration::from_secs(3_600);
