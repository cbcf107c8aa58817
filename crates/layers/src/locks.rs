//! Locks among the members of a ring.

mod open;

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::metrics::{Kind, Metric, Sample, count, gauge, metric, number};
use control::server::{BoxFuture, Commands, Layer};
use control::{
    Dataset, Failure, Finding, LockHolderInfo, LockInfo, LockWaiterInfo, LocksInfo, NodeStatus, RecoverLocks,
    ReleaseLock, ReplaceVoter, ReplicaSet, ReplicaState, Replication, SetVoters, Severity, VoterInfo,
};
use gossip::discovery::Progress;
use gossip::{Gossip, View};
use lock::{OpenError, Service, Voters};
use netkernel::host::watch;
use netkernel::{Dispatch, NodeId, ServerName};

pub use self::open::{LocksError, OpenLocks};
use super::Base;

/// The locks of this node.
pub struct LockLayer {
    service: Service,
    gossip: Gossip,
    search: watch::Receiver<Progress>,
    me: NodeId,
    server: ServerName,
    inbox: Arc<dyn Dispatch>,
    opened: Mutex<Opened>,
}

/// What this node knows without asking the leader.
#[derive(Clone, Default)]
struct Opened {
    /// As the program configured them, or as the leader last reported them. Empty until the locks are opened.
    voters: Vec<NodeId>,
    /// Why the last attempt to open the locks has failed, if a retry alone will not help.
    error: Option<String>,
    has_succeeded: bool,
    /// Whether the node itself retries a failed attempt.
    is_retried: bool,
}

impl LockLayer {
    pub(super) fn new(base: &Base) -> Self {
        let service =
            Service::with_deadlines(Arc::clone(&base.net), base.data_dir.clone(), genserver::remaining)
                .patience(base.pace.patience());
        if !base.allows_memory {
            service.require_data_dir();
        }
        base.servers.statistics().insert(service.operations());
        let (gossip, me) = (base.gossip.clone(), base.servers.node().clone());
        Self {
            server: lock::server_name(),
            inbox: service.dispatch(),
            service,
            gossip,
            search: base.search.clone(),
            me,
            opened: Mutex::default(),
        }
    }

    fn opened(&self) -> MutexGuard<'_, Opened> {
        self.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The program is opening the locks with these voters.
    fn expect(&self, voters: &Voters) {
        let mut opened = self.opened();
        if opened.voters.is_empty() {
            opened.voters = voters.ids().iter().cloned().collect();
        }
    }

