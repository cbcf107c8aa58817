//! Bootstrap: an empty voter founds a group with the others, or rejoins the existing one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use consensus::{Log, ReplicaId, Role};
use netcore::NodeId;

use super::changes::CHANGE_TIMEOUT;
use super::recovery::survey;
use super::voter::Voter;
use crate::route::{Route, connected_nodes};
use crate::wire::{Message, Obstacle, Reply, Standing, encode, server_name};

impl Voter {
    /// This voter's answer to another that looks for a group.
    pub(crate) fn standing(&self) -> Reply {
        match self.failure() {
            Some(failure) => failure,
            None => Reply::Standing(Standing {
                voter: self.id.0,
                is_formed: self.is_formed(),
                voters: self.voters.clone(),
            }),
        }
    }

    /// The answer of a voter that has stopped.
    pub(crate) fn failure(&self) -> Option<Reply> {
        let failed = || Reply::Failed(format!("the voter of `{}` has stopped: check its log", self.node));
        (self.replica.status().role == Role::Stopped).then(failed)
    }

    fn is_formed(&self) -> bool {
        let log = self.state.disk.state();
        log.last.is_some() || log.vote.is_some()
    }

    /// Looks for a group until this voter is in one. A voter that was started for a change of voters just waits for the leader.
    pub(super) async fn form(self: Arc<Self>) {
        while !self.voters.is_empty() && !self.is_formed() {
            self.try_to_form().await;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    /// Founds a group only if all voters have answered and all are empty. Otherwise two voters that lost their disks would
    /// outvote an absent one that has the state.
    async fn try_to_form(&self) {
        let others: Vec<NodeId> = self.voters.iter().filter(|voter| **voter != self.node).cloned().collect();
        let answers =
            self.net.multicall(&others, &server_name(), &encode(&Message::Who), ANSWERED_WITHIN).await;
        let (mut standings, mut absent) = (BTreeMap::new(), BTreeSet::new());
        for (node, answer) in answers {
            if let Ok(Ok(Reply::Standing(standing))) = answer.map(|answer| postcard::from_bytes(&answer)) {
                standings.insert(node, standing);
            } else {
                absent.insert(node);
            }
        }
        let is_founded = standings.values().any(|standing| standing.is_formed);
        // A voter without a list was started for a change of voters, so there is a group.
        let is_founded = is_founded || standings.values().any(|standing| standing.voters.is_empty());
        let differing = standings.iter().find(|(_, standing)| !is_founded && standing.voters != self.voters);
        *self.obstacle.lock().unwrap_or_else(PoisonError::into_inner) = match differing {
            Some((node, other)) => Obstacle::Differ(
                [(self.node.clone(), self.voters.clone()), (node.clone(), other.voters.clone())].into(),
            ),
            None => Obstacle::Absent(absent.clone()),
        };
        if is_founded {
            return self.join(self.voters.clone()).await;
        }
        if let Some(voters) = self.later_voters().await {
            return self.join(voters).await;
        }
        if self.state.disk.must_rejoin {
            return self.join(self.voters.clone()).await;
        }
        // Only one voter founds the group, so that all start with the same ids.
        if differing.is_none() && absent.is_empty() && self.voters.first() == Some(&self.node) {
            let others = standings.into_iter().map(|(node, standing)| (ReplicaId(standing.voter), node));
            if let Err(error) =
                self.replica.found(others.chain([(self.id, self.node.clone())]).collect()).await
            {
                tracing::debug!(error = error.to_string(), "no group of voters was founded");
            }
        }
    }

    /// The voters of a group that had this voter's list before a change. A node with an outdated list must not found a second group.
    async fn later_voters(&self) -> Option<BTreeSet<NodeId>> {
        let nodes = connected_nodes(&*self.net).difference(&self.voters).cloned().collect();
        let reports = survey(&*self.net, &nodes).await.into_values().filter_map(|survey| survey.ok()?.voter);
        let mut lists = reports.map(|report| report.lists).filter(|lists| lists.contains(&self.voters));
        lists.find_map(|mut lists| lists.pop().filter(|last| *last != self.voters))
    }

    /// Requests the vote that this node had before it lost its disk. The leader then sends it the state.
    async fn join(&self, voters: BTreeSet<NodeId>) {
        let route = Route::new(Arc::clone(&self.net), voters, || None);
        let answer = route.ask(&Message::Join { voter: self.id.0 }, CHANGE_TIMEOUT, CHANGE_TIMEOUT).await;
        tracing::debug!(?answer, "asked to rejoin the voters");
    }
}

const RETRY_PAUSE: Duration = Duration::from_millis(500);
pub(super) const ANSWERED_WITHIN: Duration = Duration::from_secs(2);
