//! One node's replicas of a table, and their response to ring changes and time.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use netkernel::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::clocks::ExpiryClock;
use super::container::Container;
use super::exchange::Pulled;
use super::loading::{LoadError, Stored};
use super::messages::{Life, Message};
use super::placement::{Holding, Placement, ReplicaSet};
use super::ports::{Action, Copies, Input, Notice, Request, Stage};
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
    /// Random numbers make the names of replicas, which no two may share.
    seed: u64,
    names: u64,
    pub(super) placement: Option<Placement>,
    pub(super) replicas: BTreeMap<u16, Replica>,
    /// Partitions that may have to read another node.
    pub(super) lacking: BTreeSet<u16>,
    /// The one of them to look at next.
    pub(super) next_lacking: u16,
    /// Partitions that read another node now.
    pub(super) pulling: BTreeSet<u16>,
    pub(super) unreachable: BTreeSet<NodeId>,
    /// When each hand-off target was last heard.
    pub(super) heard: BTreeMap<NodeId, Duration>,
    /// Nodes that have a session and did not answer: the table may not be open there.
    pub(super) silent: BTreeSet<NodeId>,
    pub(super) requests: BTreeMap<u64, Running<R>>,
    /// Whether the caller of a request still waits for its answer.
    pub(crate) is_awaited: fn(&R) -> bool,
    pub(super) next_request: u64,
    /// The first request that has not waited long enough to ask more replicas.
    pub(super) next_patient: u64,
    /// What is collected for the next batch, and its size.
    pub(super) waiting: Vec<(u16, Step)>,
    pub(super) waiting_bytes: usize,
    /// The batch that is being stored.
    pub(super) storing: Option<Storing>,
    /// The disk has refused a batch, and has not accepted a value since.
    pub(super) is_refused: bool,
    pub(super) next_comparison: Duration,
    pub(super) clock: ExpiryClock,
    /// When the next value expires, or an earlier time.
    pub(super) next_expiry: Duration,
    pub(super) actions: Vec<Action<R>>,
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
            .map(|(partition, container)| (partition, Replica::new(container, life, true, Duration::ZERO)));
        Ok(Self {
            me,
            rules,
            limits,
            now: Duration::ZERO,
            seed,
            names: 0,
            placement: None,
            replicas: replicas.collect(),
            lacking: BTreeSet::new(),
            next_lacking: 0,
            pulling: BTreeSet::new(),
            unreachable: BTreeSet::new(),
            heard: BTreeMap::new(),
            silent: BTreeSet::new(),
            requests: BTreeMap::new(),
            // Late answers to an earlier run are none to this one.
            next_request: seed >> 16,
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

    /// Takes over from a machine of the same run that could not go on. What that one has sent may still be on its way.
    pub(crate) fn succeed(&mut self) {
        for replica in self.replicas.values_mut() {
            replica.container.set_holding(Holding::default());
        }
    }

    /// Handles an input, and returns the actions to execute.
    pub fn handle(&mut self, now: Duration, input: Input<R>) -> Vec<Action<R>> {
        self.now = self.now.max(now);
        match input {
            Input::Place(placement) => self.place(&placement),
            Input::Request(request, reply) => self.request(request, Stage::Whole, reply),
            Input::Message { from, message } => self.receive(from, message),
            Input::Reachable(node) => {
                self.unreachable.remove(&node);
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

    /// Statistics of this node's replicas.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let mut counts = Counts { copies: self.replicas.len(), ..Counts::default() };
        for (partition, replica) in &self.replicas {
            let is_replica = self.is_replica(*partition);
            counts.keys += replica.container.len();
            counts.behind += usize::from(is_replica && !replica.answers_reads());
            counts.leaving += usize::from(!is_replica);
            counts.owed += usize::from(is_replica || self.is_owed(*partition, replica));
        }
        counts
    }

    /// The size of all keys and records on this node.
    pub(crate) fn bytes(&self) -> u64 {
        self.replicas.values().map(|replica| replica.container.bytes()).sum()
    }

    /// The partitions for which this node would answer a read with nothing.
    pub(crate) fn empty_partitions(&self) -> Vec<u16> {
        let is_empty = |(partition, replica): &(&u16, &Replica)| {
            replica.container.is_empty() && replica.answers_reads() && self.is_replica(**partition)
        };
        self.replicas.iter().filter(is_empty).map(|(partition, _)| *partition).collect()
    }

    /// Whether a replica that is being handed off has yet to reach a quorum and every replica that answers.
    fn is_owed(&self, partition: u16, replica: &Replica) -> bool {
        self.replica_set(partition).is_none_or(|replica_set| {
            let is_heard =
                |node: &NodeId| self.heard.get(node).is_none_or(|heard| self.now < *heard + UNHEARD_AFTER);
            let is_awaited = |node: &NodeId| {
                !replica.takers.contains(node) && !self.unreachable.contains(node) && is_heard(node)
            };
            let lacks_quorum = replica.takers.len() < Copies::Majority.of(replica_set.nodes.len());
            lacks_quorum || replica_set.nodes.iter().any(is_awaited)
        })
    }

    /// The fingerprint of each replica on this node. Equal replicas have equal fingerprints. It reads all values.
    pub fn fingerprints(&self) -> impl Iterator<Item = (u16, u64)> {
        self.replicas.iter().map(|(partition, replica)| (*partition, replica.container.fingerprint()))
    }

    pub(super) fn receive(&mut self, from: NodeId, message: Message) {
        self.silent.remove(&from);
        if let Some(heard) = self.heard.get_mut(&from) {
            *heard = self.now;
        }
        match message {
            Message::Read { request, holding, what, fence } => {
                self.read_for(from, request, holding, &what, fence);
            }
            Message::Found { request, page } => self.found(&from, request, page),
            Message::Store { request, holding, page } => self.store_for(from, request, holding, page),
            Message::Stored { request } => self.stored(&from, request),
            Message::Refused { request } => self.refused(&from, request),
            Message::Fenced { request, token } => self.shut_out(&from, request, token),
            Message::Compare { copies } => self.compared(&from, copies),
            Message::Seen { copies } => self.confirmed(&from, &copies),
            Message::Pull { partition, life, seen, after } => {
                self.pulled(Pulled { from, partition, life, seen, after });
            }
            Message::Piece { partition, life, holding, after, piece } => {
                if self.replicas.get(&partition).is_some_and(|replica| replica.life == life) {
                    self.take(from, partition, holding, after, piece);
                }
            }
            Message::Taken { copies } => self.taken(&from, &copies),
        }
    }

    /// Other nodes hold the partitions from now on.
    fn place(&mut self, placement: &Placement) {
        let before = self.placement.replace(placement.clone());
        for partition in 0..PARTITIONS {
            let replica_set = placement.of(partition);
            match before.as_ref().map(|before| before.of(partition)) {
                Some(before) if before.holding == replica_set.holding => {}
                Some(before) => self.replace(partition, before, replica_set),
                None => self.begin_with(partition, replica_set),
            }
        }
        self.next_comparison = self.now;
        self.tick();
    }

    /// Applies the first replica set of a partition that this run knows.
    fn begin_with(&mut self, partition: u16, replica_set: &ReplicaSet) {
        let (now, me) = (self.now, self.me.clone());
        let Some(replica) = self.replicas.get_mut(&partition) else {
            if replica_set.includes(&me) {
                self.begin(partition, replica_set, Vec::new());
            }
            return;
        };
        if !replica_set.includes(&me) {
            return;
        }
        let was_alone = replica.container.holding() == Holding::of(std::slice::from_ref(&me));
        if was_alone && replica_set.nodes.len() > 1 && self.rules.keep(Rule::LoneCopiesCatchUp) {
            replica.distrust();
        }
        if self.rules.keep(Rule::StartsAreConfirmed) || replica.container.is_behind() {
            let is_behind = replica.container.is_behind();
            replica.restart(&me, replica_set, now);
            if is_behind {
                self.ask_around(partition);
            }
            self.lacking.insert(partition);
            self.name(partition);
        }
    }

    fn replace(&mut self, partition: u16, before: &ReplicaSet, replica_set: &ReplicaSet) {
        let (now, me) = (self.now, self.me.clone());
        let gone = before.nodes.iter().filter(|node| !replica_set.includes(node)).cloned();
        let Some(replica) = self.replicas.get_mut(&partition) else {
            if replica_set.includes(&me) {
                self.begin(partition, replica_set, gone.collect());
                self.replicas.get_mut(&partition).expect("it is begun").welcome(before, replica_set);
            }
            return;
        };
        replica.welcome(before, replica_set);
        replica.takers.clear();
        replica.forget_unconfirmed(replica_set);
        if self.rules.keep(Rule::FormerHoldersCount) {
            replica.former.add(gone, now);
        }
        let is_safe = replica.outlasts(&me, before, replica_set);
        let was_alone = *before.nodes == [me.clone()] && self.rules.keep(Rule::LoneCopiesCatchUp);
        if replica_set.includes(&me) {
            if was_alone {
                replica.distrust();
            }
            if was_alone || !is_safe {
                replica.fall_behind(&me, replica_set, now);
            }
            if was_alone {
                self.ask_around(partition);
            }
        } else {
            (replica.pull, replica.differs, replica.missing, replica.unheard) = Default::default();
            self.pulling.remove(&partition);
            self.heard.extend(replica_set.nodes.iter().map(|node| (node.clone(), now)));
            if !self.rules.keep(Rule::CopiesAreHandedOver) {
                self.waiting.push((partition, Step::Drop));
            }
        }
        self.lacking.insert(partition);
        self.name(partition);
    }

    /// Creates an empty replica. `former` have just left the replica set.
    pub(super) fn begin(&mut self, partition: u16, replica_set: &ReplicaSet, former: Vec<NodeId>) {
        let container = Container::new(self.new_id(), false, self.rules);
        let life = Life(container.id().0);
        let mut replica = Replica::new(container, life, false, self.now);
        replica.is_intact = !self.rules.keep(Rule::LostCopiesCount);
        if self.rules.keep(Rule::FormerHoldersCount) {
            replica.former.add(former, self.now);
        }
        if self.rules.keep(Rule::NewCopiesCatchUp) {
            replica.fall_behind(&self.me, replica_set, self.now);
        }
        self.replicas.insert(partition, replica);
        self.ask_around(partition);
        self.lacking.insert(partition);
    }

    /// Lets a replica that has fallen behind ask all other members, too.
    fn ask_around(&mut self, partition: u16) {
        let is_kept = self.rules.keep(Rule::NewCopiesCatchUp) && self.rules.keep(Rule::FormerHoldersCount);
        if let (true, Some(placement), Some(replica)) =
            (is_kept, &self.placement, self.replicas.get_mut(&partition))
        {
            replica.ask_around(placement.others(partition).cloned());
        }
    }

    /// A name that no replica has or had.
    pub(super) fn new_id(&mut self) -> CopyId {
        self.names += 1;
        // 48 bits take seven bytes in each record, and no partition ever has so many replicas that two might share a name.
        CopyId(xxh3_64_with_seed(&self.names.to_le_bytes(), self.seed) >> 16)
    }

    /// Lets a replica write under a name that nobody knows.
    pub(super) fn rename(&mut self, partition: u16) {
        let id = self.new_id();
        if let Some(replica) = self.replicas.get_mut(&partition) {
            replica.container.rename(id);
        }
    }

    /// Renames a replica that has started, if others may have events under its name that it does not know.
    pub(super) fn name(&mut self, partition: u16) {
        let is_replica = self.is_replica(partition);
        let Some(replica) =
            self.replicas.get_mut(&partition).filter(|replica| is_replica && replica.is_confirmed())
        else {
            return;
        };
        if std::mem::take(&mut replica.is_doubtful) && self.rules.keep(Rule::StartsAreConfirmed) {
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
        // Another node may name a partition that is not there.
        (partition < PARTITIONS).then(|| placement.of(partition))
    }

    /// Whether this node holds a partition.
    pub(super) fn is_replica(&self, partition: u16) -> bool {
        self.replica_set(partition).is_some_and(|replica_set| replica_set.includes(&self.me))
    }

    pub(super) fn send(&mut self, to: &NodeId, message: Message) {
        self.actions.push(Action::Send { to: to.clone(), message });
    }
}

/// Statistics of one node's replicas of a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counts {
    /// Replicas of partitions on this node.
    pub copies: usize,
    /// Keys in them that have values.
    pub keys: usize,
    /// Replicas that serve no reads yet, because they have just started or are syncing.
    pub behind: usize,
    /// Replicas that the ring places elsewhere, and that are not fully handed off.
    pub leaving: usize,
    /// Replicas that the ring places here, or whose hand-off has yet to reach a quorum and every reachable replica. A node
    /// that leaves waits for zero.
    pub owed: usize,
}

impl<R> fmt::Debug for Machine<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Machine");
        shown.field("node", &self.me).field("copies", &self.replicas.len()).finish_non_exhaustive()
    }
}

/// A hand-off target that is pulling sends something every second.
const UNHEARD_AFTER: Duration = Duration::from_secs(5);
/// How long it takes to notice that something takes too long.
const TICK: Duration = Duration::from_millis(10);
