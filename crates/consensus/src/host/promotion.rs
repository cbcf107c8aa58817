//! New voters first catch up as learners, and then join by joint consensus.

use std::collections::{BTreeMap, BTreeSet};

use netcore::NodeId;

use super::Host;
use crate::{Error, ReplicaId, StateMachine, Status};

impl<M: StateMachine> Host<M> {
    /// On a leader, moves towards the voters `target`: it removes other learners, adds the missing ones, and changes the voters
    /// once those have [caught up](Status::is_caught_up). Until then it returns a node that lags, and is to be called again.
    ///
    /// # Errors
    ///
    /// As [`Replica::set_voters`](crate::Replica::set_voters).
    pub async fn promote(
        &self,
        target: &BTreeMap<ReplicaId, NodeId>,
        lag_max: u64,
    ) -> Result<Option<NodeId>, Error> {
        let (replica, status) = (&self.replica, self.replica.status());
        let before = &status.membership;
        let is_unwanted = |id: &ReplicaId| !before.is_voter(*id) && !target.contains_key(id);
        let unwanted: BTreeSet<ReplicaId> = before.nodes.keys().copied().filter(is_unwanted).collect();
        if !unwanted.is_empty() {
            replica.remove_learners(unwanted).await?;
        }
        for (id, node) in target.iter().filter(|(id, _)| !before.nodes.contains_key(id)) {
            replica.add_learner(*id, node.clone()).await?;
        }
        replica.leading().ok_or(Error::NotLeader { leader: None })?;
        // The status lacks the learners that were just added, so none votes before it has stored the entry that adds it.
        match target.iter().find(|(id, _)| !before.is_voter(**id) && !status.is_caught_up(**id, lag_max)) {
            Some((_, node)) => Ok(Some(node.clone())),
            None => replica.set_voters(target.keys().copied().collect()).await.map(|()| None),
        }
    }
}

impl Status {
    /// On a leader, whether a replica has stored the current membership, and all but `lag_max` entries.
    #[must_use]
    pub fn is_caught_up(&self, id: ReplicaId, lag_max: u64) -> bool {
        let needed = self.last_index.map(|last| last.saturating_sub(lag_max));
        let needed = needed.max(self.membership_at.map(|position| position.index));
        self.matched.get(&id).is_some_and(|matched| matched.is_some() && *matched >= needed)
    }
}
