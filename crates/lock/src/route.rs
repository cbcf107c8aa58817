//! The route to the current leader of the voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use netcore::statistics::Subject;
use netcore::{CallError, Net, NodeId, PeerStatus, Role, ServerName, host};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::error::{Unavailable, names};
use crate::wire::{Message, Obstacle, Reply, encode, server_name};

/// Returns the time until the current task's deadline, if it has one.
pub(crate) type TimeLeft = fn() -> Option<Duration>;

/// Finds the leader, and remembers it. Clones share that state.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    net: Arc<dyn Net>,
    server: ServerName,
    time_left: TimeLeft,
    pub(crate) operations: Arc<Subject>,
    known: Arc<Mutex<Known>>,
    /// A leader has answered after the route had moved.
    found: Arc<Notify>,
}

#[derive(Debug)]
struct Known {
    voters: BTreeSet<NodeId>,
    /// The voters as a leader has last reported them.
    confirmed: Option<BTreeSet<NodeId>>,
    /// The next node to try.
    next: NodeId,
    /// The last voter that has answered as the leader, and when.
    answered: Option<(NodeId, Instant)>,
    /// How long the leader took for the last opening or renewal of a session: at least two round trips.
    answer_time: Duration,
    /// Why each voter has failed to answer as the leader, since one last did.
    failures: BTreeMap<NodeId, String>,
    /// Since when no leader has answered.
    failing_since: Option<Instant>,
    /// The last node that was asked although it is not known to vote.
    last_non_voter: Option<NodeId>,
}

impl Known {
    fn leader_since(&self, then: Instant) -> Option<&NodeId> {
        self.answered.as_ref().filter(|(_, at)| *at > then).map(|(leader, _)| leader)
    }
}

