//! Recovery from the loss of a quorum: a new group, whose tokens begin above all earlier ones.
//!
//! The node that recovers acts as the leader of a term far above all earlier ones, and sends every voter two snapshots.
//!
//! 1. The first has a membership that can elect nobody. From then on the old group cannot renew a lease.
//! 2. The node waits until every lease of the old group has ended.
//! 3. The second has the new voters, no sessions and a raised token. The voters elect a leader as usual.
//!
//! An interrupted recovery can be repeated. Of two that overlap, the later first snapshot makes voters reject the other's second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use consensus::{Applied, Log, Membership, ReplicaId, Snapshot, Term, Transport, Vote};
use netcore::{CallError, Net, NodeId, Refusal, host};
use serde::{Deserialize, Serialize};

use super::bootstrap::ANSWERED_WITHIN;
use super::changes::start_voter;
use super::elections::{REQUEST_TIMEOUT, has_quorum};
use super::formats::{Position, VoterSets};
use super::network::Mesh;
use super::state::{Agreed, voter_nodes};
use super::voter::Voter;
use crate::error::RecoverError;
use crate::proto::{Command, SessionId, State, Token};
use crate::route::Route;
use crate::wire::{Message, Reply, encode, server_name};

/// One node's report on the locks.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Survey {
    /// The lists of voters that its program has named.
    pub(crate) named: BTreeSet<BTreeSet<NodeId>>,
    /// The longest lease that its program has asked for.
    pub(crate) lease_ms: u64,
    pub(crate) voter: Option<VoterReport>,
    /// The voters that a leader has last reported to its sessions.
    pub(crate) confirmed: Option<BTreeSet<NodeId>>,
}

/// One voter's report. It may be far behind.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct VoterReport {
    id: u64,
    term: u64,
    last: Option<Position>,
    membership: VoterSets,
    /// Its group's lists of voters, the latest last.
    pub(super) lists: Vec<BTreeSet<NodeId>>,
    last_token: u64,
    /// The longest lease of a session.
    lease_ms: u64,
    /// Whether a quorum has just confirmed it as the leader.
    pub(super) is_leader: bool,
}

/// Why a node has not answered a survey.
pub(super) enum Silence {
    /// It is running, without locks or with a release that knows no survey.
    NoLocks,
    Failed(String),
}

impl Voter {
    pub(crate) async fn report(&self) -> Result<VoterReport, Box<Reply>> {
        if let Some(failure) = self.failure() {
            return Err(Box::new(failure));
        }
        let is_leader =
            tokio::time::timeout(ANSWERED_WITHIN / 2, self.confirms_leadership()).await == Ok(true);
        let status = self.replica.status();
        Ok(self.agreed(|agreed| {
            // After a restart without a quorum, only the log has the latest list. During a change it has two.
            let Membership { voters, nodes } = &status.membership;
            let latest =
                voters.iter().map(|ids| ids.iter().filter_map(|id| nodes.get(id).cloned()).collect());
            let latest = latest.filter(|list: &BTreeSet<NodeId>| !list.is_empty());
            let leases = agreed.locks.sessions().map(|(_, lease)| lease.as_millis());
            VoterReport {
                id: self.id.0,
                term: status.term,
                last: self.state.disk.state().last.map(Into::into),
                membership: (&status.membership).into(),
                lists: agreed.lists().iter().cloned().chain(latest).collect(),
                last_token: agreed.locks.last_token().0,
                lease_ms: u64::try_from(leases.max().unwrap_or(0)).unwrap_or(u64::MAX),
                is_leader,
            }
        }))
    }
}

