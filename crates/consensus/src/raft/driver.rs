//! The operations of a [`Replica`](crate::Replica), on openraft.
//!
//! They return boxed futures. An `async fn` would be compiled again, with much of openraft, in each crate that calls it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use netcore::NodeId;
use netcore::host::{self, watch};
use openraft::errors::{
    ChangeMembershipError, ClientWriteError, Fatal, ForwardReason, LinearizableReadError, RaftError,
};
use openraft::impls::ProgressResponder;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::TransferLeaderRequest;
use openraft::{ChangeMembers, LinearizerOption, Precondition, RaftMetrics, ReadPolicy, ServerState};
use tokio::time::{Instant, sleep, timeout};

use super::lease::Lease;
use super::network::{Network, answer};
use super::plausible;
use super::quiet::{Quiet, quiet};
use super::{AnyData, Command, LogStore, MachineStore, Node, Raft, Types, settings};
use crate::{
    BoxFuture, Config, Error, Log, Membership, Position, Pressure, ReplicaId, Request, Response, Role,
    Snapshot, StateMachine, Status, Term, Transport, Vote,
};

pub(crate) struct Driver {
    raft: Quiet<Raft>,
    config: Config,
    machine: Arc<dyn StateMachine<Snapshot = AnyData>>,
    /// Changes with every entry.
    progress: watch::Receiver<RaftMetrics<Types>>,
    /// Changes with the vote, the role and the membership. It closes when openraft stops.
    server: watch::Receiver<RaftServerMetrics<Types>>,
    /// The number of the last term in which this replica began a hand-over. Elected terms start at 1.
    handed_over: AtomicU64,
    storage_in_use: watch::Receiver<()>,
    /// Ends the appends that still await a response.
    shut_down: watch::Sender<bool>,
    lease: Lease,
}

