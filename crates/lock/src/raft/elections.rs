//! Heartbeats, elections and hand-overs.
//!
//! A follower suspects its leader after a silence, or sooner if the connection to it has closed. Then it campaigns, with a
//! pre-vote. These timers decide only when an election starts. Raft alone decides who wins it.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use consensus::{Config, ReplicaId, Role, Status};
use tokio::time::{Instant, sleep, timeout};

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
}

impl Voter {
    /// Sends heartbeats while this voter leads, and campaigns when it hears no leader.
    pub(super) async fn run_timers(self: Arc<Self>) {
        let (mut term, mut next_campaign) = (0, Instant::now());
        loop {
            let status = self.replica.status();
            if std::mem::replace(&mut term, status.term) != status.term || status.role == Role::Leader {
                self.defer_election();
            }
            let pause = match status.role {
                Role::Stopped => return,
                Role::Leader => {
                    self.replica.heartbeat().await;
                    HEARTBEAT
                }
                Role::Follower | Role::Candidate | Role::Learner => {
                    self.watch_leader(&status, &mut next_campaign).await
                }
            };
            let _changed = timeout(pause, self.replica.changed(&status)).await;
        }
    }

    /// Campaigns if the leader seems to be gone. Returns when to check again.
    async fn watch_leader(&self, status: &Status, next_campaign: &mut Instant) -> Duration {
        let silence = self.last_heard.lock().unwrap_or_else(PoisonError::into_inner).elapsed();
        // A voter that has appended its own removal may be the only one that can commit it.
        let voters: BTreeSet<ReplicaId> =
            &status.membership.voter_ids() | &status.committed_membership.voter_ids();
        let Some(rank) = voters.iter().position(|id| *id == self.id) else { return self.timing.silence };
        let patience = if voters.len() == 1 {
            Duration::ZERO
        } else if silence < SILENCE_DISCONNECTED {
            return SILENCE_DISCONNECTED - silence;
        } else {
            let leader = status.leader.and_then(|leader| status.membership.nodes.get(&leader));
            let is_disconnected = leader.is_some_and(|leader| !connected_nodes(&*self.net).contains(leader));
            if is_disconnected { SILENCE_DISCONNECTED } else { self.timing.silence }
        };
        if silence >= patience {
            self.replica.suspect_leader().await;
        }
        // Voters take turns, and the first waits until the others suspect the leader too.
        let turn = if voters.len() == 1 { 0 } else { u32::try_from(rank + 1).unwrap_or(1) };
        if silence >= patience + STAGGER * turn && Instant::now() >= *next_campaign {
            self.replica.campaign().await;
            *next_campaign = Instant::now() + (silence / 4).clamp(HEARTBEAT, self.timing.silence);
        }
        if silence > 2 * self.timing.silence { HEARTBEAT } else { STAGGER / 2 }
    }

    /// A leader was heard, or an election has begun.
    pub(super) fn defer_election(&self) {
        *self.last_heard.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    /// If this voter leads, passes the leadership to the most advanced voter that it reaches, and waits until that one leads.
    pub(crate) async fn hand_over(&self) {
        let (mut status, connected) = (self.replica.status(), connected_nodes(&*self.net));
        let is_eligible = |id: &ReplicaId| {
            *id != self.id
                && status.membership.voters.last().is_some_and(|voters| voters.contains(id))
                && status.membership.nodes.get(id).is_some_and(|node| connected.contains(node))
        };
        let successor =
            status.matched.iter().filter(|(id, _)| is_eligible(id)).max_by_key(|(_, matched)| **matched);
        let Some((&successor, _)) = successor else { return };
        if self.replica.hand_over(successor).await.is_err() {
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
const STAGGER: Duration = Duration::from_millis(40);