/// Requests each node's report.
pub(super) async fn survey(
    net: &dyn Net,
    nodes: &BTreeSet<NodeId>,
) -> BTreeMap<NodeId, Result<Survey, Silence>> {
    let nodes: Vec<NodeId> = nodes.iter().cloned().collect();
    let answers = net.multicall(&nodes, &server_name(), &encode(&Message::Survey), ANSWERED_WITHIN).await;
    let read = |answer: Result<Bytes, CallError>| match answer.map(|answer| postcard::from_bytes(&answer)) {
        Ok(Ok(Reply::Survey(survey))) => Ok(*survey),
        Ok(Ok(Reply::Failed(why))) => Err(Silence::Failed(why)),
        Ok(_) | Err(CallError::Refused(Refusal::NoProc)) => Err(Silence::NoLocks),
        Err(error) => Err(Silence::Failed(error.to_string())),
    };
    answers.into_iter().map(|(node, answer)| (node, read(answer))).collect()
}

/// See [`Service::recover`](crate::Service::recover).
pub(crate) async fn recover(
    net: &Arc<dyn Net>,
    voters: &BTreeSet<NodeId>,
    members: &BTreeSet<NodeId>,
    above: u64,
) -> Result<u64, RecoverError> {
    let remains = Remains::collect(&**net, members).await?;
    if let Some(voters) =
        remains.living_quorum().filter(|_| remains.highest(|report| report.last_token) >= above)
    {
        return Err(RecoverError::QuorumAlive { voters });
    }
    // Fewer than a million tokens are granted in a second, so the clock also exceeds those that no survivor knows of.
    let since_1970 = host::time_of_day().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now_us = u64::try_from(since_1970.as_micros()).unwrap_or(u64::MAX);
    let floor =
        remains.highest(|report| report.last_token).max(above).saturating_add(TOKEN_MARGIN).max(now_us);
    if floor > TOKEN_MAX {
        return Err(RecoverError::TokenTooHigh { token: floor });
    }
    let mut target = Membership { voters: vec![BTreeSet::new()], nodes: BTreeMap::new() };
    for node in voters {
        let id = start_voter(&**net, node)
            .await
            .map_err(|why| RecoverError::CannotVote { node: node.clone(), why })?;
        target.voters[0].insert(id);
        target.nodes.insert(id, node.clone());
    }
    let mut replicas = target.nodes.clone();
    replicas.extend(remains.reports.iter().map(|(node, report)| (ReplicaId(report.id), node.clone())));

    // The new term and index exceed those of every old log, so an old voter that returns is simply behind.
    let highest = remains.highest(|report| report.term.max(report.last().map_or(0, |last| last.index)));
    let term =
        Term { number: floor.max(highest.saturating_add(TOKEN_MARGIN)), leader: ReplicaId(host::random()) };
    let (mesh, vote, local) =
        (Mesh::new(Arc::clone(net), REQUEST_TIMEOUT), Vote { term, committed: true }, net.local().id);
    let snapshot = |step: u64, membership: &Membership, locks: State| {
        let position = Some(consensus::Position { term, index: term.number + step });
        let applied = Applied { position, membership: membership.clone(), membership_at: position };
        Snapshot { applied, data: encode(&Agreed::new(locks, remains.lists.iter().chain([voters]))) }
    };

    // A session records the wait for a recovery that follows an interrupted one.
    let mut waiting = State::continuing_after(Token(floor));
    let session = Command::Open { session: SessionId(0), node: local.clone(), lease_ms: remains.lease_ms };
    waiting.apply(term.number, &session, &mut Vec::new());
    let nobody = Membership { voters: vec![[term.leader].into()], nodes: [(term.leader, local)].into() };
    let first = snapshot(0, &nobody, waiting);
    for (id, node) in &replicas {
        if mesh.snapshot(*id, node, vote, first.clone()).await != Ok(vote) {
            return Err(RecoverError::Interrupted { why: format!("`{node}` has not accepted it") });
        }
    }

    let wait = Duration::from_millis(remains.lease_ms) * 102 / 100;
    tracing::warn!(?wait, floor, "recovering the locks: waiting until all earlier leases have ended");
    tokio::time::sleep(wait).await;

    let second = snapshot(1, &target, State::continuing_after(Token(floor)));
    for (id, node) in &replicas {
        // A quorum is enough: its leader sends the state to the other voters.
        let _missed = mesh.snapshot(*id, node, vote, second.clone()).await;
    }
    match Route::new(Arc::clone(net), voters.clone(), || None).status(None).await {
        Ok(_) => Ok(floor),
        Err(error) => Err(RecoverError::Interrupted { why: error.to_string() }),
    }
}