impl Driver {
    pub(crate) fn start(
        id: ReplicaId,
        config: Config,
        log: Arc<dyn Log>,
        machine: Arc<dyn StateMachine<Snapshot = AnyData>>,
        transport: Arc<dyn Transport<AnyData>>,
    ) -> BoxFuture<'static, Result<Self, Error>> {
        quiet(async move {
            let (in_use, storage_in_use) = watch::channel(());
            let log = LogStore::new(log, in_use.clone());
            let stored =
                machine.stored().await.map_err(Error::stopped)?.and_then(|stored| stored.applied.position);
            log.reconcile(machine.applied().position.max(stored)).await.map_err(Error::stopped)?;
            let (shut_down, is_shut_down) = watch::channel(false);
            let network = Network {
                outages: transport.outages(),
                transport,
                timeout: config.request_timeout,
                commits: Arc::default(),
                is_shut_down,
            };
            let store = MachineStore::new(machine.clone(), in_use);
            let raft =
                super::linked::scope(Raft::new(id.0, Arc::new(settings(&config)), network, log, store))
                    .await
                    .map(Quiet::new)
                    .map_err(Error::stopped)?;
            // openraft publishes its first status before it serves this request.
            raft.is_initialized().await.map_err(Error::stopped)?;
            let (progress, server) = (raft.metrics(), raft.server_metrics());
            Ok(Self {
                raft,
                lease: Lease::at_start(config.lease),
                config,
                machine,
                progress,
                server,
                handed_over: AtomicU64::new(0),
                storage_in_use,
                shut_down,
            })
        })
    }

    pub(crate) fn found(&self, voters: BTreeMap<ReplicaId, NodeId>) -> BoxFuture<'_, Result<(), Error>> {
        let voters: BTreeMap<u64, Node> = voters.into_iter().map(|(id, node)| (id.0, Node(node))).collect();
        quiet(async {
            self.raft.initialize(voters).await.map_err(|error| match error {
                RaftError::APIError(refusal) => Error::invalid(refusal),
                RaftError::Fatal(fatal) => Error::stopped(fatal),
            })
        })
    }

    pub(crate) fn id(&self) -> ReplicaId {
        ReplicaId(*self.raft.node_id())
    }

    pub(crate) fn status(&self) -> Status {
        let is_stopped = self.is_stopped();
        let server = self.server.borrow().clone();
        let (role, leader) = if is_stopped { (Role::Stopped, None) } else { role_and_leader(&server) };
        let progress = self.progress.borrow();
        let matched = progress.replication.iter().flatten().filter(|_| role == Role::Leader);
        Status {
            role,
            term: server.vote.leader_id.term,
            leader,
            last_index: progress.last_log_index,
            applied: progress.last_applied.map(|id| id.index),
            purged: progress.purged.map(|id| id.index),
            membership: Membership::from_raft(server.membership_config.membership()),
            membership_at: server.membership_config.log_id().map(Position::from_raft),
            committed_membership: Membership::from_raft(server.committed_membership_config.membership()),
            committed_membership_at: server.committed_membership_config.log_id().map(Position::from_raft),
            matched: matched.map(|(id, last)| (ReplicaId(*id), last.map(|id| id.index))).collect(),
            failure: match &progress.running_state {
                Err(Fatal::Stopped) => None,
                Err(fatal) => Some(fatal.to_string()),
                Ok(()) => is_stopped.then(|| "its task panicked or was aborted".to_owned()),
            },
        }
    }

    pub(crate) fn leading(&self) -> Option<Term> {
        let term = {
            let server = self.server.borrow();
            let has_left = server.membership_config.get_node(&server.id).is_none()
                && server.membership_config.log_id() == server.committed_membership_config.log_id();
            led_term(&server).filter(|_| !has_left)?
        };
        (!self.is_stopped() && self.handed_over.load(Ordering::SeqCst) != term.number).then_some(term)
    }

    pub(crate) fn changed<'a>(&'a self, seen: &'a Status) -> BoxFuture<'a, ()> {
        quiet(self.until(|server| {
            role_and_leader(server) != (seen.role, seen.leader)
                || server.vote.leader_id.term != seen.term
                || server.membership_config.log_id().map(Position::from_raft) != seen.membership_at
                || server.committed_membership_config.log_id().map(Position::from_raft)
                    != seen.committed_membership_at
        }))
    }

    pub(crate) fn propose(
        &self,
        term: Term,
        command: Bytes,
    ) -> BoxFuture<'_, Result<(Position, Bytes), Error>> {
        quiet(self.during(term, async move {
            while self.pressure().is_full {
                sleep(PRESSURE_POLL_INTERVAL).await;
                self.leading().filter(|led| *led == term).ok_or_else(|| self.not_leader())?;
            }
            for _ in 0..LEASE_ATTEMPTS {
                let (responder, applied) = ProgressResponder::complete_only();
                let write = self.raft.write(Command(command.clone())).with_leader(term.into_raft());
                write.responder(responder).await.map_err(Error::stopped)?;
                match applied.await.map_err(|_| Error::stopped("before the entry was applied"))? {
                    Ok(response) => return Ok((Position::from_raft(response.log_id), response.data)),
                    Err(error) if is_lapsed_lease(&error) => self.confirm(term).await?,
                    Err(error) => return Err(self.refusal(error)),
                }
            }
            Err(Error::NoQuorum)
        }))
    }

    pub(crate) fn confirm(&self, term: Term) -> BoxFuture<'_, Result<(), Error>> {
        quiet(async move {
            if self.leading() != Some(term) {
                return Err(self.not_leader());
            }
            let read =
                LinearizerOption::from(ReadPolicy::ReadIndex).with_wait_timeout(self.config.request_timeout);
            let linearizer = match self.raft.get_read_linearizer(read).await {
                Ok(linearizer) if *linearizer.read_log_id().committed_leader_id() == term.into_raft() => {
                    linearizer
                }
                Ok(_) | Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => {
                    return Err(self.not_leader());
                }
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {
                    return Err(Error::NoQuorum);
                }
                Err(RaftError::Fatal(fatal)) => return Err(Error::stopped(fatal)),
            };
            host::select! {
                biased;
                ready = linearizer.await_ready(&self.raft) => ready.map(drop).map_err(Error::stopped),
                () = self.until(|server| led_term(server) != Some(term)) => Err(self.not_leader()),
            }
        })
    }

    pub(crate) fn campaign(&self) -> BoxFuture<'_, ()> {
        quiet(async {
            self.end_assumed_lease().await;
            // Triggers fail only on a stopped replica, which `status` reports.
            drop(self.raft.trigger().elect(true).await);
        })
    }

    pub(crate) fn suspect_leader(&self) -> BoxFuture<'_, ()> {
        let vote = self.server.borrow().vote;
        quiet(async move {
            self.lease.end();
            if vote.committed && vote.leader_id.node_id != self.id().0 {
                // A hand-over ends the lease on each receiver. This one names the leader itself, so nobody campaigns.
                let hand_over = TransferLeaderRequest::new(vote, vote.leader_id.node_id, None);
                drop(self.raft.handle_transfer_leader(hand_over).await);
            }
        })
    }

    pub(crate) fn heartbeat(&self) -> BoxFuture<'_, ()> {
        quiet(async { drop(self.raft.trigger().heartbeat().await) })
    }

    pub(crate) fn add_learner(&self, id: ReplicaId, node: NodeId) -> BoxFuture<'_, Result<Position, Error>> {
        quiet(self.change(ChangeMembers::AddNodes(BTreeMap::from([(id.0, Node(node))]))))
    }

    pub(crate) fn remove_learners(&self, ids: BTreeSet<ReplicaId>) -> BoxFuture<'_, Result<(), Error>> {
        let change = ChangeMembers::RemoveNodes(ids.into_iter().map(|id| id.0).collect());
        quiet(async { self.change(change).await.map(drop) })
    }

    pub(crate) fn set_voters(&self, ids: BTreeSet<ReplicaId>) -> BoxFuture<'_, Result<(), Error>> {
        let change = ChangeMembers::ReplaceAllVoters(ids.into_iter().map(|id| id.0).collect());
        quiet(async { self.change(change).await.map(drop) })
    }

    pub(crate) fn hand_over(&self, to: ReplicaId) -> BoxFuture<'_, Result<(), Error>> {
        quiet(async move {
            let term = self.leading().ok_or_else(|| self.not_leader())?;
            if to == self.id() || !self.status().membership.is_voter(to) {
                return Err(Error::Invalid(format!("replica {to} is not another voter")));
            }
            self.raft.trigger().transfer_leader(to.0).await.map_err(Error::stopped)?;
            // Only now: a cancelled call must not leave a leader that renews its lease and refuses to serve.
            self.handed_over.fetch_max(term.number, Ordering::SeqCst);
            Ok(())
        })
    }

    pub(crate) fn compact(&self, index: u64) -> BoxFuture<'_, ()> {
        quiet(async move {
            let stored = match self.machine.stored().await {
                Ok(stored) => stored.and_then(|stored| stored.applied.position),
                Err(error) => {
                    return tracing::warn!(
                        error = error.to_string(),
                        "cannot read the stored state, so the log is not compacted"
                    );
                }
            };
            let Some(index) = stored.map(|stored| stored.index.min(index)) else { return };
            // openraft purges only below a snapshot that it knows, and ignores a trigger while it is reading another.
            let mut progress = self.progress.clone();
            let is_known =
                |progress: &RaftMetrics<Types>| progress.snapshot.is_some_and(|id| id.index >= index);
            while !is_known(&progress.borrow()) {
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
                drop(timeout(self.config.request_timeout, progress.wait_for(is_known)).await);
            }
            drop(self.raft.trigger().purge_log(index).await);
        })
    }

    pub(crate) fn handle(&self, request: Request) -> BoxFuture<'_, Result<Response, Error>> {
        quiet(async {
            self.admit(matches!(&request, Request::Append { entries, .. } if !entries.is_empty())).await?;
            if !self.is_plausible(&request) {
                return Err(Error::invalid("no replica can have sent this request"));
            }
            match request {
                Request::Append { .. } => {}
                Request::PreVote { .. } | Request::Vote { .. } => self.end_assumed_lease().await,
                Request::HandOver { .. } => self.lease.end(),
            }
            let is_pre_vote = matches!(request, Request::PreVote { .. });
            let received = Instant::now();
            let mut response = answer(&self.raft, request).await?;
            match &mut response {
                Response::Appended | Response::Conflict => self.lease.renew(received),
                // A pre-vote changes no state, so it can still be denied.
                Response::Voted { vote, granted, .. } if is_pre_vote && vote.committed => {
                    *granted &= !self.lease.is_granted();
                }
                _ => {}
            }
            Ok(response)
        })
    }

    pub(crate) fn install(
        &self,
        vote: Vote,
        snapshot: Snapshot<AnyData>,
    ) -> BoxFuture<'_, Result<Vote, Error>> {
        quiet(async move {
            let is_from_later_term = snapshot.applied.position.is_some_and(|last| last.term > vote.term);
            let is_sound = !is_from_later_term && plausible::is_sound(vote, &snapshot.applied);
            if !vote.committed || vote.term.leader == self.id() || !is_sound {
                return Err(Error::invalid("no leader can have sent this snapshot"));
            }
            self.admit(false).await?;
            let snapshot = snapshot.into_raft().map_err(Error::invalid)?;
            let response = self.raft.install_full_snapshot(vote.into_raft(), snapshot).await;
            response.map(|response| Vote::from_raft(response.vote)).map_err(Error::stopped)
        })
    }

    pub(crate) fn shutdown(&self) -> BoxFuture<'_, ()> {
        quiet(async {
            // A panic of openraft's task shows in `status`.
            drop(self.raft.shutdown().await);
            self.shut_down.send_replace(true);
            // Nothing is ever sent, so this waits for the channel to close.
            let _closed = self.storage_in_use.clone().changed().await;
        })
    }

    pub(crate) fn pressure(&self) -> Pressure {
        self.machine.pressure()
    }

    async fn end_assumed_lease(&self) {
        if self.lease.is_assumed() {
            self.suspect_leader().await;
        }
    }

    fn is_plausible(&self, request: &Request) -> bool {
        let progress = self.progress.borrow();
        let (term, committed) =
            (Vote::from_raft(progress.vote).term, progress.local_committed.map(Position::from_raft));
        plausible::is_in_range(request) && !committed.is_some_and(|at| plausible::rewrites(request, term, at))
    }

    /// openraft queues all requests while it waits for the disk, and their senders retry.
    async fn admit(&self, needs_room: bool) -> Result<(), Error> {
        loop {
            match self.pressure() {
                Pressure { is_stalled: true, .. } => return Err(Error::Stalled),
                Pressure { is_full: true, .. } if needs_room => sleep(PRESSURE_POLL_INTERVAL).await,
                Pressure { .. } => return Ok(()),
            }
        }
    }

    async fn change(&self, change: ChangeMembers<u64, Node>) -> Result<Position, Error> {
        let term = self.leading().ok_or_else(|| self.not_leader())?;
        let membership_at = || *self.server.borrow().membership_config.log_id();
        let before = membership_at();
        let attempts = async {
            for _ in 0..LEASE_ATTEMPTS {
                // This renews the lease. It also waits for the term's first entry, which commits an earlier leader's change.
                self.confirm(term).await?;
                let same_term = Precondition::CommittedLeaderId { committed_leader_id: term.into_raft() };
                match self.raft.change_membership_if(change.clone(), false, [same_term]).await {
                    Ok(response) => return Ok(Position::from_raft(response.log_id)),
                    Err(RaftError::APIError(error)) if is_lapsed_lease(&error) => {}
                    Err(RaftError::APIError(error)) => return Err(self.refusal(error)),
                    Err(RaftError::Fatal(fatal)) => return Err(Error::stopped(fatal)),
                }
            }
            Err(Error::NoQuorum)
        };
        match self.during(term, attempts).await {
            // The first of the two steps of joint consensus may be in the log.
            Err(Error::NotLeader { .. } | Error::NoQuorum) if membership_at() != before => {
                Err(Error::Unknown)
            }
            result => result,
        }
    }

    /// Runs a write, and gives up some time after `term` has ended: a deposed leader may never learn the outcome.
    async fn during<T>(&self, term: Term, write: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        if self.leading() != Some(term) {
            return Err(self.not_leader());
        }
        let deposed = async {
            self.until(|server| led_term(server) != Some(term)).await;
            sleep(self.config.request_timeout).await;
        };
        host::select! {
            biased;
            result = write => result,
            () = deposed => Err(Error::Unknown),
        }
    }

    /// Waits until the condition holds, or the replica has stopped.
    async fn until(&self, condition: impl FnMut(&RaftServerMetrics<Types>) -> bool) {
        drop(self.server.clone().wait_for(condition).await);
    }

    fn is_stopped(&self) -> bool {
        self.server.has_changed().is_err()
    }

    fn not_leader(&self) -> Error {
        match self.status() {
            Status { role: Role::Stopped, failure, .. } => {
                Error::stopped(failure.as_deref().unwrap_or("it was shut down"))
            }
            Status { leader, .. } => {
                Error::NotLeader { leader: leader.filter(|leader| *leader != self.id()) }
            }
        }
    }

    fn refusal(&self, error: ClientWriteError<Types>) -> Error {
        match error {
            ClientWriteError::ForwardToLeader(_) | ClientWriteError::PreconditionFailed(_) => {
                self.not_leader()
            }
            ClientWriteError::LogEntryDiscarded(_) => Error::Unknown,
            ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
                Error::ChangeInProgress
            }
            ClientWriteError::ChangeMembershipError(error) => Error::invalid(error),
        }
    }
}

