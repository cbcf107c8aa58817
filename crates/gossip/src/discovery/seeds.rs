//! Discovers the seed nodes, and rediscovers them when their addresses change.
//!
//! Each seed, an address or a DNS name, has its own task, so that a hanging seed delays no other. A name resolves to all
//! its addresses. They are retried with backoff indefinitely, because a later lookup may return a new node. Addresses of
//! connected members and of this node are skipped.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use netcore::host::{self, watch};
use netcore::{Address, ConnectError, HandshakeError, Net, NodeId, PeerStatus};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::dns::{self, Lookup};
use super::rejoin::rejoin_after_removal;
use crate::liveness::Liveness;
use crate::{Affiliation, Gossip, JoinError, MeetError, Member, NotJoined, Status, View};

/// The progress of discovery.
#[derive(Debug)]
pub struct Progress {
    /// Another node was met, or there is none to meet.
    pub has_met: bool,
    /// This node has been ready before: it had a peer, or no seed was running.
    pub was_ready: bool,
    /// This node has no seed other than itself, so it is expected to be alone.
    pub may_be_alone: bool,
    /// The size of the cluster by this node's settings.
    pub expected_members: usize,
    expects_nobody: bool,
    /// The last failure at each address of each seed.
    failures: BTreeMap<Address, Failures>,
    /// The seeds whose last lookup failed, or whose first has not finished.
    unresolved: BTreeSet<Address>,
    /// Since when this node has been alone. `None` once that is logged.
    alone_since: Option<Instant>,
}

type Failures = BTreeMap<Address, MeetFailure>;

/// Why meeting an address failed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MeetFailure {
    reason: String,
    /// No node appears to run there. Otherwise a node rejects this one, or the result is not known yet.
    is_absence: bool,
}

/// The settings of discovery.
pub(crate) struct Wanted {
    pub(crate) seeds: BTreeSet<Address>,
    pub(crate) lookup: Lookup,
    /// Discovery retries quickly while there are fewer members than this.
    pub(crate) members: usize,
    /// Whether the node rejoins after it was removed while unreachable.
    pub(crate) rejoins: bool,
}

/// A node's discovery.
pub struct Search {
    net: Arc<dyn Net>,
    gossip: Gossip,
    wanted: Wanted,
    progress: watch::Sender<Progress>,
}

/// One seed, and the results of its last attempt.
struct Seed {
    name: Address,
    /// The addresses from its last lookup.
    addresses: BTreeSet<Address>,
    /// The node that answered at each address.
    answered: BTreeMap<Address, NodeId>,
}

impl Progress {
    pub(crate) fn new(wanted: &Wanted) -> Self {
        let unanswered = |seed: &Address| {
            let failure = MeetFailure::rejected("no answer yet".to_owned());
            (seed.clone(), Failures::from([(seed.clone(), failure)]))
        };
        let may_be_alone = wanted.seeds.is_empty() || wanted.members <= 1;
        Self {
            has_met: wanted.seeds.is_empty(),
            was_ready: may_be_alone,
            may_be_alone,
            expected_members: if may_be_alone { 1 } else { wanted.members },
            expects_nobody: wanted.members <= 1,
            failures: wanted.seeds.iter().map(unanswered).collect(),
            unresolved: wanted.seeds.clone(),
            alone_since: Some(Instant::now()),
        }
    }

    pub fn has_seeds(&self) -> bool {
        !self.failures.is_empty()
    }

    /// Whether a node has answered at every address to meet. A name that stands for this node alone does not show that it is alone.
    pub fn has_met_all(&self) -> bool {
        (self.has_met || self.expects_nobody) && self.failures.values().all(Failures::is_empty)
    }

    /// Why no other node was met, by the first few addresses.
    pub fn reason(&self) -> String {
        let failures: BTreeMap<_, _> = self.failures.values().flatten().collect();
        if failures.is_empty() {
            return "every seed address is this node's own: add other nodes".to_owned();
        }
        let told = failures.iter().take(REASONS_MAX);
        let mut reasons: Vec<_> =
            told.map(|(address, failure)| format!("{address}: {}", failure.reason)).collect();
        if failures.len() > REASONS_MAX {
            reasons.push(format!("and {} more", failures.len() - REASONS_MAX));
        }
        reasons.join("; ")
    }

