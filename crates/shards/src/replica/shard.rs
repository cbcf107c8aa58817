//! One replica on a node: it campaigns when its shard has no leader, and while it leads it serves and places the other replicas.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use consensus::{Replica, ReplicaId, Response, Role, Status, Term};
use netkernel::host::Tasks;
use netkernel::{NodeId, host};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Node;
use super::hosting::Staging;
use super::peers::SILENCE;
use super::placement::{Layout, Placement, Step};
use crate::disk::{Broken, Machine};
use crate::format::rows::{self, Counters};
use crate::format::{Claim, Hosted, Leader, ReplicaRequest, Request, ShardId, StoreInfo, encode};
use crate::leader::{Leadership, Serving};
use crate::settings::Rule;
use crate::sync::locked;

pub(super) struct Shard {
    pub(super) number: ShardId,
    pub(super) generation: u64,
    pub(super) replica: Arc<Replica<Machine>>,
    pub(super) machine: Arc<Machine>,
    /// The last membership that does not delete this replica, because a leader is about to add it.
    pub(super) since: AtomicU64,
    /// The snapshot that is arriving.
    pub(super) staging: tokio::sync::Mutex<Option<Staging>>,
    store: StoreInfo,
    tasks: Tasks,
    state: Mutex<State>,
    /// The time of the election has moved forward, or followers need a heartbeat.
    alert: Notify,
}

struct State {
    /// As of the last change of role, term or membership.
    status: Status,
    phase: Phase,
    election_at: Instant,
    /// The term of the last claim that this replica has heard or made, and when. `None` after the leader's session has ended.
    last_claim: Option<(u64, Instant)>,
    needs_heartbeat: bool,
    /// What this replica had applied when it last made its claim, and the time before.
    announced: [u64; 2],
}

enum Phase {
    /// It does not lead, or has not applied an entry of its term yet.
    Following,
    /// It leads a shard that has never had this many voters.
    Replicating(usize),
    Serving(Arc<dyn Serving>),
}

impl Shard {
    pub(super) fn start(
        node: &Arc<Node>,
        store: StoreInfo,
        replica: Replica<Machine>,
        machine: Arc<Machine>,
    ) -> Arc<Self> {
        let status = replica.status();
        let is_alone = status.membership.voter_ids() == BTreeSet::from([replica.id()]);
        let election_at = Instant::now() + if is_alone { Duration::ZERO } else { SILENCE + jitter() };
        let shard = Arc::new(Self {
            number: machine.shard,
            generation: machine.rows.stored().generation,
            replica: Arc::new(replica),
            machine,
            since: AtomicU64::new(0),
            staging: tokio::sync::Mutex::new(None),
            store,
            tasks: node.tasks.child(),
            state: Mutex::new(State {
                status,
                phase: Phase::Following,
                election_at,
                last_claim: None,
                needs_heartbeat: false,
                announced: [0; 2],
            }),
            alert: Notify::new(),
        });
        shard.tasks.spawn(Arc::clone(&shard).run(Arc::clone(node)));
        shard
    }

    pub(super) async fn stop(&self) {
        self.machine.log.close();
        self.tasks.stop();
        self.enter(Phase::Following);
        self.replica.shutdown().await;
    }

