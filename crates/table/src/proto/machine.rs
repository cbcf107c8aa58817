//! One node's replicas of a table, and their response to ring changes and time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use netcore::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::clocks::ExpiryClock;
use super::container::Container;
use super::exchange::Pulled;
use super::loading::{LoadError, Stored};
use super::messages::{Life, Message};
use super::placement::{Holding, Placement, ReplicaSet};
use super::ports::{Action, Input, Notice, Request, Stage};
use super::replica::Replica;
use super::requests::Running;
use super::rules::{Limits, Rule, Rules};
use super::siblings::CopyId;
use super::storing::{Step, Storing};
use crate::key::PARTITIONS;

/// One node's replicas of one table. `R` identifies the caller of a request.
///
/// It has no clock, network or disk. Its driver passes each [`Input`] with the current time, and executes the [`Action`]s in
/// order. The time counts from the Unix epoch by this node's clock, which need not agree with any other. It must not go back
/// within a run.
pub struct Machine<R> {
    pub(super) me: NodeId,
    pub(super) rules: Rules,
    pub(super) limits: Limits,
    pub(super) now: Duration,
    /// Replica ids are derived from a random seed and a counter.
    seed: u64,
    ids: u64,
    pub(super) placement: Option<Placement>,
    pub(super) replicas: BTreeMap<u16, Replica>,
    /// Partitions that may have to pull.
    pub(super) lacking: BTreeSet<u16>,
    /// The next of them to check.
    pub(super) next_lacking: u16,
    /// Partitions with a pull in progress.
    pub(super) pulling: BTreeSet<u16>,
    pub(super) peers: Peers,
    pub(super) requests: BTreeMap<u64, Running<R>>,
    /// Whether the caller of a request still waits for its answer.
    pub(crate) is_awaited: fn(&R) -> bool,
    pub(super) next_request: u64,
    /// How many pieces of pulls have arrived.
    pub(super) pieces: u64,
    /// The first request that has not waited long enough to ask more replicas.
    pub(super) next_patient: u64,
    /// The steps of the next batch, and their size.
    pub(super) waiting: Vec<(u16, Step)>,
    pub(super) waiting_bytes: usize,
    /// The batch that is being stored.
    pub(super) storing: Option<Storing>,
    /// The disk has rejected a batch, and has not accepted a value since.
    pub(super) is_refused: bool,
    pub(super) next_comparison: Duration,
    pub(super) clock: ExpiryClock,
    /// When the next value expires, or an earlier time.
    pub(super) next_expiry: Duration,
    pub(super) actions: Vec<Action<R>>,
}

/// This node's view of its peers.
#[derive(Debug, Default)]
pub(super) struct Peers {
    /// Nodes without a session.
    pub(super) unreachable: BTreeSet<NodeId>,
    /// Nodes that have a session and did not answer: the table may not be open there.
    pub(super) silent: BTreeSet<NodeId>,
    /// Nodes that have neither opened the table nor a file of it, as they have reported under the current ring.
    pub(super) absent: BTreeSet<NodeId>,
    /// When each hand-off target was last heard.
    pub(super) heard: BTreeMap<NodeId, Duration>,
}

impl Peers {
    pub(super) fn is_silent(&self, node: &NodeId) -> bool {
        [&self.unreachable, &self.silent, &self.absent].iter().any(|nodes| nodes.contains(node))
    }
}

impl<R> Machine<R> {
    /// Loads a machine from the entries of its store. `seed` must be random, and different for each machine.
    ///
    /// # Errors
    ///
    /// [`LoadError`] if a later release has written the entries. Damaged partitions are synced from other nodes.
    pub fn new(me: NodeId, seed: u64, stored: Stored) -> Result<Self, LoadError> {
        Self::with_rules(me, seed, stored, Limits::default(), Rules::default())
    }

    pub(crate) fn with_rules(
        me: NodeId,
        seed: u64,
        stored: Stored,
        limits: Limits,
        rules: Rules,
    ) -> Result<Self, LoadError> {
        let (containers, damaged) = stored.finish(rules)?;
        let has_no_ttls = containers.values().all(|container| container.next_expiry_ms().is_none());
        let life = Life(seed >> 16);
        let replicas = containers
            .into_iter()
            .map(|(partition, container)| (partition, Replica::new(me.clone(), container, life, true)));
        let replicas = replicas.collect();
        Ok(Self {
            me,
            rules,
            limits,
            now: Duration::ZERO,
            seed,
            ids: 0,
            placement: None,
            replicas,
            lacking: BTreeSet::new(),
            next_lacking: 0,
            pulling: BTreeSet::new(),
            peers: Peers::default(),
            requests: BTreeMap::new(),
            // Late answers to an earlier run must not match the requests of this one.
            next_request: seed >> 16,
            pieces: 0,
            next_patient: 0,
            waiting: Vec::new(),
            waiting_bytes: 0,
            storing: None,
            is_refused: false,
            next_comparison: Duration::ZERO,
            clock: ExpiryClock::new(life, has_no_ttls),
            is_awaited: |_| true,
            next_expiry: Duration::ZERO,
            actions: damaged
                .into_iter()
                .map(|partition| Action::Notice(Notice::Damaged { partition }))
                .collect(),
        })
    }