    pub(crate) fn not_joined(&self, within: Duration) -> NotJoined {
        NotJoined { within, reason: self.reason(), unresolved: self.unresolved.iter().cloned().collect() }
    }

    /// Decides whether this node is ready. A node that others reject is not. If no seed is running, it may be the first node,
    /// and is ready: otherwise nodes that each start once the previous is ready would deadlock.
    fn update_readiness(&mut self, has_company: bool) {
        let mut failures = self.failures.values().flat_map(BTreeMap::values);
        self.was_ready |= self.has_met || has_company || failures.all(|failure| failure.is_absence);
        // Each address is this node's own.
        self.may_be_alone |= self.failures.values().all(BTreeMap::is_empty);
    }
}

impl MeetFailure {
    fn absent(reason: String) -> Self {
        Self { reason, is_absence: true }
    }

    fn rejected(reason: String) -> Self {
        Self { reason, is_absence: false }
    }
}

impl Search {
    pub(crate) fn new(
        net: Arc<dyn Net>,
        gossip: Gossip,
        wanted: Wanted,
        progress: watch::Sender<Progress>,
    ) -> Self {
        Self { net, gossip, wanted, progress }
    }

    pub fn progress(&self) -> watch::Receiver<Progress> {
        self.gossip.progress.clone()
    }

    pub fn lookup(&self) -> Lookup {
        Arc::clone(&self.wanted.lookup)
    }

    /// Meets the seeds and rejoins the ring, until gossip stops.
    pub async fn run(self) {
        let gossip = self.gossip.clone();
        let rejoins = self.wanted.rejoins;
        let rejoining = async {
            if rejoins {
                rejoin_after_removal(&gossip).await;
            }
        };
        gossip.stop.run_until_cancelled(async { tokio::join!(self.seek_all(), rejoining) }).await;
    }

    async fn seek_all(self) {
        if self.wanted.seeds.is_empty() {
            return;
        }
        let search = Arc::new(self);
        let mut searches = JoinSet::new();
        for name in &search.wanted.seeds {
            let name = name.clone();
            let search = Arc::clone(&search);
            searches.spawn(async move {
                search.net.panics().restart("the search for seeds", || search.seek(name.clone())).await;
            });
        }
        // By then no name server may have answered.
        tokio::time::sleep(ALONE_MAX).await;
        search.report();
        while searches.join_next().await.is_some() {}
    }

    /// Looks for the nodes behind one seed, at its own pace, until gossip stops.
    async fn seek(&self, name: Address) {
        let mut seed = Seed { name, addresses: BTreeSet::new(), answered: BTreeMap::new() };
        let mut wait = BACKOFF_MIN;
        while self.may_search().await {
            let has_news = self.search(&mut seed).await;
            self.report();
            let mut views = self.gossip.watch();
            let is_settled = self.is_settled(&seed, views.latest());
            let longest = if is_settled { SETTLED_INTERVAL } else { BACKOFF_MAX };
            wait = if has_news { BACKOFF_MIN } else { wait.min(longest) };
            host::select! {
                () = tokio::time::sleep(wait) => wait *= 2,
                // A missing member may have restarted, at this address or another.
                view = views.until(|view| !self.is_settled(&seed, view)), if is_settled => match view {
                    Some(_) => wait = BACKOFF_MIN,
                    None => return,
                },
            }
        }
    }

    /// Waits while this node is deliberately out of the ring. Returns `false` once gossip has stopped.
    async fn may_search(&self) -> bool {
        let is_out =
            |view: &View| matches!(view.affiliation(), Affiliation::Left(_) | Affiliation::Evicted(_));
        self.gossip.watch().until(|view| !is_out(view)).await.is_some()
    }

