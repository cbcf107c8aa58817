//! One replica on a node: it campaigns when its shard has no leader, and while it leads it serves and places the other replicas.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consensus::{Host, Replica, Response, Role, Status, Term};
use netkernel::host::Tasks;
use netkernel::{NodeId, host};
use tokio::time::Instant;

use super::Node;
use super::archiving::Uploads;
use super::catch_up::CatchUps;
use super::peers::SILENCE;
use super::serving::Phase;
use super::staging::{Shortage, Staging};
use crate::disk::Machine;
use crate::format::rows::{self, Counters};
use crate::format::{Claim, Hosted, Leader, ShardId, SplitStatus, StoreInfo};
use crate::leader::Ticks;
use crate::status::Problem;
use crate::sync::locked;

pub(super) struct Shard {
    pub(super) number: ShardId,
    pub(super) generation: u64,
    pub(super) replica: Arc<Replica<Machine>>,
    pub(super) host: Host<Machine>,
    pub(super) machine: Arc<Machine>,
    /// The last membership that does not delete this replica, because a leader is about to add it.
    pub(super) since: AtomicU64,
    /// The snapshot that is arriving.
    pub(super) staging: tokio::sync::Mutex<Option<Staging>>,
    /// It may be deleted in favour of a snapshot, so no other node may count on it.
    pub(super) is_yielding: AtomicBool,
    pub(super) last_shortage: Mutex<Option<Shortage>>,
    pub(super) catch_ups: Arc<CatchUps>,
    pub(super) store: StoreInfo,
    pub(super) tasks: Tasks,
    pub(super) phase: Mutex<Phase>,
    /// The split that this leader runs, or has been asked for.
    pub(super) split: Mutex<Option<SplitStatus>>,
    pub(super) split_wanted: tokio::sync::Notify,
    pub(super) uploads: Uploads,
    /// What this leader has last found wrong with the archive as a whole.
    pub(super) survey: Mutex<Vec<Problem>>,
    pub(super) ticks: Arc<Ticks>,
    state: Mutex<State>,
}

struct State {
    /// As of the last change of role, term or membership.
    status: Status,
    /// The term of the last claim that this replica has heard or made, and when. `None` after the leader's session has ended.
    last_claim: Option<(u64, Instant)>,
    /// What this replica had applied when it last made its claim, and the time before.
    announced: [u64; 2],
}

impl Shard {
    pub(super) fn start(
        node: &Arc<Node>,
        store: StoreInfo,
        replica: Replica<Machine>,
        machine: Arc<Machine>,
        catch_ups: Arc<CatchUps>,
    ) -> Arc<Self> {
        let status = replica.status();
        let shard = Arc::new(Self {
            number: machine.shard,
            generation: machine.rows.stored().generation,
            host: Host::new(replica.clone(), SILENCE, None),
            replica: Arc::new(replica),
            machine,
            since: AtomicU64::new(0),
            staging: tokio::sync::Mutex::new(None),
            is_yielding: AtomicBool::new(false),
            last_shortage: Mutex::new(None),
            catch_ups,
            store,
            tasks: node.tasks.child(),
            phase: Mutex::new(Phase::Following),
            split: Mutex::default(),
            split_wanted: tokio::sync::Notify::new(),
            uploads: Uploads::default(),
            survey: Mutex::default(),
            ticks: Arc::default(),
            state: Mutex::new(State { status, last_claim: None, announced: [0; 2] }),
        });
        shard.tasks.spawn(Arc::clone(&shard).run_timers(Arc::clone(node)));
        shard.tasks.spawn(Arc::clone(&shard).run(Arc::clone(node)));
        shard
    }

    pub(super) async fn stop(&self) {
        self.machine.log.close();
        self.tasks.stop();
        self.enter(Phase::Following);
        self.replica.shutdown().await;
    }

    /// The last snapshot that did not fit, unless the replica has made progress since.
    pub(super) fn shortage(&self) -> Option<Shortage> {
        let shortage = *locked(&self.last_shortage);
        shortage.filter(|shortage| shortage.applied == self.replica.status().applied)
    }

    async fn run_timers(self: Arc<Self>, node: Arc<Node>) {
        self.host.run(|at| node.layout.borrow().present.get(at).is_some_and(|at| !at.is_stopping)).await;
    }

    async fn run(self: Arc<Self>, node: Arc<Node>) {
        self.follow_and_lead(&node).await;
        if !self.machine.log.is_closed() {
            node.disk
                .health
                .fail(self.replica.status().failure.as_deref().unwrap_or("a replica has stopped"));
        }
    }