    /// Replaces a failed machine of the same run, whose messages may still be in flight.
    pub(crate) fn succeed(&mut self) {
        self.replicas.values_mut().for_each(|replica| replica.is_doubtful = true);
    }

    /// The connected nodes that a new replica waits for. They may not have the table.
    pub(crate) fn awaited(&self) -> BTreeSet<&NodeId> {
        let awaited = self.replicas.values().filter(|replica| replica.is_in_set()).flat_map(Replica::awaited);
        awaited.filter(|node| !self.peers.unreachable.contains(*node)).collect()
    }

    /// Records which of those have neither opened the table nor a file of it. They were asked after the last ring change.
    pub(crate) fn set_absent(&mut self, nodes: BTreeSet<NodeId>) -> Vec<Action<R>> {
        self.stop_pulls(|pull| nodes.contains(&pull.from));
        nodes.iter().for_each(|node| self.mark_silent(node));
        self.peers.absent = nodes;
        self.proceed()
    }

    /// Handles an input, and returns the actions to execute.
    pub fn handle(&mut self, now: Duration, input: Input<R>) -> Vec<Action<R>> {
        self.now = self.now.max(now);
        match input {
            Input::Place(placement) => self.place(placement),
            Input::Request(request, reply) => self.request(request, Stage::Whole, reply),
            Input::Message { from, message } => self.receive(from, message),
            Input::Reachable(node) => {
                self.peers.unreachable.remove(&node);
                self.compare(Some(&node));
            }
            Input::Unreachable(node) => self.lose(&node),
            Input::Committed(outcome) => self.commit_ended(outcome.is_ok()),
            Input::Tick => self.tick(),
        }
        self.proceed()
    }

    /// Like [`handle`](Self::handle), for a request that may be one stage of a write.
    pub(crate) fn handle_stage(
        &mut self,
        now: Duration,
        request: Request,
        stage: Stage,
        reply: R,
    ) -> Vec<Action<R>> {
        self.now = self.now.max(now);
        self.request(request, stage, reply);
        self.proceed()
    }

    fn proceed(&mut self) -> Vec<Action<R>> {
        self.pull();
        self.store();
        std::mem::take(&mut self.actions)
    }

