//! Changes of the voters, on the leader. New voters first catch up as learners, and then join by joint consensus.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use consensus::{Error, ReplicaId, Role};
use netcore::{Net, NodeId};
use tokio::time::{Instant, sleep};

use super::recovery::survey;
use super::state::Agreed;
use super::voter::Voter;
use crate::error::names;
use crate::proto::Outcome;
use crate::wire::{Message, Reply, encode, server_name};

/// The replica of each voter.
type Ids = BTreeMap<NodeId, ReplicaId>;

/// Announces the target of a change until it is dropped.
struct ChangeGuard<'a>(&'a Voter);

impl Drop for ChangeGuard<'_> {
    fn drop(&mut self) {
        self.0.target.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl Voter {
    /// Makes exactly these nodes the voters. All of them must answer: a change to a set without a quorum could never end.
    pub(crate) async fn set_voters(&self, target: &BTreeSet<NodeId>) -> Reply {
        if !self.confirms_leadership().await {
            return self.elsewhere();
        }
        // The same target is a retry, which waits for the first attempt.
        let other = self.target.lock().unwrap_or_else(PoisonError::into_inner).clone();
        if let Some(other) = other.filter(|other| other != target) {
            return Reply::Changing(other);
        }
        let change = async {
            let _turn = self.changing.lock().await;
            let _under_way = self.announce(target.clone());
            let (present, mut ids) = (self.settled_voters().await?, Ids::new());
            for node in target {
                ids.insert(node.clone(), self.enlist(node).await?);
            }
            self.move_to(&present, &ids).await
        };
        change.await.err().unwrap_or(Reply::Outcome(Outcome::Done))
    }

    /// Replaces a voter. `id` is the new replica's, if a node replaces its own former voter.
    pub(crate) async fn replace(&self, old: &NodeId, new: &NodeId, id: Option<ReplicaId>) -> Reply {
        // A voter that rejoins waits for its turn, and so does the retry of a change.
        let other = self.target.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let is_retry =
            |target: &BTreeSet<NodeId>| target.contains(new) && (old == new || !target.contains(old));
        if let Some(other) = other.filter(|other| id.is_none() && !is_retry(other)) {
            return Reply::Changing(other);
        }
        let change = async {
            let _turn = self.changing.lock().await;
            let present = self.settled_voters().await?;
            let mut ids = present.clone();
            if ids.remove(old).is_none() {
                // The answer to an earlier request may have been lost.
                let is_done = self.agreed(|agreed| agreed.has_just_replaced(old, new));
                return if is_done { Ok(()) } else { Err(Reply::OtherVoters(self.agreed(Agreed::voters))) };
            }
            if ids.contains_key(new) {
                return Err(Reply::Failed(format!("`{new}` is already a voter: name another node")));
            }
            let _under_way = self.announce(ids.keys().chain([new]).cloned().collect());
            let id = match id {
                Some(id) => id,
                None => self.enlist(new).await?,
            };
            ids.insert(new.clone(), id);
            self.move_to(&present, &ids).await
        };
        match change.await {
            Ok(()) => Reply::Outcome(Outcome::Done),
            // The caller may be of a release that does not know this reply.
            Err(Reply::CannotVote { node, why }) => Reply::Failed(format!("`{node}` cannot vote: {why}")),
            Err(reply) => reply,
        }
    }

    /// Finishes a change that an earlier leader has left half done. Until then a quorum needs a majority of both sets.
    pub(super) async fn finish_changes(self: Arc<Self>) {
        loop {
            let status = self.replica.status();
            match status.role {
                Role::Stopped => return,
                Role::Leader if status.membership.is_joint() => {
                    if let Ok(_turn) = self.changing.try_lock() {
                        let _retried = self.settled_voters().await;
                    }
                    sleep(RETRY_PAUSE).await;
                }
                _ => self.replica.changed(&status).await,
            }
        }
    }

    fn announce(&self, target: BTreeSet<NodeId>) -> ChangeGuard<'_> {
        *self.target.lock().unwrap_or_else(PoisonError::into_inner) = Some(target);
        ChangeGuard(self)
    }

    /// The voters, once a quorum has confirmed this leader and no change is half done.
    async fn settled_voters(&self) -> Result<Ids, Reply> {
        if let [_, new] = &self.replica.status().membership.voters[..] {
            self.replica.set_voters(new.clone()).await.map_err(|error| self.refusal(&error))?;
        }
        let is_confirmed = self.confirms_leadership().await;
        let membership = self.replica.status().membership;
        if !is_confirmed || membership.is_joint() {
            return Err(self.elsewhere());
        }
        let voters = membership.nodes.iter().filter(|(id, _)| membership.is_voter(**id));
        Ok(voters.map(|(id, node)| (node.clone(), *id)).collect())
    }

    /// Makes a node start a voter, and returns its id. A voter of another group is rejected, because logs cannot be merged.
    async fn enlist(&self, node: &NodeId) -> Result<ReplicaId, Reply> {
        let cannot_vote = |why| Reply::CannotVote { node: node.clone(), why };
        let id = start_voter(&*self.net, node).await.map_err(cannot_vote)?;
        let answer = survey(&*self.net, &[node.clone()].into()).await.pop_first();
        let Some(report) = answer.and_then(|(_, survey)| survey.ok()?.voter) else { return Ok(id) };
        // Replica ids are random, so one that both know proves one group. Without one, a shared list does not: a voter may have
        // founded a second group with it.
        let is_stranger = !self.replica.status().membership.nodes.keys().any(|id| report.knows(*id));
        let is_foreign = |agreed: &Agreed| {
            report.is_leader
                || agreed.lists().len() <= 1
                || !report.lists.iter().any(|list| agreed.knows(list))
        };
        match report.lists.last() {
            Some(other) if is_stranger && self.agreed(is_foreign) => Err(cannot_vote(format!(
                "it has the state of another group, with the voters {}; move its `locks.redb` away, and restart it",
                names(other)
            ))),
            _ => Ok(id),
        }
    }

    async fn move_to(&self, present: &Ids, target: &Ids) -> Result<(), Reply> {
        if present == target {
            return Ok(());
        }
        let target = target.iter().map(|(node, id)| (*id, node.clone())).collect();
        let deadline = Instant::now() + CATCH_UP_TIMEOUT;
        // Under load a distant learner is always many entries behind.
        while let Some(node) =
            self.host.promote(&target, u64::MAX).await.map_err(|error| self.refusal(&error))?
        {
            if Instant::now() >= deadline {
                let why = format!("it has not received the log within {CATCH_UP_TIMEOUT:?}");
                return Err(Reply::CannotVote { node, why });
            }
            sleep(PROGRESS_POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Unless the change is invalid, the caller retries it at the current leader.
    fn refusal(&self, error: &Error) -> Reply {
        match error {
            Error::Invalid(why) => Reply::Failed(why.clone()),
            _ => self.elsewhere(),
        }
    }
}

/// Makes a node start a voter unless it has one, and returns that voter's id.
pub(super) async fn start_voter(net: &dyn Net, node: &NodeId) -> Result<ReplicaId, String> {
    let reply = net.call(node, &server_name(), encode(&Message::Vote), START_TIMEOUT).await;
    let reply = reply.map_err(|error| format!("{error}; it has to be running, with the locks open"))?;
    match postcard::from_bytes(&reply) {
        Ok(Reply::Standing(standing)) => Ok(ReplicaId(standing.voter)),
        Ok(Reply::Failed(why)) => Err(why),
        _ => Err("it runs an incompatible release".to_owned()),
    }
}

/// How long a caller waits for a change.
pub(crate) const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
/// A new voter creates its file first, which takes several syncs.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The whole state has 3 MiB at most.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);
const PROGRESS_POLL_INTERVAL: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
