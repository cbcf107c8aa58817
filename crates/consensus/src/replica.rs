//! The public handle of a replica. It only erases types; [`Driver`] does the work, and is compiled once.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::marker::PhantomData;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use netcore::NodeId;

use crate::doubt::{Admission, Doubt};
use crate::raft::{AnyMachine, AnyTransport, Driver};
use crate::{
    Config, Error, Log, LogState, Position, Pressure, ReplicaId, Request, Response, Snapshot, StateMachine,
    Status, Term, Transport, Vote,
};

/// One member of a Raft group. Clones share it, and dropping the last one stops it.
///
/// Every method is cancel safe. A proposal or a change that is cancelled may still commit.
pub struct Replica<M: StateMachine> {
    driver: Arc<Driver>,
    log: Arc<dyn Log>,
    doubt: Arc<Mutex<Doubt>>,
    machine: PhantomData<fn() -> M>,
}

impl<M: StateMachine> Replica<M> {
    /// Starts a replica as a follower or a learner, even if it was the leader before.
    ///
    /// The log may be empty or end before the machine's position. Then it continues from that position.
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`] if the storage fails, or if the log was purged beyond the machine's position.
    pub async fn start(
        id: ReplicaId,
        config: Config,
        log: Arc<dyn Log>,
        machine: Arc<M>,
        transport: Arc<dyn Transport<M::Snapshot>>,
    ) -> Result<Self, Error> {
        let (machine, transport) = (Arc::new(AnyMachine(machine)), Arc::new(AnyTransport(transport)));
        let doubt = Arc::new(Mutex::new(if log.is_in_doubt() { Doubt::Unbounded } else { Doubt::None }));
        let driver = Driver::start(id, config, Arc::clone(&log), machine, transport).await?;
        Ok(Self { driver: Arc::new(driver), log, doubt, machine: PhantomData })
    }

    /// Whether its log may lack an entry or a vote that it has acknowledged. Meanwhile it does not campaign.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        *self.doubt() != Doubt::None
    }

    /// Lets a replica whose log is [in doubt](Log::is_in_doubt) follow a leader again. Until its log reaches `last`, it votes only for
    /// candidates whose logs do.
    ///
    /// Pass the highest term and the latest entry that **all** other voters have reported since this replica started. They report
    /// both in answer to any [`Request::PreVote`].
    ///
    /// # Errors
    ///
    /// [`Error::Stopped`], or [`Error::Stalled`], after which it can be retried.
    pub async fn bound_doubt(&self, term: Option<Term>, last: Option<Position>) -> Result<(), Error> {
        let own = self.log.state();
        if let Some(term) = term.filter(|term| Some(*term) > own.vote.map(|vote| vote.term)) {
            let vote = Vote { term: term.adoptable_by(self.id()), committed: false };
            let adopted = self.driver.handle(Request::Vote { vote, last: own.last, hand_over: true }).await?;
            assert!(
                matches!(adopted, Response::Voted { granted: true, .. }),
                "a higher vote with the same log is granted"
            );
        }
        *self.doubt() = last.map_or(Doubt::None, Doubt::UpTo);
        Ok(())
    }

    fn doubt(&self) -> MutexGuard<'_, Doubt> {
        let mut doubt = self.doubt.lock().unwrap_or_else(PoisonError::into_inner);
        if *doubt != Doubt::None {
            *doubt = doubt.after(self.log.state().last);
        }
        doubt
    }

    /// Founds a group of these voters, which include this replica, and campaigns. Call it on one replica only.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if this replica has a vote or an entry already, or is not among the voters.
    pub async fn found(&self, voters: BTreeMap<ReplicaId, NodeId>) -> Result<(), Error> {
        self.driver.found(voters).await
    }

    /// The id that it was started with.
    #[must_use]
    pub fn id(&self) -> ReplicaId {
        self.driver.id()
    }

    /// Its current view of itself and its group.
    #[must_use]
    pub fn status(&self) -> Status {
        self.driver.status()
    }

    /// The term in which this replica leads. It is `None` once a hand-over has begun in that term, or it has left the group.
    ///
    /// This is a cheap, local belief. Only [`confirm`](Self::confirm) or a committed entry proves it.
    #[must_use]
    pub fn leading(&self) -> Option<Term> {
        self.driver.leading()
    }

    /// The state of its disk.
    #[must_use]
    pub fn pressure(&self) -> Pressure {
        self.driver.pressure()
    }

    /// Resolves when the role, term, leader or a membership may differ from `seen`, or the replica has stopped.
    ///
    /// New entries do not wake it.
    pub async fn changed(&self, seen: &Status) {
        self.driver.changed(seen).await;
    }

    /// Appends a command if this replica still leads in `term`, and resolves when it is applied here.
    ///
    /// If the lease has lapsed, a quorum confirms the leader first. It waits for room on the [disk](Pressure). While the term lasts there is no timeout.
    ///
    /// # Errors
    ///
    /// After [`Error::NotLeader`] and [`Error::NoQuorum`] nothing was appended. After any other error the command may commit.
    pub async fn propose(&self, term: Term, command: Bytes) -> Result<(Position, Bytes), Error> {
        self.driver.propose(term, command).await
    }

    /// Has a quorum confirm that this replica still leads in `term` (ReadIndex).
    ///
    /// On success the state machine has applied every entry that was committed before the call.
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`], or [`Error::NoQuorum`] after the request timeout.
    pub async fn confirm(&self, term: Term) -> Result<(), Error> {
        self.driver.confirm(term).await
    }

    /// Starts an election with a pre-vote, and does not wait for its outcome. A sole voter needs no other replica to win.
    ///
    /// It does nothing on a leader, on a learner, and within the lease of a leader. Calling it again abandons an election that
    /// is under way, so leave time for a round trip and a disk write.
    pub async fn campaign(&self) {
        if !self.is_in_doubt() {
            self.driver.campaign().await;
        }
    }

    /// On a follower, ends the lease of its leader, so that it can campaign and vote at once.
    ///
    /// Call it on evidence that the leader is gone. Then a failover need not wait for the lease.
    pub async fn suspect_leader(&self) {
        self.driver.suspect_leader().await;
    }

    /// On a leader, sends each replica a heartbeat. It renews the lease and carries the commit index.
    pub async fn heartbeat(&self) {
        self.driver.heartbeat().await;
    }

    /// Adds a learner, and returns the position of the committed change. It does not wait for the learner to catch up.
    ///
    /// # Errors
    ///
    /// As [`set_voters`](Self::set_voters).
    pub async fn add_learner(&self, id: ReplicaId, node: NodeId) -> Result<Position, Error> {
        self.driver.add_learner(id, node).await
    }

    /// Removes learners.
    ///
    /// # Errors
    ///
    /// As [`set_voters`](Self::set_voters). It is [`Error::Invalid`] to name a voter.
    pub async fn remove_learners(&self, ids: BTreeSet<ReplicaId>) -> Result<(), Error> {
        self.driver.remove_learners(ids).await
    }

    /// Replaces the voters by joint consensus. It also finishes a change that was interrupted.
    ///
    /// Voters that are not named leave the group. A leader that leaves steps down shortly after the commit.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if `ids` is empty or names a replica that is neither voter nor learner,
    /// [`Error::ChangeInProgress`], and the errors of [`propose`](Self::propose).
    pub async fn set_voters(&self, ids: BTreeSet<ReplicaId>) -> Result<(), Error> {
        self.driver.set_voters(ids).await
    }

    /// Begins to transfer the leadership to another voter, and does not wait for the outcome.
    ///
    /// This replica stops serving at once. If the hand-over is lost, the group has no leader until a voter campaigns.
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`], or [`Error::Invalid`] if `to` is not another voter. In both cases nothing has changed.
    pub async fn hand_over(&self, to: ReplicaId) -> Result<(), Error> {
        self.driver.hand_over(to).await
    }

    /// Purges the log up to and including `index`, but never beyond what [`StateMachine::stored`] reports.
    ///
    /// A leader defers the purge while it is sending those entries. Nothing else purges, except an installed snapshot.
    pub async fn compact(&self, index: u64) {
        self.driver.compact(index).await;
    }

    /// Handles a request from another replica.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a request that no replica sends or that a replica in doubt ignores, [`Error::Stalled`] or [`Error::Stopped`].
    pub async fn handle(&self, request: Request) -> Result<Response, Error> {
        let admission = self.doubt().admit(&request);
        match admission {
            Admission::Handle => self.driver.handle(request).await,
            Admission::Deny => {
                let LogState { vote, last, .. } = self.log.state();
                let none = Vote { term: Term { number: 0, leader: ReplicaId(0) }, committed: false };
                Ok(Response::Voted { vote: vote.unwrap_or(none), granted: false, last })
            }
            Admission::Ignore => Err(Error::invalid(IN_DOUBT)),
        }
    }

    /// Handles a snapshot from the leader, and returns this replica's vote. An outdated snapshot is dropped.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] for a snapshot that no leader sends, [`Error::Stalled`] or [`Error::Stopped`].
    pub async fn install(&self, vote: Vote, snapshot: Snapshot<M::Snapshot>) -> Result<Vote, Error> {
        if *self.doubt() == Doubt::Unbounded {
            return Err(Error::invalid(IN_DOUBT));
        }
        self.driver.install(vote, snapshot.erase()).await
    }

    /// Stops the replica. When this returns, its tasks make no more calls to the log or the state machine.
    pub async fn shutdown(&self) {
        self.driver.shutdown().await;
    }
}

impl<M: StateMachine> Clone for Replica<M> {
    fn clone(&self) -> Self {
        Self {
            driver: self.driver.clone(),
            log: self.log.clone(),
            doubt: self.doubt.clone(),
            machine: PhantomData,
        }
    }
}

impl<M: StateMachine> fmt::Debug for Replica<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replica").field("id", &self.id()).finish_non_exhaustive()
    }
}

const IN_DOUBT: &str = "the replica may have lost acknowledged writes, and has not recovered them yet";