    /// When the next [`Input::Tick`] is due.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        let next = self.next_comparison.min(self.next_expiry).max(self.now + TICK);
        match (self.requests.is_empty(), self.lacking.is_empty()) {
            (false, _) => self.now + TICK,
            (true, false) => next.min(self.now + TICK * 10),
            (true, true) => next,
        }
    }

    /// The fingerprint of each replica on this node. Equal replicas have equal fingerprints. It reads all values.
    pub fn fingerprints(&self) -> impl Iterator<Item = (u16, u64)> {
        self.replicas.iter().map(|(partition, replica)| (*partition, replica.container.fingerprint()))
    }

    pub(super) fn receive(&mut self, from: NodeId, message: Message) {
        self.peers.silent.remove(&from);
        self.peers.absent.remove(&from);
        if let Some(heard) = self.peers.heard.get_mut(&from) {
            *heard = self.now;
        }
        match message {
            Message::Read { request, holding, what, fence } => {
                self.read_for(from, request, holding, &what, (fence > 0).then_some(fence));
            }
            Message::Found { request, page } => self.found(&from, request, page),
            Message::Store { request, holding, page } => self.store_for(from, request, holding, page),
            Message::Stored { request } => self.stored(&from, request),
            Message::Refused { request } => self.refused(&from, request),
            Message::Fenced { request, token } => self.fenced_off(&from, request, token),
            Message::Compare { copies } => self.compared(&from, &copies),
            Message::Seen { copies } => self.confirmed(&from, &copies),
            Message::Pull { partition, life, seen, after } => {
                self.pulled(Pulled { from, partition, life, seen, after });
            }
            Message::Piece { partition, life, holding, after, piece } => {
                if self.replicas.get(&partition).is_some_and(|replica| replica.life == life) {
                    self.receive_piece(from, partition, holding, after, piece);
                }
            }
            Message::Taken { copies } => self.handed_off(&from, &copies),
        }
    }

    /// Applies a new ring.
    fn place(&mut self, mut placement: Placement) {
        if let Some(earlier) = self.placement.as_ref().filter(|_| !self.rules.keep(Rule::SilentAreLeftOut)) {
            placement = placement.among(earlier.members().clone());
        }
        self.peers.absent.clear();
        let earlier = self.placement.replace(placement.clone());
        // New nodes that reach each other first form a ring of their own. The smaller ring syncs with the larger one.
        let is_merge = earlier.as_ref().is_some_and(|earlier| {
            placement.members().difference(earlier.members()).count() > earlier.members().len()
        });
        for partition in 0..PARTITIONS {
            let before = earlier.as_ref().map(|earlier| earlier.of(partition));
            if is_merge || before.is_none_or(|before| before.holding != placement.of(partition).holding) {
                self.place_replica(partition, before, is_merge);
            }
        }
        self.next_comparison = self.now;
        self.tick();
    }

    /// Applies the replica set of one partition, and creates an empty replica if this node needs one.
    pub(super) fn place_replica(&mut self, partition: u16, before: Option<&ReplicaSet>, is_merge: bool) {
        let Some(ring) = self.placement.clone() else { return };
        if ring.of(partition).includes(&self.me) && !self.replicas.contains_key(&partition) {
            let id = self.new_id();
            let replica = Replica::new(self.me.clone(), Container::new(id, self.rules), Life(id.0), false);
            self.replicas.insert(partition, replica);
        }
        let Some(replica) = self.replicas.get_mut(&partition) else { return };
        replica.place(ring.of(partition), before, &ring, is_merge, self.now);
        // After a restart the stored replica set shows whether it has missed a change.
        self.waiting.extend((replica.is_stored && before.is_some()).then_some((partition, Step::Head)));
        if replica.is_in_set() || before.is_some() {
            self.lacking.insert(partition);
        }
        if !replica.is_in_set() && before.is_some() {
            self.pulling.remove(&partition);
            self.peers.heard.extend(replica.set().nodes.iter().map(|node| (node.clone(), self.now)));
            self.waiting
                .extend((!self.rules.keep(Rule::CopiesAreHandedOver)).then_some((partition, Step::Drop)));
        }
        self.rename_if_doubtful(partition);
    }

    /// An id that no replica has or had.
    pub(super) fn new_id(&mut self) -> CopyId {
        self.ids += 1;
        // 48 bits take seven bytes in each record, and make a collision among the replicas of a partition negligible.
        CopyId(xxh3_64_with_seed(&self.ids.to_le_bytes(), self.seed) >> 16)
    }

    /// Gives a replica a new id.
    pub(super) fn rename(&mut self, partition: u16) {
        let id = self.new_id();
        self.replicas.entry(partition).and_modify(|replica| replica.container.rename(id));
    }

    /// Renames a restarted replica, if peers may have events with its id that it lacks.
    pub(super) fn rename_if_doubtful(&mut self, partition: u16) {
        if self.replicas.get_mut(&partition).is_some_and(Replica::take_doubt)
            && self.rules.keep(Rule::StartsAreConfirmed)
        {
            self.rename(partition);
        }
    }

    fn tick(&mut self) {
        self.end_requests();
        self.end_pulls();
        if self.next_comparison <= self.now {
            self.next_comparison = self.now + self.comparison_every();
            self.compare(None);
        }
        self.end_clock_check();
        if self.next_expiry <= self.now {
            self.expire();
        }
    }

    /// The replica set of a partition, as far as this node knows.
    pub(super) fn replica_set(&self, partition: u16) -> Option<&ReplicaSet> {
        let placement = self.placement.as_ref()?;
        // A peer may name a partition that does not exist.
        (partition < PARTITIONS).then(|| placement.of(partition))
    }

    /// Whether this node is in a partition's replica set, and agrees with a peer on that set.
    pub(super) fn agrees(&self, partition: u16, holding: Holding) -> bool {
        let is_same = |set: &ReplicaSet| set.includes(&self.me) && set.holding == holding;
        self.replica_set(partition).is_some_and(|set| is_same(set) || !self.rules.keep(Rule::HoldersMatch))
    }

    /// Sends a message. A coordinator is also a replica, so the receiver may be this node.
    pub(super) fn send(&mut self, to: &NodeId, message: Message) {
        if *to == self.me {
            return self.receive(to.clone(), message);
        }
        self.actions.push(Action::Send { to: to.clone(), message });
    }
}

impl<R> fmt::Debug for Machine<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Machine");
        shown.field("node", &self.me).field("copies", &self.replicas.len()).finish_non_exhaustive()
    }
}

/// The resolution of timeouts.
const TICK: Duration = Duration::from_millis(10);