    /// Resolves the seed, and tries each address that may have a new node, several at a time. Returns whether it met one.
    async fn search(&self, seed: &mut Seed) -> bool {
        let mut failures = Failures::new();
        let found = dns::look_up(&self.wanted.lookup, &seed.name).await;
        self.progress.send_modify(|progress| {
            match found {
                Ok(_) => progress.unresolved.remove(&seed.name),
                Err(_) => progress.unresolved.insert(seed.name.clone()),
            };
        });
        match found {
            Ok(found) => seed.addresses = found.into_iter().collect(),
            // The last addresses may still be valid.
            Err(reason) => drop(failures.insert(seed.name.clone(), MeetFailure::absent(reason))),
        }
        seed.answered.retain(|address, _| seed.addresses.contains(address));
        let mut untried: VecDeque<_> = seed.addresses.iter().cloned().collect();
        let (mut has_news, mut attempts) = (false, JoinSet::new());
        loop {
            while attempts.len() < ATTEMPTS_MAX
                && let Some(address) = untried.pop_front()
            {
                // A node that was met meanwhile has introduced the members that it knows.
                if !self.is_here(seed, &address, &self.gossip.view()) {
                    let (net, gossip) = (Arc::clone(&self.net), self.gossip.clone());
                    attempts.spawn(async move {
                        let met = meet(&*net, &gossip, &address).await;
                        (address, met)
                    });
                }
            }
            match attempts.join_next().await {
                Some(Ok((address, Ok(id)))) => {
                    if id != self.net.local().id {
                        has_news = true;
                        self.progress.send_modify(|progress| progress.has_met = true);
                    }
                    seed.answered.insert(address, id);
                }
                Some(Ok((address, Err(failure)))) => drop(failures.insert(address, failure)),
                // An attempt that panicked is retried in the next round.
                Some(Err(_)) => {}
                None => break,
            }
        }
        self.failed(seed, failures);
        has_news
    }

    /// Records the addresses that failed, and logs new failures.
    fn failed(&self, seed: &Seed, failures: Failures) {
        let mut news = failures.clone();
        self.progress.send_modify(|progress| {
            let before = progress.failures.insert(seed.name.clone(), failures).unwrap_or_default();
            news.retain(|address, failure| before.get(address) != Some(failure));
        });
        for (address, MeetFailure { reason, .. }) in news {
            tracing::info!(target: LOG, %address, reason, "no other node was reached");
        }
    }

    /// Whether this node itself answers at the address, or a member that it has a session with.
    fn is_here(&self, seed: &Seed, address: &Address, view: &View) -> bool {
        let answered = seed.answered.get(address);
        if answered == Some(&self.net.local().id) {
            return true;
        }
        let is_it = |peer: &PeerStatus| {
            let member = view.member(&peer.id).filter(|_| peer.connected);
            member.is_some_and(|member| member.address == *address || answered == Some(&member.id))
        };
        // Members loaded from disk may have newer state, which arrives only after one of them was met.
        self.progress.borrow().has_met && self.net.peers().iter().any(is_it)
    }

    /// Whether all of the seed's nodes, all members and the expected number of members are present.
    fn is_settled(&self, seed: &Seed, view: &View) -> bool {
        let is_missing =
            |member: &Member| member.status == Status::Joining || member.liveness == Liveness::Down;
        view.ring_name().is_some()
            && view.members().len() >= self.wanted.members
            && !view.members().iter().any(is_missing)
            && seed.addresses.iter().any(|address| self.is_here(seed, address, view))
    }

    /// Updates readiness. Logs once when this node has been alone for a while, and again when it has a peer.
    fn report(&self) {
        let view = self.gossip.view();
        let is_other = |peer: &PeerStatus| peer.connected && view.member(&peer.id).is_some();
        let has_company = self.net.peers().iter().any(is_other);
        let mut was_logged = false;
        let mut reason = None;
        self.progress.send_modify(|progress| {
            progress.update_readiness(has_company);
            if has_company {
                was_logged = progress.alone_since.replace(Instant::now()).is_none();
            } else if progress.alone_since.is_some_and(|since| since.elapsed() >= ALONE_MAX) {
                progress.alone_since = None;
                reason = Some(progress.reason());
            }
        });
        if was_logged {
            tracing::info!(target: LOG, members = view.members().len(), "connected to other nodes");
        }
        if let Some(reason) = reason {
            tracing::warn!(target: LOG, reason, "still trying to reach other nodes");
        }
    }
}

/// Picks the address to meet for a name: the first at which another node, or the expected node, answers.
pub async fn place_of(
    net: &dyn Net,
    lookup: &Lookup,
    (name, expected): (&Address, Option<&NodeId>),
) -> Result<Address, MeetError> {
    let found = dns::look_up(lookup, name).await;
    let mut found = found.map_err(|reason| MeetError::Unreachable { address: name.clone(), reason })?;
    if found.len() > 1 {
        for address in &found {
            if net.dial(address, expected, ANSWERS_WITHIN).await.is_ok() {
                return Ok(address.clone());
            }
        }
    }
    // If there is only one address, or none answers, the meeting itself reports the error.
    Ok(found.swap_remove(0))
}