/// The surviving state of the old group.
struct Remains {
    reports: BTreeMap<NodeId, VoterReport>,
    /// Every list of voters that a node may name. Those that programs name now come last, because old ones are dropped first.
    lists: Vec<BTreeSet<NodeId>>,
    /// The longest lease that may still be running.
    lease_ms: u64,
}

impl Remains {
    /// Fails unless every member answers. A silent member could be part of a quorum that still works.
    async fn collect(net: &dyn Net, members: &BTreeSet<NodeId>) -> Result<Self, RecoverError> {
        let mut remains = Self { reports: BTreeMap::new(), lists: Vec::new(), lease_ms: LEASE_MS_MIN };
        let (mut named, mut without_locks) = (BTreeSet::new(), BTreeSet::new());
        for (node, survey) in survey(net, members).await {
            match survey {
                Ok(survey) => {
                    named.extend(survey.named);
                    remains.lease_ms = remains.lease_ms.max(survey.lease_ms);
                    remains.reports.extend(survey.voter.map(|report| (node, report)));
                }
                Err(Silence::NoLocks) => drop(without_locks.insert(node)),
                Err(Silence::Failed(why)) => return Err(RecoverError::Absent { node, why }),
            }
        }
        let voters = match remains.latest_membership() {
            Some(membership) => voter_nodes(&membership),
            None => named.iter().flatten().cloned().collect(),
        };
        if let Some(node) = voters.intersection(&without_locks).next() {
            let why = "it is a voter whose locks are not open".to_owned();
            return Err(RecoverError::Absent { node: node.clone(), why });
        }
        remains.lease_ms = remains.lease_ms.max(remains.highest(|report| report.lease_ms)).min(LEASE_MS_MAX);
        remains.lists =
            remains.reports.values().flat_map(|report| report.lists.iter().cloned()).chain(named).collect();
        Ok(remains)
    }

    fn latest_membership(&self) -> Option<Membership> {
        let latest = self
            .reports
            .values()
            .filter(|report| report.last.is_some())
            .max_by_key(|report| report.last())?;
        Some(latest.membership.clone().into())
    }

    /// The voters, if enough of them are running with their state to elect a leader.
    fn living_quorum(&self) -> Option<BTreeSet<NodeId>> {
        let membership = self.latest_membership()?;
        let is_running = |id: &ReplicaId| self.reports.values().any(|report| report.id == id.0);
        let has_leader = self.reports.values().any(|report| report.is_leader);
        (has_leader || has_quorum(&membership.voters, is_running)).then(|| voter_nodes(&membership))
    }

    fn highest(&self, of: impl Fn(&VoterReport) -> u64) -> u64 {
        self.reports.values().map(of).max().unwrap_or(0)
    }
}

impl VoterReport {
    /// Whether this replica is in its membership.
    pub(super) fn knows(&self, id: ReplicaId) -> bool {
        Membership::from(self.membership.clone()).nodes.contains_key(&id)
    }

    fn last(&self) -> Option<consensus::Position> {
        self.last.map(Into::into)
    }
}

/// For the grants that a survivor has missed, in case the clock is behind: four days at full load.
const TOKEN_MARGIN: u64 = 1 << 32;
/// Leaves room for every later grant within a signed 64-bit column.
const TOKEN_MAX: u64 = 1 << 62;
/// The default lease, which a removed node may have used without any survivor knowing.
const LEASE_MS_MIN: u64 = 10_000;
const LEASE_MS_MAX: u64 = 3_600_000;