    /// Whether this node would found a group by itself, although its seeds may know one.
    fn would_found_alone<'a>(&self, voters: impl IntoIterator<Item = &'a NodeId>) -> bool {
        voters.into_iter().all(|voter| *voter == self.me)
            && !self.search.borrow().may_be_alone
            && self.gossip.view().members().len() <= 1
            && self.service.figures().is_none()
            && !self.service.has_file()
    }

    fn succeed(&self) {
        let mut opened = self.opened();
        (opened.error, opened.has_succeeded) = (None, true);
    }

    /// Records why the locks cannot be opened. A program's second call with other voters does not affect a session that works.
    fn fail(&self, error: &OpenError) {
        let mut opened = self.opened();
        opened.error = (!opened.has_succeeded).then(|| error.to_string());
    }

    /// The leader's view, which a quorum has confirmed.
    async fn ask_leader(&self) -> Option<lock::Status> {
        // No lock has this name, so the answer lists none.
        let status = tokio::time::timeout(LEADER_WITHIN, self.service.status(Some(""))).await.ok()??.ok()?;
        self.opened().voters = status.voters.iter().map(|voter| voter.node.clone()).collect();
        Some(status)
    }

    async fn report(&self, status: &mut NodeStatus) {
        let Opened { voters, error, is_retried, .. } = self.opened().clone();
        if voters.is_empty() {
            return self.report_unopened(status);
        }
        if error.is_none() && self.would_found_alone(&voters) {
            // Not `NotReady`: its seeds may be started after this node is ready.
            let problem = "is not founded before this node has met a seed".to_owned();
            return status.findings.push(Finding::new(
                "not-founded",
                Severity::Fault,
                SUBJECT,
                problem,
                ALONE,
            ));
        }
        let leader = if error.is_none() { self.ask_leader().await } else { None };
        let (mut voters, view) = (self.opened().voters.clone(), self.gossip.view());
        if leader.is_none() && self.service.figures().is_some() && !voters.contains(&self.me) {
            // It runs a voter, so it may have replaced one since the leader last answered.
            voters.push(self.me.clone());
        }
        let mut report = |code, severity, problem, advice| {
            status.findings.push(Finding::new(code, severity, SUBJECT, problem, advice));
        };
        let own = leader.iter().flat_map(|leader| &leader.voters).find(|voter| voter.node == self.me);
        let has_stopped = voters.contains(&self.me) && self.service.has_stopped();
        let is_stalled = self.service.is_stalled();
        let state = match (&error, &leader, own.and_then(|own| own.behind)) {
            _ if has_stopped || is_stalled => ReplicaState::Failed,
            (Some(_), ..) => ReplicaState::Failed,
            (None, None, _) => ReplicaState::NoLeader,
            (None, Some(_), Some(0..=BEHIND_MAX)) => ReplicaState::Serving,
            (None, Some(_), _) => ReplicaState::CatchingUp,
        };
        if let Some(error) = error {
            report(
                "cannot-open",
                Severity::NotReady,
                format!("cannot be opened: {error}"),
                if is_retried {
                    "the node retries automatically"
                } else {
                    "then open the locks again, or restart the node"
                },
            );
        } else if has_stopped {
            report(
                "voter-stopped",
                Severity::NotReady,
                "has a voter here that has stopped".to_owned(),
                if self.service.has_resigned() { RESIGNED } else { FAILED },
            );
        } else if is_stalled {
            report("stalled-disk", Severity::NotReady, "waits for its disk".to_owned(), STALLED);
        } else if leader.is_none() {
            report("no-leader", Severity::Fault, "cannot reach a leader".to_owned(), NO_LEADER);
        }
        if let Some(leader) = leader.as_ref().filter(|leader| leader.leader == self.me) {
            for voter in leader.voters.iter().filter(|voter| voter.behind.is_none()) {
                if let Some((problem, advice)) = absent(&view, &voter.node) {
                    report("voter-absent", Severity::Fault, problem, advice);
                }
            }
        }
        // The fences were read before the last token was, so a token granted meanwhile is no finding.
        report_fences(leader.as_ref().map_or(u64::MAX, |leader| leader.last_token), status);
        if voters.contains(&self.me) {
            let mut dataset = Dataset::new(SUBJECT.to_owned(), Replication::Voters, state);
            dataset.replica_sets = vec![ReplicaSet::new(&voters, 0)];
            if state == ReplicaState::CatchingUp {
                dataset.unsynced.extend(leader.map(|leader| leader.leader.to_string()));
            }
            status.datasets.push(dataset);
        }
    }

    /// The other voters may count on this file. A warning only, because a former voter keeps it too.
    fn report_unopened(&self, status: &mut NodeStatus) {
        if self.service.has_file() {
            let problem = "has a voter's file here, and is not open".to_owned();
            status.findings.push(Finding::new("unused-file", Severity::Warning, SUBJECT, problem, UNOPENED));
            status.datasets.push(Dataset::new(SUBJECT.to_owned(), Replication::Voters, ReplicaState::Closed));
        }
    }

    async fn list(self: Arc<Self>, asked: control::Locks) -> Result<LocksInfo, Failure> {
        let status = self.service.status(asked.name.as_deref()).await.ok_or_else(not_opened)?;
        Ok(info(status.map_err(|error| failed(&error))?))
    }

    async fn release(self: Arc<Self>, ReleaseLock { name, token }: ReleaseLock) -> Result<(), Failure> {
        self.service.release(&name, token).await.ok_or_else(not_opened)?.map_err(|error| failed(&error))
    }

    async fn replace(self: Arc<Self>, ReplaceVoter { old, new }: ReplaceVoter) -> Result<(), Failure> {
        let view = self.gossip.view();
        view.ring_name().ok_or(Failure::NotInRing)?;
        let new = NodeId::new(&new)
            .ok()
            .filter(|id| view.member(id).is_some())
            .ok_or(Failure::UnknownNode { id: new })?;
        let old = NodeId::new(&old).map_err(|_| Failure::UnknownNode { id: old })?;
        self.service.replace(&old, &new).await.ok_or_else(not_opened)?.map_err(|error| failed(&error))
    }

    async fn set_voters(self: Arc<Self>, SetVoters { voters }: SetVoters) -> Result<(), Failure> {
        let voters = self.among_members(&voters)?;
        self.service.set_voters(&voters).await.ok_or_else(not_opened)?.map_err(|error| failed(&error))
    }

    async fn recover(self: Arc<Self>, RecoverLocks { voters, above }: RecoverLocks) -> Result<u64, Failure> {
        let voters = self.among_members(&voters)?;
        let members = self.gossip.view().members().iter().map(|member| member.id.clone()).collect();
        self.service.recover(&voters, &members, above).await.map_err(|error| failed(&error))
    }

    /// Checks a list of new voters.
    fn among_members(&self, ids: &[String]) -> Result<Voters, Failure> {
        let (voters, view) = (Voters::new(ids).map_err(|error| failed(&error))?, self.gossip.view());
        view.ring_name().ok_or(Failure::NotInRing)?;
        match voters.ids().iter().find(|voter| view.member(voter).is_none()) {
            Some(voter) => Err(failed(&LocksError::NotMember { voter: voter.clone() })),
            None => Ok(voters),
        }
    }
}

/// Reports the data that is guarded by a token above the last one.
fn report_fences(last_token: u64, status: &mut NodeStatus) {
    for Dataset { subject, fence, .. } in status.datasets.iter().filter(|dataset| dataset.fence > last_token)
    {
        let problem =
            format!("has keys guarded by token {fence}, and the locks have only reached token {last_token}");
        status.findings.push(Finding::new(
            "tokens-restarted",
            Severity::Fault,
            subject,
            problem,
            TOKENS_RESTARTED,
        ));
    }
}