    /// Returns when the replica has stopped, or cannot serve.
    async fn follow_and_lead(&self, node: &Arc<Node>) {
        let panics = node.context.net.panics();
        loop {
            let status = self.observe();
            if status.role == Role::Stopped {
                return;
            }
            if let Some(term) = self.replica.leading() {
                node.news.notify_one();
                host::select! {
                    () = self.stay_leader(term) => {}
                    () = self.place(node) => {}
                    _broken = self.serve(node, term) => return,
                    _broken = panics.restart("the archive", || self.archive(node)) => return,
                    never = panics.restart("the archive", || self.keep_archive(node)) => match never {},
                }
                self.enter(Phase::Following);
                *locked(&self.split) = None;
                self.uploads.end();
                locked(&self.survey).clear();
            } else {
                self.replica.changed(&status).await;
            }
        }
    }

    fn observe(&self) -> Status {
        let status = self.replica.status();
        locked(&self.state).status = status.clone();
        status
    }

    /// Returns when the term is over.
    async fn stay_leader(&self, term: Term) {
        loop {
            let status = self.observe();
            if self.replica.leading() != Some(term) {
                return;
            }
            self.host.changed(&status).await;
        }
    }

    pub(super) fn hosted(&self) -> Hosted {
        let applied = self.machine.rows.applied_index().filter(|_| !self.replica.is_in_doubt());
        Hosted { shard: self.number, id: self.replica.id(), applied }
    }

    pub(super) fn claim(&self, me: &NodeId) -> Option<Claim> {
        let (term, applied) = (self.replica.leading()?, self.machine.rows.applied_index().unwrap_or(0));
        if self.replica.pressure().is_stalled {
            // The host hands over instead, if it can.
            self.host.request_heartbeat();
        }
        let counters = self.machine.rows.get(&rows::COUNTERS).ok()?;
        let counters = counters.and_then(|counters| postcard::from_bytes::<Counters>(&counters).ok());
        let mut state = locked(&self.state);
        state.announced = [applied, state.announced[0]];
        state.last_claim = Some((term.number, Instant::now()));
        Some(Claim {
            shard: self.number,
            leader: Leader { generation: self.generation, term, node: me.clone() },
            membership: state.status.committed_membership.clone(),
            membership_index: state.status.committed_membership_at.map_or(0, |position| position.index),
            applied,
            keys: counters.map_or(0, |counters| counters.keys),
            is_serving: self.serving().is_some(),
        })
    }

    pub(super) fn hear_leader(&self, claim: &Claim) {
        let mut state = locked(&self.state);
        if claim.leader.generation == self.generation && claim.leader.term.number >= state.status.term {
            self.host.hear_leader();
            state.last_claim = Some((claim.leader.term.number, Instant::now()));
            // A leader that was deposed learns it from the answers.
            if state.status.role == Role::Leader && self.replica.leading() < Some(claim.leader.term) {
                self.host.request_heartbeat();
            }
        }
    }

    /// Answers another replica. Claims replace Raft's heartbeats, so they also replace its lease: a follower that has lost only its
    /// own link to the leader gets no pre-vote.
    pub(super) async fn handle(&self, request: consensus::Request) -> Option<Response> {
        let is_premature = match (&request, locked(&self.state).last_claim) {
            (consensus::Request::PreVote { vote, .. }, Some((term, at))) => {
                vote.term.number <= term + 1 && at.elapsed() < CLAIM_LEASE
            }
            _ => false,
        };
        let mut response = self.replica.handle(request).await.ok()?;
        if let Response::Voted { granted, .. } = &mut response {
            *granted &= !is_premature;
        }
        Some(response)
    }

    /// A follower that has restarted does not know what is committed until its leader sends something.
    pub(super) fn hear_follower(&self, hosted: &Hosted) {
        let state = locked(&self.state);
        let is_member =
            state.status.role == Role::Leader && state.status.membership.nodes.contains_key(&hosted.id);
        if is_member && hosted.applied < Some(state.announced[1]) {
            self.host.request_heartbeat();
        }
    }

    /// The session with the leader has ended, so the election need not wait for its silence or its lease.
    pub(super) async fn lose_leader(&self) {
        locked(&self.state).last_claim = None;
        self.host.lose_leader(RECONNECT).await;
    }

    /// Stops acknowledging if the claim proves that this replica is no longer part of its group. True the first time.
    pub(super) fn close_if_obsolete(&self, claim: &Claim) -> bool {
        let log = &self.machine.log;
        if log.is_closed() || claim.leader.generation < self.generation {
            return false;
        }
        if claim.leader.generation > self.generation {
            log.close();
            return true;
        }
        !claim.membership.nodes.contains_key(&self.replica.id())
            && claim.membership_index > self.since.load(Ordering::Relaxed)
            && log.close_if_removed_at(claim.membership_index)
    }
}

/// Time for a leader whose connection was only reset to make its claim again.
const RECONNECT: Duration = Duration::from_millis(150);
/// Shorter than [`SILENCE`], so that it has ended on all replicas when the first one campaigns against a silent leader.
const CLAIM_LEASE: Duration = SILENCE.saturating_sub(Duration::from_millis(250));
pub(super) const RETRY: Duration = Duration::from_millis(50);