impl Route {
    pub(crate) fn new(net: Arc<dyn Net>, voters: BTreeSet<NodeId>, time_left: TimeLeft) -> Self {
        let local = net.local().id;
        let next = voters.get(&local).or(voters.first()).unwrap_or(&local).clone();
        Self {
            net,
            server: server_name(),
            time_left,
            operations: Arc::new(Subject::new("lock", "")),
            known: Arc::new(Mutex::new(Known {
                voters,
                confirmed: None,
                next,
                answered: None,
                answer_time: Duration::ZERO,
                failures: BTreeMap::new(),
                failing_since: None,
                last_non_voter: None,
            })),
            found: Arc::default(),
        }
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The timeout of a request that starts now: `within`, limited by the inherited deadline.
    pub(crate) fn allowed(&self, within: Duration) -> Duration {
        (self.time_left)().map_or(within, |left| left.min(within))
    }

    /// The error of a request that found no leader, with each voter's last failure.
    pub(crate) fn unavailable(&self, within: Duration) -> Unavailable {
        let failures: Vec<String> = self.known().failures.values().cloned().collect();
        let why =
            if failures.is_empty() { "it did not answer in time".to_owned() } else { failures.join(", ") };
        Unavailable { within, why }
    }

    /// Records the voters that a leader has reported.
    pub(crate) fn learn(&self, voters: BTreeSet<NodeId>) {
        let mut known = self.known();
        known.confirmed = Some(voters.clone());
        known.voters = voters;
    }

    pub(crate) fn confirmed(&self) -> Option<BTreeSet<NodeId>> {
        self.known().confirmed.clone()
    }

    /// Sends a request to the leader, and retries until the deadline. `once` is the timeout for a single voter, unless
    /// the network has been slower than that.
    ///
    /// # Errors
    ///
    /// [`Unavailable`]: the question may have been taken in all the same.
    pub(crate) async fn ask(
        &self,
        message: &Message,
        within: Duration,
        once: Duration,
    ) -> Result<(NodeId, Reply), Unavailable> {
        let (node, reply, _) = self.ask_counted(message, within, once).await?;
        Ok((node, reply))
    }

    /// Also returns the number of attempts. An earlier attempt may have been executed although its reply was lost.
    pub(crate) async fn ask_counted(
        &self,
        message: &Message,
        within: Duration,
        once: Duration,
    ) -> Result<(NodeId, Reply, u32), Unavailable> {
        let asked = std::pin::pin!(self.ask_leader(message, within, once));
        let operation = match message {
            Message::Release { .. } => "release",
            Message::Renew { .. } => "renew",
            _ => return asked.await,
        };
        self.operations.measure(operation, |_| "unavailable", asked).await
    }

    async fn ask_leader(
        &self,
        message: &Message,
        within: Duration,
        once: Duration,
    ) -> Result<(NodeId, Reply, u32), Unavailable> {
        let within = self.allowed(within);
        let (body, deadline) = (encode(message), Instant::now() + within);
        let once = once.max(2 * self.known().answer_time);
        let (mut redirects, mut asked, mut pause) = (0, 0, RETRY_PAUSE_MIN);
        let (mut forming, mut has_group, mut redirected_by) = (None, false, None);
        loop {
            let voter = self.known().next.clone();
            let sent = Instant::now();
            let left = deadline.saturating_duration_since(sent);
            let answer = self.call(&voter, body.clone(), sent, left.min(once)).await;
            asked += 1;
            let why = match answer.map(|answer| postcard::from_bytes(&answer)) {
                Ok(Ok(Reply::Elsewhere { leader, voters })) => {
                    (forming, has_group) = (None, true);
                    let mut known = self.known();
                    // The list of a former voter is outdated. Only the leader's replaces this one.
                    known.voters.extend(voters);
                    if let Some(leader) = leader.filter(|_| redirects < REDIRECTS_MAX) {
                        known.next = leader;
                        redirected_by.get_or_insert(voter);
                        redirects += 1;
                        continue;
                    }
                    format!("`{voter}` is not the leader")
                }
                Ok(Ok(Reply::Forming(_))) if !self.known().voters.contains(&voter) => {
                    format!("`{voter}` is in no group")
                }
                Ok(Ok(Reply::Forming(Obstacle::Absent(absent)))) => {
                    let waits =
                        || format!("the group of voters is forming, and is waiting for {}", names(&absent));
                    forming = (!absent.is_empty() && !has_group).then(waits);
                    format!("`{voter}` is in no group yet")
                }
                Ok(Ok(reply)) => {
                    let mut known = self.known();
                    known.failures.clear();
                    let before = known.answered.replace((voter.clone(), Instant::now()));
                    if known.failing_since.take().is_some()
                        || before.is_none_or(|(before, _)| before != voter)
                    {
                        known.next = voter.clone();
                        self.found.notify_waiters();
                    }
                    if matches!(message, Message::Open { .. } | Message::Renew { .. }) {
                        known.answer_time = sent.elapsed();
                    }
                    return Ok((voter, reply, asked));
                }
                Ok(Err(_)) => format!("`{voter}` sent a reply that this release cannot read"),
                Err(CallError::NotConnected { .. }) => format!("no connection to `{voter}`"),
                Err(error) => format!("`{voter}`: {error}"),
            };
            // An attempt that the deadline interrupted is less informative than an earlier one.
            if Instant::now() < deadline || !self.known().failures.contains_key(&voter) {
                self.known().failures.insert(voter.clone(), why);
            }
            let is_over = deadline.saturating_duration_since(Instant::now()) <= RETRY_PAUSE_MAX;
            // Even a healthy leader does not answer a queued request. After any other request, the next must try a different voter.
            if !(is_over && matches!(message, Message::Ask(_))) {
                self.pass(&voter, redirected_by.take().as_ref(), sent);
            }
            if is_over {
                return Err(
                    forming.map_or_else(|| self.unavailable(within), |why| Unavailable { within, why })
                );
            }
            redirects = 0;
            tokio::time::sleep(pause).await;
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
    }

    /// Calls one voter. It fails if there is no connection, because the mesh would hold the call until a dead voter is back. It
    /// also fails when another request finds the leader elsewhere, because a partitioned voter never answers.
    async fn call(
        &self,
        voter: &NodeId,
        body: Bytes,
        sent: Instant,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        let in_vain = async {
            tokio::time::sleep(CONNECTION_CHECKED_AFTER).await;
            if !connected_nodes(&*self.net).contains(voter) {
                return;
            }
            loop {
                let found = self.found.notified();
                if self.known().leader_since(sent).is_some_and(|leader| leader != voter) {
                    return;
                }
                found.await;
            }
        };
        host::select! {
            biased;
            answer = self.net.call(voter, &self.server, body, timeout) => answer,
            () = in_vain => Err(CallError::NotConnected { node: voter.clone() }),
        }
    }

    /// Turns to the next voter. All known voters may have been replaced since the last answer, so other nodes are asked too.
    /// If no known voter is connected, all are asked in turn. Otherwise one is asked in each round, once no leader has answered
    /// for a while.
    ///
    /// It stays with a leader that has answered another request since this one was `sent`.
    ///
    /// After a redirect that has failed, the round continues where it was. Otherwise a stale voter would hide those after it.
    fn pass(&self, asked: &NodeId, redirected_by: Option<&NodeId>, sent: Instant) {
        let (mut peers, local) = (connected_nodes(&*self.net), self.net.local().id);
        peers.remove(&local);
        let known = &mut *self.known();
        if known.leader_since(sent).is_some() {
            return;
        }
        known.failures.retain(|node, _| known.voters.contains(node));
        let failing = known.failing_since.get_or_insert_with(Instant::now).elapsed();
        if known.next != *asked {
            return;
        }
        let asked = redirected_by.unwrap_or(asked);
        let after = |nodes: &BTreeSet<NodeId>, node: Option<&NodeId>| {
            nodes.iter().find(|next| Some(*next) > node).or(nodes.first()).cloned()
        };
        let knows_one =
            peers.is_empty() || known.voters.contains(&local) || !known.voters.is_disjoint(&peers);
        let strangers = &peers - &known.voters;
        let next = if !knows_one {
            after(&peers, Some(asked))
        } else if known.voters.last() == Some(asked)
            && failing >= NON_VOTERS_TRIED_AFTER
            && !strangers.is_empty()
        {
            known.last_non_voter = after(&strangers, known.last_non_voter.as_ref());
            known.last_non_voter.clone()
        } else {
            after(&known.voters, Some(asked).filter(|asked| known.voters.contains(*asked)))
        };
        known.next = next.unwrap_or_else(|| asked.clone());
    }
}

/// This node, and the nodes that it reaches by a session or through a relay.
pub(crate) fn connected_nodes(net: &dyn Net) -> BTreeSet<NodeId> {
    let is_reached =
        |peer: &PeerStatus| (peer.connected && peer.role == Some(Role::Node)) || net.is_relayed(&peer.id);
    let peers = net.peers().into_iter().filter(is_reached);
    peers.map(|peer| peer.id).chain([net.local().id]).collect()
}

/// Between two attempts: short at first for a hand-over, then longer so that an election causes no storm.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(5);
const RETRY_PAUSE_MAX: Duration = Duration::from_millis(50);
/// Listing the connections is not free, and most calls have ended by then.
const CONNECTION_CHECKED_AFTER: Duration = Duration::from_millis(20);
/// Voters that disagree on who leads would send a caller back and forth.
const REDIRECTS_MAX: usize = 2;
/// Longer than an election.
const NON_VOTERS_TRIED_AFTER: Duration = Duration::from_secs(1);