/// The finding for a voter that does not answer the leader. A down voter is reported like any other down member.
fn absent(view: &View, voter: &NodeId) -> Option<(String, &'static str)> {
    match view.member(voter) {
        None => Some((format!("has the voter {voter}, which is not a member"), REPLACE_VOTER)),
        Some(member) if member.is_up() => {
            Some((format!("has the voter {voter}, which is up and does not vote"), START_VOTER))
        }
        Some(_) => None,
    }
}

impl Layer for LockLayer {
    fn status<'a>(&'a self, status: &'a mut NodeStatus) -> BoxFuture<'a, ()> {
        Box::pin(self.report(status))
    }

    fn stop(&self, within: Duration) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            // Other nodes then need not wait for the leases of this node's locks to expire.
            let _freed = tokio::time::timeout(within / 2, self.service.close()).await;
            let _handed_over = tokio::time::timeout(within / 2, self.service.hand_over()).await;
            self.service.shutdown().await;
            true
        })
    }

    fn dispatch(&self, server: &ServerName) -> Option<Arc<dyn Dispatch>> {
        (*server == self.server).then(|| Arc::clone(&self.inbox))
    }

    fn register(self: Arc<Self>, commands: &mut Commands) {
        commands.add_read(&self, Self::list);
        commands.add(&self, Self::release);
        commands.add(&self, Self::replace);
        commands.add(&self, Self::set_voters);
        commands.add(&self, Self::recover);
    }

    /// A voter's metrics. Other nodes have none.
    fn metrics(&self) -> Vec<Metric> {
        let Some(figures) = self.service.figures() else { return Vec::new() };
        let granted = Sample { labels: Vec::new(), value: count(figures.last_token) };
        vec![
            gauge(
                "lock_leader",
                "Whether the node is the leader of the lock voters",
                f64::from(u8::from(figures.is_leader)),
            ),
            gauge("lock_sessions", "Processes that may hold locks", number(figures.sessions)),
            gauge("lock_names", "Lock names with holders or waiters", number(figures.names)),
            gauge("lock_holders", "Holders of locks and semaphore slots", number(figures.holders)),
            gauge("lock_waiting", "Requests waiting for a lock", number(figures.waiting)),
            Metric {
                samples: vec![granted],
                ..metric(Kind::Counter, "lock_grants", "Locks granted, which is the highest fencing token")
            },
        ]
    }
}

fn not_opened() -> Failure {
    let reason = "no program on this node has opened the locks: ask a node where `Cluster::locks` was called";
    Failure::Failed { reason: reason.to_owned() }
}

fn failed(error: &dyn fmt::Display) -> Failure {
    Failure::Failed { reason: error.to_string() }
}

fn info(status: lock::Status) -> LocksInfo {
    let voter = |voter: lock::VoterStatus| VoterInfo { id: voter.node.to_string(), behind: voter.behind };
    let holder = |holder: lock::HolderStatus| LockHolderInfo {
        id: holder.node.to_string(),
        mode: holder.mode,
        token: holder.token,
    };
    let waiter =
        |waiter: lock::WaiterStatus| LockWaiterInfo { id: waiter.node.to_string(), mode: waiter.mode };
    let name = |name: lock::NameStatus| LockInfo {
        name: name.name,
        slots: name.slots.map(u32::from),
        holders: name.holders.into_iter().map(holder).collect(),
        holders_total: name.holders_total,
        waiting: name.waiting.into_iter().map(waiter).collect(),
        waiting_total: name.waiting_total,
    };
    LocksInfo {
        leader: status.leader.to_string(),
        voters: status.voters.into_iter().map(voter).collect(),
        sessions: status.sessions,
        last_token: status.last_token,
        names: status.names.into_iter().map(name).collect(),
        names_total: status.names_total,
    }
}

const SUBJECT: &str = "the lock service";
/// A voter under load is always a few entries behind.
const BEHIND_MAX: u64 = 64;
/// The leader waits half a second for a voter that does not answer.
const LEADER_WITHIN: Duration = Duration::from_millis(1_500);
const NO_LEADER: &str = "start a majority of the voters, and check connectivity between them; if most have lost their disks, run `clusterluck locks --recover --voters <voters>`";
const ALONE: &str = "start another member; a node that is meant to be alone needs no seeds, or `--expect 1`";
const REPLACE_VOTER: &str = "move its vote: `clusterluck locks --replace <voter> <member>`";
const UNOPENED: &str = "start the node with the locks open, or delete `locks.redb` if it no longer votes";
const START_VOTER: &str = "check its log and its disk, and restart it with the locks open";
const FAILED: &str = "its log has the cause: free space or repair the disk; the node retries automatically";
const STALLED: &str =
    "check the volume; the other voters continue, and this one resumes when its disk answers";
const RESIGNED: &str = "its log has the cause: restart the node, and it rejoins as a new voter";
const TOKENS_RESTARTED: &str = "these keys reject every write: raise the tokens with `clusterluck locks --recover --voters <voters> --above <token>`";