    async fn run(self: Arc<Self>, node: Arc<Node>) {
        let mut campaigns = 0;
        loop {
            let status = self.observe();
            if status.role == Role::Stopped {
                if !self.machine.log.is_closed() {
                    node.disk.health.fail(status.failure.as_deref().unwrap_or("a replica has stopped"));
                }
                return;
            }
            if let Some(term) = self.replica.leading() {
                node.news.notify_one();
                host::select! {
                    () = self.stay_leader(term) => {}
                    () = self.place(&node) => {}
                    _broken = self.serve(&node, term) => return,
                }
                self.enter(Phase::Following);
                locked(&self.state).election_at = Instant::now() + SILENCE + jitter();
                continue;
            }
            let election_at = locked(&self.state).election_at;
            if election_at <= Instant::now() {
                // Later attempts leave more time, for slow networks and for a side without a quorum.
                let pause = (CAMPAIGN_MIN + CAMPAIGN_MIN / 4 * campaigns).min(SILENCE);
                locked(&self.state).election_at = Instant::now() + pause + jitter();
                campaigns = (campaigns + 1).min(100);
                self.replica.campaign().await;
                continue;
            }
            host::select! {
                () = self.replica.changed(&status) => {}
                () = self.alert.notified() => campaigns = 0,
                () = tokio::time::sleep_until(election_at) => {
                    if locked(&self.state).election_at > election_at {
                        campaigns = 0;
                    }
                }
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
            if std::mem::take(&mut locked(&self.state).needs_heartbeat) {
                self.replica.heartbeat().await;
            }
            host::select! {
                () = self.replica.changed(&status) => {}
                () = self.alert.notified() => {}
            }
        }
    }

    /// Runs the application. After a failed entry it restarts it from the committed rows.
    async fn serve(&self, node: &Node, term: Term) -> Result<(), Broken> {
        let (rules, rows) = (node.settings.rules, &self.machine.rows);
        loop {
            let is_replicated = rows.read(|view| view.get(&rows::REPLICATED))?.is_some();
            if !is_replicated && rules.keep(Rule::ReplicateFirst) {
                self.await_voters(node).await;
            }
            // An earlier entry may still commit. Once this one is applied, none can.
            let barrier = encode(&[(rows::REPLICATED, Some(Bytes::new()))].as_slice());
            if (is_replicated && !rules.keep(Rule::BarrierEntry))
                || self.replica.propose(term, barrier).await.is_ok()
            {
                let leadership = Leadership {
                    store: self.store,
                    shard: self.number,
                    generation: self.generation,
                    health: node.disk.health.clone(),
                    tasks: self.tasks.child(),
                    clock: Arc::clone(&node.clock),
                    rows: Arc::clone(rows),
                    replica: Arc::clone(&self.replica),
                    term,
                    rules,
                };
                let serving = node.context.application.lead(leadership)?;
                self.enter(Phase::Serving(Arc::clone(&serving)));
                node.news.notify_one();
                serving.commit().await;
                self.enter(Phase::Following);
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Waits for a voter on each member, up to the replication factor. Otherwise the first writes would be on one disk alone.
    async fn await_voters(&self, node: &Node) {
        loop {
            let members = node.layout.borrow().preferences.get(usize::from(self.number)).map_or(0, Vec::len);
            // A restored node may be alone only because it has not met the others. After a recovery its seeds may be gone.
            let knows_members = members > 0 && (self.generation > 0 || node.context.topology.has_met_seeds());
            let needed = if knows_members { members } else { usize::MAX }.min(self.store.copies.into());
            let membership = self.replica.status().committed_membership;
            if !membership.is_joint() && membership.voter_ids().len() >= needed {
                return;
            }
            self.enter(Phase::Replicating(needed));
            tokio::time::sleep(RETRY).await;
        }
    }

    fn enter(&self, phase: Phase) {
        let before = std::mem::replace(&mut locked(&self.state).phase, phase);
        if let Phase::Serving(serving) = before {
            serving.end();
        }
    }

    /// Moves replicas and leadership to where they belong. Returns when it has begun a hand-over.
    async fn place(&self, node: &Node) {
        let mut layouts = node.layout.subscribe();
        loop {
            let (layout, status) = (Arc::clone(&layouts.borrow_and_update()), self.replica.status());
            let step = self.placement(&layout, &status).next_step(self.replica.id());
            let has_progressed = match step {
                Step::Rest => {
                    let _never_closed = layouts.changed().await;
                    continue;
                }
                Step::HandOver(successors) => {
                    if let Some(to) = successors.into_iter().find(|id| is_up_to_date(&status, *id))
                        && self.replica.hand_over(to).await.is_ok()
                    {
                        return;
                    }
                    // A voter that has restarted hears nothing from an idle leader.
                    self.replica.heartbeat().await;
                    false
                }
                Step::SetVoters(voters) => self.replica.set_voters(voters).await.is_ok(),
                Step::RemoveLearners(learners) => self.replica.remove_learners(learners).await.is_ok(),
                Step::Add { keep, new } => self.add(node, &status, keep, &new).await.is_some(),
            };
            if has_progressed {
                node.news.notify_one();
            }
            tokio::time::sleep(if has_progressed { Duration::from_millis(5) } else { RETRY }).await;
        }
    }

    /// Takes one step towards voters on the nodes `new`. `None` if it has to wait.
    async fn add(
        &self,
        node: &Node,
        status: &Status,
        mut voters: BTreeSet<ReplicaId>,
        new: &[NodeId],
    ) -> Option<()> {
        let mut is_filled = true;
        for to in new {
            let since = self.replica.status().last_index.unwrap_or(0);
            let request = ReplicaRequest::Host { generation: self.generation, since };
            let request = Request::Replica { store: self.store.id, shard: self.number, request };
            let id: ReplicaId = node.ask(to, &request, SILENCE).await.ok()?;
            // Only the node's own answer shows that a learner is lost. Its last heartbeat may be older than the learner.
            let is_lost = |(other, at): &(&ReplicaId, &NodeId)| {
                *at == to && **other != id && !status.membership.is_voter(**other)
            };
            if let Some((lost, _)) = status.membership.nodes.iter().find(is_lost) {
                return self.replica.remove_learners(BTreeSet::from([*lost])).await.ok();
            }
            if !status.membership.nodes.contains_key(&id) {
                self.replica.add_learner(id, to.clone()).await.ok()?;
            }
            is_filled &= is_up_to_date(status, id);
            voters.insert(id);
        }
        (is_filled && voters != status.membership.voter_ids()).then_some(())?;
        self.replica.set_voters(voters).await.ok()
    }

    pub(super) fn placement<'a>(&self, layout: &'a Layout, status: &'a Status) -> Placement<'a> {
        Placement {
            layout,
            shard: self.number,
            copies: self.store.copies.into(),
            membership: &status.membership,
        }
    }

    pub(super) fn serving(&self) -> Option<Arc<dyn Serving>> {
        match &locked(&self.state).phase {
            Phase::Serving(serving) => Some(Arc::clone(serving)),
            _ => None,
        }
    }

    pub(super) fn awaited_voters(&self) -> Option<usize> {
        match locked(&self.state).phase {
            Phase::Replicating(voters) => Some(voters),
            _ => None,
        }
    }

    /// Whether it leads or is handing over, and another voter could lead.
    pub(super) fn awaits_successor(&self, layout: &Layout) -> bool {
        let status = self.replica.status();
        let (placement, me) = (self.placement(layout, &status), self.replica.id());
        let could_lead = |(id, node): (&ReplicaId, &NodeId)| {
            let is_staying = layout.present.get(node).is_some_and(|present| !present.is_stopping);
            *id != me && status.membership.is_voter(*id) && placement.is_alive(*id) && is_staying
        };
        // The successor may need this replica's vote, and its first entry.
        (status.role == Role::Leader || status.leader.is_none())
            && status.membership.nodes.iter().any(could_lead)
    }

    pub(super) fn hosted(&self) -> Hosted {
        Hosted { shard: self.number, id: self.replica.id(), applied: self.machine.rows.applied_index() }
    }

    pub(super) fn claim(&self, me: &NodeId) -> Option<Claim> {
        let (term, applied) = (self.replica.leading()?, self.machine.rows.applied_index().unwrap_or(0));
        let counters = self.machine.rows.read(|view| view.get(&rows::COUNTERS)).ok()?;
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
            is_serving: matches!(state.phase, Phase::Serving(_)),
        })
    }

    pub(super) fn hear_leader(&self, claim: &Claim) {
        let mut state = locked(&self.state);
        if claim.leader.generation == self.generation && claim.leader.term.number >= state.status.term {
            state.election_at = Instant::now() + SILENCE + jitter();
            state.last_claim = Some((claim.leader.term.number, Instant::now()));
            // A leader that was deposed learns it from the answers.
            if state.status.role == Role::Leader && self.replica.leading() < Some(claim.leader.term) {
                state.needs_heartbeat = true;
                self.alert.notify_one();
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
        let mut state = locked(&self.state);
        let is_member =
            state.status.role == Role::Leader && state.status.membership.nodes.contains_key(&hosted.id);
        if is_member && hosted.applied < Some(state.announced[1]) {
            state.needs_heartbeat = true;
            self.alert.notify_one();
        }
    }

    /// The session with the leader has ended, so the election need not wait for its silence or its lease.
    pub(super) async fn lose_leader(&self) {
        locked(&self.state).last_claim = None;
        self.replica.suspect_leader().await;
        let election_at = &mut locked(&self.state).election_at;
        *election_at = (*election_at).min(Instant::now() + RECONNECT + jitter());
        self.alert.notify_one();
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

    /// Releases the entries that the last checkpoint has made unnecessary.
    pub(super) async fn compact(&self, budget: u64) {
        let stored = self.machine.rows.stored().applied.position;
        if let Some(index) = stored.and_then(|stored| self.machine.log.checkpointed(stored.index, budget)) {
            self.replica.compact(index).await;
        }
    }
}

/// Whether a replica has the current membership, and nearly all entries.
fn is_up_to_date(status: &Status, id: ReplicaId) -> bool {
    let needed = status.last_index.map(|last| last.saturating_sub(LAG_MAX));
    let needed = needed.max(status.membership_at.map(|position| position.index));
    status.matched.get(&id).is_some_and(|matched| matched.is_some() && *matched >= needed)
}

/// Keeps two voters from campaigning at the same moment.
fn jitter() -> Duration {
    Duration::from_millis(host::random() % 150)
}

/// A follower of a busy shard is always a few entries behind.
const LAG_MAX: u64 = 16;
/// Time for a pre-vote and a vote with its disk writes.
const CAMPAIGN_MIN: Duration = Duration::from_millis(200);
/// Time for a leader whose connection was only reset to make its claim again.
const RECONNECT: Duration = Duration::from_millis(150);
/// Shorter than [`SILENCE`], so that it has ended on all replicas when the first one campaigns against a silent leader.
const CLAIM_LEASE: Duration = SILENCE.saturating_sub(Duration::from_millis(250));
const RETRY: Duration = Duration::from_millis(50);