/// Merges rings with the node at the address, and returns its id. That is this node's id if the address is its own.
async fn meet(net: &dyn Net, gossip: &Gossip, address: &Address) -> Result<NodeId, MeetFailure> {
    let node = match net.dial(address, None, DIAL_MAX).await {
        Ok(node) => node,
        Err(ConnectError::Myself { .. }) => return Ok(net.local().id),
        Err(error) => return Err(dial_failure(&error)),
    };
    let local = net.local();
    if *address == local.address && node.id != local.id {
        // This happens if one machine's settings were copied to another.
        tracing::warn!(target: LOG, %address, node = %node.id, "another node answers at this node's advertised address: use a unique address");
    }
    if let Affiliation::Withdrawn(ring) = gossip.view().affiliation() {
        // This node is no longer rejected as a duplicate.
        match gossip.join(ring.clone()).await {
            // Another seed's task met it first.
            Ok(_) | Err(JoinError::AlreadyIn { .. }) => {}
            Err(error) => return Err(MeetFailure::absent(error.to_string())),
        }
    }
    match gossip.meet_node(&node.id, address).await {
        Ok(_operation) => Ok(node.id),
        Err(error) => Err(meet_failure(&error)),
    }
}

/// The reason why a connection failed, with the suggested fix.
fn dial_failure(error: &ConnectError) -> MeetFailure {
    match error {
        ConnectError::Unreachable { source, .. } => {
            MeetFailure::absent(format!("no node answers ({source})"))
        }
        ConnectError::Timeout { .. } => MeetFailure::absent("no node answers: check connectivity".to_owned()),
        ConnectError::Handshake { source: HandshakeError::Authentication, .. } => {
            MeetFailure::rejected("the cookies differ: use the same cookie on all nodes".to_owned())
        }
        ConnectError::Handshake { source: HandshakeError::DuplicateNode { .. }, .. } => {
            MeetFailure::rejected("another live node has this node's id: use unique ids".to_owned())
        }
        ConnectError::Handshake {
            source:
                source @ (HandshakeError::Version { .. }
                | HandshakeError::Mode { .. }
                | HandshakeError::Tls { .. }),
            ..
        } => MeetFailure::rejected(source.to_string()),
        // A proxy in front of a node that is not running yet accepts the connection and closes it.
        error => MeetFailure::absent(error.source().map_or_else(|| error.to_string(), ToString::to_string)),
    }
}

/// The reason why a reachable node did not merge rings, with the suggested fix.
fn meet_failure(error: &MeetError) -> MeetFailure {
    match error {
        MeetError::ForeignRing { ring, .. } => {
            MeetFailure::rejected(format!("the node is in ring `{ring}`: use the same ring name"))
        }
        MeetError::PeerNotInRing { .. } => MeetFailure::rejected(
            "the node is in no ring: run `join`, or start it with seed nodes".to_owned(),
        ),
        MeetError::ConfigMismatch { .. } => MeetFailure::rejected(error.to_string()),
        error => MeetFailure::absent(error.to_string()),
    }
}

const BACKOFF_MIN: Duration = Duration::from_millis(250);
/// The maximum backoff while a node is missing, since it may return at any time.
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// The interval while no node is missing. It finds nodes that are new in DNS and have no seeds themselves.
const SETTLED_INTERVAL: Duration = Duration::from_secs(60);
/// How long a node may be alone before it logs a warning. Nodes that start together need a moment.
const ALONE_MAX: Duration = Duration::from_secs(3);
/// The timeout for one address, so that a dead address does not use up the time of the others.
const ANSWERS_WITHIN: Duration = Duration::from_secs(2);
const DIAL_MAX: Duration = Duration::from_secs(5);
/// The addresses of one seed that are tried concurrently, so that dead addresses delay few others.
const ATTEMPTS_MAX: usize = 8;
/// Addresses named in a warning.
const REASONS_MAX: usize = 3;
const LOG: &str = "clusterluck::seeds";
