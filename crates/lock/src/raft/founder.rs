//! A sole founder's check that it has not founded a second group.
//!
//! A node that is configured as the only voter founds a group whenever it starts without its file. That is wrong if the voters were
//! changed since, and it cannot know this while it is alone. So it asks each node before it serves that node. If the node knows
//! later voters, the founder stops. It never founds again, and rejoins the real group after a restart.

use std::collections::BTreeSet;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use netcore::{NodeId, PeerEvent, Role};
use tokio::time::{Instant, timeout_at};

use super::recovery::{Silence, Survey, survey};
use super::voter::Voter;
use crate::error::names;
use crate::route::connected_nodes;

impl Voter {
    /// Whether `node` has to be [vetted](Self::vet) before it is served.
    pub(crate) fn must_vet(&self, node: &NodeId) -> bool {
        self.voters.len() == 1
            && *node != self.node
            && !self.vetted().contains(node)
            && self.is_sole_founder()
    }

    /// Asks a node that has sent a request whether it knows later voters. False if it must not be served now.
    pub(crate) async fn vet(&self, node: &NodeId) -> bool {
        match self.ask(node).await {
            // It sends requests, so it runs a release that knows no survey.
            Err(Silence::NoLocks) => drop(self.vetted().insert(node.clone())),
            Ok(()) | Err(Silence::Failed(_)) => {}
        }
        !self.must_vet(node)
    }

    /// Also asks the nodes that send no request here, because they have found the real group. One that has not opened its locks yet
    /// is asked again, with backoff.
    pub(super) async fn vet_peers(self: Arc<Self>) {
        let (mut events, mut pause) = (self.net.events(), PAUSE_MIN);
        while self.voters.len() == 1 {
            for node in connected_nodes(&*self.net).iter().filter(|node| self.must_vet(node)) {
                let _asked_again_later = self.ask(node).await;
            }
            let next = Instant::now() + pause;
            pause = loop {
                match timeout_at(next, events.recv()).await {
                    Ok(Ok(None)) => return,
                    Ok(Ok(Some(PeerEvent::Up { peer }))) if peer.role == Role::Node => break PAUSE_MIN,
                    Ok(_) => {}
                    Err(_elapsed) => break PAUSE_MAX.min(2 * pause),
                }
            };
        }
    }

    async fn ask(&self, node: &NodeId) -> Result<(), Silence> {
        let (_, answer) =
            survey(&*self.net, &[node.clone()].into()).await.pop_first().expect("one was asked");
        match self.later_list(&answer?).filter(|_| self.is_sole_founder()) {
            None => drop(self.vetted().insert(node.clone())),
            Some(voters) => {
                let reason = format!(
                    "this node has founded a second group of lock voters, although `{node}` knows the voters {}",
                    names(&voters)
                );
                self.resign(&reason).await;
            }
        }
        Ok(())
    }

    /// The voters of another group that once had this voter's list. Every replica of this group has this voter in its membership.
    fn later_list(&self, survey: &Survey) -> Option<BTreeSet<NodeId>> {
        let of_voter =
            survey.voter.as_ref().filter(|report| !report.knows(self.id)).map(|report| &report.lists);
        let of_voter = of_voter.filter(|lists| lists.contains(&self.voters));
        let of_sessions = survey
            .confirmed
            .as_ref()
            .filter(|list| list.contains(&self.node) || survey.named.contains(&self.voters));
        [of_voter.and_then(|lists| lists.last()), of_sessions]
            .into_iter()
            .flatten()
            .find(|list| **list != self.voters)
            .cloned()
    }

    /// Whether this voter has founded its group alone, and the voters were never changed or recovered.
    fn is_sole_founder(&self) -> bool {
        let status = self.replica.status();
        status.membership.voter_ids() == [self.id].into()
            && status.role != consensus::Role::Stopped
            // By the log, because the applied state is behind after a restart.
            && status.membership_at.is_some_and(|position| position.index == 0)
    }

    fn vetted(&self) -> MutexGuard<'_, BTreeSet<NodeId>> {
        self.vetted.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