/// The term that the replica has won, once that vote is on its disk.
fn led_term(server: &RaftServerMetrics<Types>) -> Option<Term> {
    let has_won = server.state == ServerState::Leader && server.vote.committed;
    (has_won && server.vote.leader_id.node_id == server.id).then(|| Term::from_raft(server.vote.leader_id))
}

fn role_and_leader(server: &RaftServerMetrics<Types>) -> (Role, Option<ReplicaId>) {
    let other = server.current_leader.filter(|leader| *leader != server.id).map(ReplicaId);
    match server.state {
        ServerState::Leader if led_term(server).is_some() => (Role::Leader, Some(ReplicaId(server.id))),
        ServerState::Leader | ServerState::Candidate => (Role::Candidate, None),
        ServerState::Follower => (Role::Follower, other),
        ServerState::Learner => (Role::Learner, other),
        ServerState::Shutdown => (Role::Stopped, None),
    }
}

fn is_lapsed_lease(error: &ClientWriteError<Types>) -> bool {
    matches!(error, ClientWriteError::ForwardToLeader(forward) if forward.reason == ForwardReason::LeaseExpired)
}

/// A confirmation that takes longer than the lease does not renew it. If several in a row do, the quorum is too slow.
const LEASE_ATTEMPTS: usize = 5;
/// Short next to the time that a disk needs for a full queue.
const PRESSURE_POLL_INTERVAL: Duration = Duration::from_millis(10);
