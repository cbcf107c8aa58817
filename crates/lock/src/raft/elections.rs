//! A voter's timing, and its view of the connections to the other voters.
//!
//! A follower suspects its leader after a silence, or sooner if the connection to it has closed.

use std::collections::BTreeSet;
use std::time::Duration;

use consensus::{Config, Host, Replica, ReplicaId, Role, Status};
use netcore::NodeId;
use tokio::time::{sleep, timeout};

use super::state::VoterState;
use super::voter::Voter;
use crate::route::connected_nodes;

/// The timeouts that follow the cluster's pace.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timing {
    silence: Duration,
    lease: Duration,
    pub(super) request: Duration,
}

impl Timing {
    pub(crate) fn stretched(factor: f64) -> Self {
        let factor = if factor >= 1.0 { factor.min(10.0) } else { 1.0 };
        let [silence, lease, request] = [SILENCE, LEASE, REQUEST_TIMEOUT].map(|time| time.mul_f64(factor));
        Self { silence, lease, request }
    }

    pub(super) fn config(self) -> Config {
        Config::default().lease(self.lease).request_timeout(self.request)
    }

    pub(super) fn host(self, replica: Replica<VoterState>) -> Host<VoterState> {
        Host::new(replica, self.silence, Some(HEARTBEAT))
    }
}

impl Voter {
    pub(super) fn is_connected(&self, node: &NodeId) -> bool {
        connected_nodes(&*self.net).contains(node)
    }

    /// Starts an election if the leader is silent and disconnected. Returns the time until that silence is reached.
    pub(super) async fn watch_leader(&self, status: &Status) -> Option<Duration> {
        let leader = status.membership.nodes.get(&status.leader.filter(|leader| *leader != self.id)?)?;
        let left = SILENCE_DISCONNECTED.checked_sub(self.host.silence()).filter(|left| !left.is_zero());
        if left.is_none() && !self.is_connected(leader) {
            self.host.lose_leader(Duration::ZERO).await;
        }
        left
    }

    /// If this voter leads, passes the leadership to the most advanced voter that it reaches, and waits until that one leads.
    pub(crate) async fn hand_over(&self) {
        let mut status = self.replica.status();
        if !self.host.hand_over(|node| self.is_connected(node)).await {
            return;
        }
        self.redirect_waiters();
        let succeeded = async {
            while status.role != Role::Stopped && status.leader.is_none_or(|leader| leader == self.id) {
                self.replica.changed(&status).await;
                status = self.replica.status();
            }
        };
        // By then the others suspect this voter anyway.
        let _lost = timeout(self.timing.silence, succeeded).await;
    }

    /// Resolves when this voter is not connected to a quorum. It checks only after a while, so a quick request pays nothing.
    pub(super) async fn cut_off(&self) {
        sleep(HEARTBEAT).await;
        while self.reaches_quorum() {
            sleep(HEARTBEAT).await;
        }
    }

    fn reaches_quorum(&self) -> bool {
        let (membership, connected) = (self.replica.status().membership, connected_nodes(&*self.net));
        has_quorum(&membership.voters, |id| {
            membership.nodes.get(id).is_some_and(|node| connected.contains(node))
        })
    }
}

/// Whether the chosen voters are a majority of each set.
pub(super) fn has_quorum(sets: &[BTreeSet<ReplicaId>], is_chosen: impl Fn(&ReplicaId) -> bool) -> bool {
    sets.iter().all(|set| 2 * set.iter().filter(|id| is_chosen(id)).count() > set.len())
}

/// For a round trip and a write to the follower's disk.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Long, so that a slow network does not delay writes. Followers end it themselves when they suspect the leader.
const LEASE: Duration = Duration::from_secs(2);
const HEARTBEAT: Duration = Duration::from_millis(200);
/// Four missed heartbeats. It is also the longest round trip that works, because a heartbeat waits for the one before it.
const SILENCE: Duration = Duration::from_millis(800);
/// One missed heartbeat, from a leader whose connection has closed.
const SILENCE_DISCONNECTED: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_is_more_than_half_of_each_set() {
        let elects = |sizes: &[u64], chosen: u64| {
            let sets: Vec<_> = sizes.iter().map(|size| (0..*size).map(ReplicaId).collect()).collect();
            has_quorum(&sets, |id| id.0 < chosen)
        };
        for (sizes, quorum) in
            [(&[1][..], 1), (&[2], 2), (&[3], 2), (&[4], 3), (&[5], 3), (&[3, 5], 3), (&[5, 1], 3)]
        {
            assert!(elects(sizes, quorum) && !elects(sizes, quorum - 1), "{sizes:?}");
        }
    }
}
