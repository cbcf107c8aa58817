//! What every owner of a replica needs: elections, hand-overs, the promotion of learners, and the reopening of a failed disk.

mod promotion;
mod reopening;
mod timers;

use std::fmt;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use netcore::{NodeId, host};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

pub use self::reopening::Reopening;
use self::timers::{Action, Timers, View};
use crate::{Replica, ReplicaId, Role, StateMachine, Status};

/// Runs the timers of a [`Replica`]. Its owner reports the signs of a leader, and the host decides when to campaign.
pub struct Host<M: StateMachine> {
    replica: Replica<M>,
    timers: Mutex<Timers>,
    /// A timer has moved forward.
    alert: Notify,
    handed_over: Notify,
}

impl<M: StateMachine> Host<M> {
    /// A follower suspects its leader after `silence`. A leader sends a heartbeat at each `heartbeat`, or without one only
    /// [on request](Self::request_heartbeat).
    #[must_use]
    pub fn new(replica: Replica<M>, silence: Duration, heartbeat: Option<Duration>) -> Self {
        let timers = Mutex::new(Timers::new(silence, heartbeat, Instant::now()));
        Self { replica, timers, alert: Notify::new(), handed_over: Notify::new() }
    }

    /// Runs until the replica has stopped. A leader whose disk has stalled [hands over](Self::hand_over) at its next heartbeat.
    pub async fn run(&self, could_lead: impl Fn(&NodeId) -> bool) {
        let replica = &self.replica;
        loop {
            let status = replica.status();
            if status.role == Role::Stopped {
                return;
            }
            let (is_leading, is_stalled) = (replica.leading().is_some(), replica.pressure().is_stalled);
            let view = View { is_leading, is_stalled, turn: turn(&status, replica.id()) };
            let action = self.timers().next_action(view, Instant::now());
            match action {
                Action::HandOver if self.hand_over(&could_lead).await => {}
                Action::HandOver | Action::Heartbeat => replica.heartbeat().await,
                Action::Suspect => replica.suspect_leader().await,
                Action::Campaign => replica.campaign().await,
                Action::Wait(until) => host::select! {
                    () = replica.changed(&status) => {}
                    () = self.alert.notified() => {}
                    () = sleep_until(until.unwrap_or_else(Instant::now)), if until.is_some() => {}
                },
            }
        }
    }

    /// A leader was heard, or an election has begun. The election timer is reset.
    pub fn hear_leader(&self) {
        self.timers().hear_leader(Instant::now());
    }

    /// On a follower, the time since it last heard a leader.
    #[must_use]
    pub fn silence(&self) -> Duration {
        self.timers().heard.elapsed()
    }

    /// The connection to the leader has closed. The election begins after `grace`, unless the leader is heard by then.
    pub async fn lose_leader(&self, grace: Duration) {
        self.replica.suspect_leader().await;
        self.timers().lose_leader(Instant::now() + grace);
        self.alert.notify_one();
    }

    /// Makes a leader send a heartbeat now.
    pub fn request_heartbeat(&self) {
        self.timers().request_heartbeat(Instant::now());
        self.alert.notify_one();
    }

    /// Begins a [hand-over](Replica::hand_over) to the most advanced voter whose node could lead. False if there is none, or this
    /// replica does not lead.
    pub async fn hand_over(&self, could_lead: impl Fn(&NodeId) -> bool) -> bool {
        let Status { membership, matched, .. } = self.replica.status();
        let others = membership.voters.last().into_iter().flatten().filter(|id| **id != self.replica.id());
        let eligible = others.filter(|id| membership.nodes.get(id).is_some_and(&could_lead));
        let Some(successor) = eligible.max_by_key(|id| matched.get(id)) else { return false };
        self.replica.hand_over(*successor).await.inspect(|()| self.handed_over.notify_one()).is_ok()
    }

    /// Like [`Replica::changed`], for one task. It also resolves when this host has begun a hand-over, because a replica with a
    /// stalled disk cannot store the next term.
    pub async fn changed(&self, seen: &Status) {
        host::select! {
            () = self.replica.changed(seen) => {}
            () = self.handed_over.notified() => {}
        }
    }

    fn timers(&self) -> MutexGuard<'_, Timers> {
        self.timers.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<M: StateMachine> fmt::Debug for Host<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("replica", &self.replica).finish_non_exhaustive()
    }
}

fn turn(status: &Status, me: ReplicaId) -> u32 {
    // A voter that has appended its own removal may be the only one that can commit it.
    let voters = &status.membership.voter_ids() | &status.committed_membership.voter_ids();
    if voters.iter().eq([&me]) { 0 } else { voters.range(..me).fold(1, |turn, _| turn + 1) }
}
