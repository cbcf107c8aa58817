//! This node's replica of one partition, and the peers that it has yet to sync with.
//!
//! ```text
//!           ┌── same replica set ──▶ Verifying ── synced, or timed out ──┐
//!  Loaded ──┤                                                            ├──▶ Serving
//!           └── new, lost or moved ─▶ Syncing ── its sources suffice ────┘
//! ```
//!
//! A replica that leaves the replica set is `HandingOff`. It is `Syncing` again when it returns, or when a quorum may have more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netcore::NodeId;

use super::container::Container;
use super::machine::Peers;
use super::messages::{Known, Life, Piece, Summary};
use super::placement::{Holding, Placement, ReplicaSet};
use super::ports::Copies;
use super::rules::Rule;
use super::siblings::CopyId;
use super::sources::{Report, Sources};
use crate::key::Key;

/// A container, and the state of its synchronisation with other nodes.
#[derive(Debug)]
pub(super) struct Replica {
    pub(super) container: Container,
    pub(super) life: Life,
    /// Whether it is on disk. The first batch of a new replica drops the remains of an earlier one.
    pub(super) is_stored: bool,
    /// When it last began to sync.
    pub(super) since: Duration,
    pub(super) pulls: Pulls,
    me: NodeId,
    set: ReplicaSet,
    /// The replica set in which it served reads immediately before the current one. Only this node, if it has served in a set that
    /// it no longer knows. Empty if it has never served, or only under the current set and in this run.
    pub(super) previous: ReplicaSet,
    state: State,
    /// Nodes that it has synced with under the current replica set.
    synced: BTreeSet<NodeId>,
    /// The largest size of the replica set since it last synced with all of it. It may lack what a quorum of that size has.
    replicas_max: usize,
    /// Whether it has every write that this node has acknowledged. That is unknown if it may replace a lost replica.
    is_intact: bool,
    /// Whether a ring change has created it, and not the start of its node.
    is_newcomer: bool,
    /// Nodes that have joined the replica set since this replica was created, each with the first id that it reported.
    newcomers: BTreeMap<NodeId, Option<CopyId>>,
    /// After a restart: the peers that have yet to report its latest event. It coordinates and reads nothing until then.
    unconfirmed: BTreeSet<NodeId>,
    /// Peers may have events with its id that it never stored. It takes a new id before it writes.
    pub(super) is_doubtful: bool,
}

#[derive(Debug)]
enum State {
    /// The ring is not known yet. It takes part in nothing.
    Loaded,
    /// It has restarted with all that it has acknowledged. It syncs with its peers only to detect a restored disk.
    Verifying,
    /// It may lack acknowledged writes. It stores writes, but acknowledges and coordinates none, and serves no reads.
    Syncing(Sources),
    /// It has every write that was acknowledged with its help.
    Serving,
    /// It is no longer in the replica set. It stores and reads nothing, and stays until all of these nodes have its data.
    HandingOff { awaited: BTreeSet<NodeId> },
}

/// The anti-entropy of one replica. It pulls from one node at a time.
#[derive(Debug, Default)]
pub(super) struct Pulls {
    /// Nodes whose replicas differ.
    pub(super) differs: BTreeSet<NodeId>,
    pub(super) current: Option<Pull>,
    last_source: Option<NodeId>,
    /// No pull begins before this time: the last source did not answer, or had another replica set.
    pub(super) paused_until: Duration,
}

#[derive(Debug)]
pub(super) struct Pull {
    pub(super) from: NodeId,
    /// The last key of the previous piece.
    pub(super) after: Option<Key>,
    /// When it was requested, unless its answer is being stored.
    pub(super) asked: Option<Duration>,
    /// Whether the source has had the same replica set throughout.
    pub(super) is_agreed: bool,
    /// The number of its last piece, among all that this node has received.
    pub(super) piece: Option<u64>,
    /// From its first piece. `None` if the source has no replica.
    pub(super) report: Option<Report>,
}

impl Replica {
    pub(super) fn new(me: NodeId, container: Container, life: Life, is_stored: bool) -> Self {
        Self {
            is_intact: if is_stored {
                !container.is_behind()
            } else {
                !container.keeps(Rule::LostCopiesCount)
            },
            container,
            life,
            is_stored,
            since: Duration::ZERO,
            pulls: Pulls::default(),
            me,
            set: ReplicaSet::default(),
            previous: ReplicaSet::default(),
            state: State::Loaded,
            synced: BTreeSet::new(),
            replicas_max: 0,
            is_newcomer: false,
            newcomers: BTreeMap::new(),
            unconfirmed: BTreeSet::new(),
            is_doubtful: false,
        }
    }

    pub(super) fn set(&self) -> &ReplicaSet {
        &self.set
    }

    pub(super) fn is_in_set(&self) -> bool {
        !matches!(self.state, State::Loaded | State::HandingOff { .. })
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    pub(super) fn answers_reads(&self) -> bool {
        matches!(self.state, State::Serving) && self.is_confirmed()
    }

    /// The nodes that it waits for: to sync with them, or to hand off to them.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &NodeId> {
        match &self.state {
            State::Syncing(Sources { missing: awaited, .. }) | State::HandingOff { awaited } => {
                awaited.iter()
            }
            State::Loaded | State::Verifying | State::Serving => Default::default(),
        }
    }

    /// Those, and the peers that it has not synced with under the current replica set.
    pub(super) fn unsynced(&self) -> impl Iterator<Item = &NodeId> {
        self.set.nodes.iter().filter(|node| !self.synced.contains(*node)).chain(self.awaited())
    }

    /// Whether it has nothing to pull or to confirm.
    pub(super) fn is_settled(&self) -> bool {
        matches!(self.state, State::Serving | State::HandingOff { .. })
            && self.pulls.differs.is_empty()
            && self.is_confirmed()
    }

    /// Applies a partition's new replica set. `before` is `None` if this run has known no other.
    ///
    /// `is_merge` says that this node's ring has met a larger one, whose writes this replica has never seen.
    pub(super) fn place(
        &mut self,
        set: &ReplicaSet,
        before: Option<&ReplicaSet>,
        ring: &Placement,
        is_merge: bool,
        now: Duration,
    ) {
        let is_first = matches!(self.state, State::Loaded);
        let earlier = before.map_or(self.container.holding(), |before| before.holding);
        // A node that believed itself the only replica may have lost its disk, and reached nobody.
        let alone = ReplicaSet::new(vec![self.me.clone()]);
        let was_alone = earlier != set.holding && earlier == alone.holding;
        let is_lost = (was_alone || is_merge) && self.container.keeps(Rule::LostCopiesCount);
        let has_served = !self.previous.nodes.is_empty() || (self.is_stored && !self.container.is_behind());
        let old_set = std::mem::replace(&mut self.set, set.clone());
        // A node that has joined and left unheard may never have had a replica.
        let is_unheard = |node: &NodeId| !set.includes(node) && self.newcomers.get(node) == Some(&None);
        self.previous = match self.state {
            _ if is_merge || (was_alone && set.nodes.len() > 1) => ReplicaSet::default(),
            State::Serving if self.is_confirmed() && !old_set.nodes.iter().any(is_unheard) => old_set,
            // With a single replica this would be taken for a quorum.
            _ if has_served && set.nodes.len() > 1 => alone,
            _ => ReplicaSet::default(),
        };
        self.is_newcomer |= is_first && before.is_some();
        self.is_intact |= self.is_newcomer && !set.includes(&self.me);
        if is_lost {
            self.is_intact = false;
            self.container.set_behind(true);
        }
        self.synced = BTreeSet::from([self.me.clone()]);
        self.pulls.current.iter_mut().for_each(|pull| pull.is_agreed = false);
        let stays_complete = before.is_some_and(|before| self.leave(before, ring)) && !is_first;
        if !set.includes(&self.me) {
            self.is_doubtful |= is_first;
            self.pulls = Pulls::default();
            return self.enter(State::HandingOff { awaited: set.nodes.iter().cloned().collect() });
        }
        if is_first && self.is_stored {
            self.restart(ring, now);
        } else if is_first && !self.container.keeps(Rule::NewCopiesCatchUp) {
            self.enter(State::Serving);
        } else if !stays_complete || self.container.is_behind() {
            self.sync(before, ring, now);
        }
    }

    /// Records who has joined and left the replica set. Returns whether every new quorum intersects every earlier one.
    fn leave(&mut self, before: &ReplicaSet, ring: &Placement) -> bool {
        let set = &self.set;
        self.newcomers
            .retain(|node, id| set.includes(node) || (id.is_some() && ring.members().contains(node)));
        self.newcomers
            .extend(set.nodes.iter().filter(|node| !before.includes(node)).map(|node| (node.clone(), None)));
        self.is_doubtful |= self.unconfirmed.iter().any(|node| !set.includes(node));
        self.unconfirmed.retain(|node| set.includes(node));
        if !matches!(self.state, State::Loaded) {
            self.replicas_max = self.replicas_max.max(before.nodes.len());
        }
        before.includes(&self.me) && Copies::Majority.of(self.replicas_max) + set.quorum() > self.replicas_max
    }

    /// It was loaded from disk. After a crash or a restored disk, peers may have later events of it, so they are asked.
    fn restart(&mut self, ring: &Placement, now: Duration) {
        // It cannot know which replica sets it has missed.
        let has_moved = self.container.holding() != self.set.holding;
        if has_moved || self.container.is_behind() {
            self.sync(None, ring, now);
        } else if self.container.keeps(Rule::StartsAreConfirmed) {
            self.since = now;
            self.enter(State::Verifying);
        } else {
            return self.enter(State::Serving);
        }
        self.unconfirmed = self.set.nodes.iter().filter(|node| **node != self.me).cloned().collect();
        self.is_doubtful |= has_moved;
    }

    /// Peers have later writes of it than it has itself, so its disk was restored to an older state.
    pub(super) fn recover(&mut self, id: CopyId, ring: &Placement, now: Duration) {
        self.container.rename(id);
        (self.is_intact, self.is_doubtful, self.unconfirmed, self.pulls.current) = Default::default();
        self.previous = ReplicaSet::default();
        if self.is_in_set() {
            self.sync(None, ring, now);
        }
    }

    /// Begins to sync with every member, because any of them may have been a replica.
    fn sync(&mut self, before: Option<&ReplicaSet>, ring: &Placement, now: Duration) {
        let mut sources = match &mut self.state {
            State::Syncing(sources) => std::mem::take(sources),
            _ => Sources::default(),
        };
        (self.since, self.synced) = (now, BTreeSet::from([self.me.clone()]));
        sources.missing.extend(self.set.nodes.iter().cloned());
        if self.container.keeps(Rule::FormerHoldersCount) {
            sources.missing.extend(ring.members().iter().cloned());
            before.into_iter().for_each(|before| sources.add(before, &self.synced));
        }
        sources.missing.remove(&self.me);
        let report = Report { id: self.container.id(), is_behind: true, previous: self.previous.clone() };
        sources.reports = BTreeMap::from([(self.me.clone(), report)]);
        self.container.set_behind(!sources.missing.is_empty());
        self.enter(if sources.missing.is_empty() { State::Serving } else { State::Syncing(sources) });
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        assert_eq!(self.is_in_set(), self.set.includes(&self.me), "only a former replica hands off");
        assert!(self.is_in_set() || self.pulls.current.is_none(), "a former replica does not pull");
        assert!(
            !self.is_in_set() || self.container.is_behind() == matches!(self.state, State::Syncing(_)),
            "a replica is behind exactly while it syncs"
        );
    }

    /// Whether peers must pull it for its [`Report`], although it is behind.
    pub(super) fn has_report(&self) -> bool {
        self.container.is_behind() && !self.previous.nodes.is_empty()
    }

    /// The nodes that get its summary. Any member may know that it replaces no lost replica.
    pub(super) fn audience<'a>(&'a self, ring: &'a Placement) -> impl Iterator<Item = &'a NodeId> {
        let others = ring.members().iter().filter(|node| !self.set.includes(node));
        let is_suspect = match &self.state {
            State::Syncing(sources) => !self.is_intact && sources.lacks_a_replica(),
            _ => !self.is_intact && !self.is_in_set(),
        };
        self.set.nodes.iter().chain(is_suspect.then_some(others).into_iter().flatten())
    }

    /// Whether a peer has yet to report its view of this replica.
    pub(super) fn asks(&self, peer: &NodeId) -> bool {
        self.unconfirmed.contains(peer) || !self.is_intact
    }

    /// A peer has reported its view.
    pub(super) fn confirm(&mut self, from: &NodeId, known: &Known) {
        let is_ahead = known.latest.is_none_or(|latest| latest > self.container.latest());
        self.is_doubtful |= self.unconfirmed.remove(from) && is_ahead;
        self.is_intact |= known.is_first;
    }

    /// Stops waiting for silent peers. They may have later events with its id.
    pub(super) fn time_out_confirmation(&mut self, now: Duration) -> bool {
        let is_late = !self.is_confirmed() && self.since + RESTARTED_WITHIN <= now;
        if is_late {
            (self.unconfirmed, self.is_doubtful) = (BTreeSet::new(), true);
        }
        is_late
    }

    /// Whether it must take a new id now.
    pub(super) fn take_doubt(&mut self) -> bool {
        self.is_in_set() && self.is_confirmed() && std::mem::take(&mut self.is_doubtful)
    }

    /// Whether a node that has joined the replica set still has its first replica, and so has lost none.
    ///
    /// A delayed summary from before it joined is of a replica that it was handing off, and may have dropped since.
    pub(super) fn is_first(&mut self, node: &NodeId, id: CopyId, holding: Holding) -> bool {
        let is_delayed = holding == self.previous.holding && !self.previous.includes(node);
        !is_delayed && self.newcomers.get_mut(node).is_some_and(|first| *first.get_or_insert(id) == id)
    }

    /// A node has sent the summary of its replica. Returns whether it must be pulled even if it is equal, for its [`Report`].
    pub(super) fn note_summary(&mut self, from: &NodeId, summary: &Summary) -> bool {
        let State::Syncing(sources) = &mut self.state else { return false };
        // A replica asks for its peers' view for as long as it is not intact.
        sources.intact.extend(summary.starting.is_none().then(|| (from.clone(), summary.id)));
        if !self.synced.contains(from) && self.container.keeps(Rule::FormerHoldersCount) {
            // It may be handing off without being a member.
            sources.missing.insert(from.clone());
        }
        sources.missing.contains(from) && !summary.is_behind
    }

    /// The source of the current pull has sent a piece.
    pub(super) fn note_piece(&mut self, piece: &mut Piece) {
        let (State::Syncing(sources), Some(pull)) = (&mut self.state, &mut self.pulls.current) else {
            return;
        };
        let previous = ReplicaSet::new(std::mem::take(&mut piece.former));
        if self.container.keeps(Rule::FormerHoldersCount) {
            sources.add(&previous, &self.synced);
        }
        pull.report.get_or_insert(Report { id: piece.copy, is_behind: piece.is_behind, previous });
    }

    /// It has all records of a node with the same replica set.
    pub(super) fn mark_synced(&mut self, with: &NodeId, report: Option<Report>) {
        if let State::Syncing(sources) = &mut self.state
            && sources.missing.remove(with)
        {
            sources.reports.extend(report.map(|report| (with.clone(), report)));
        }
        self.synced.insert(with.clone());
        if self.set.nodes.iter().all(|node| self.synced.contains(node)) {
            self.replicas_max = self.set.nodes.len();
        }
    }

    /// Begins to serve if it may. Returns whether the stored head must record that.
    ///
    /// It waits for every node that answers, and gives silent members `patience`. Only [`Sources::suffice`] lets it go on without
    /// them, or their removal from the ring.
    pub(super) fn catch_up(
        &mut self,
        now: Duration,
        ring: &Placement,
        peers: &Peers,
        patience: Duration,
    ) -> bool {
        let waited = now.saturating_sub(self.since);
        if matches!(self.state, State::Verifying)
            && (waited >= RESTARTED_WITHIN || self.unsynced().next().is_none())
        {
            self.enter(State::Serving);
        }
        let (State::Syncing(sources), set) = (&mut self.state, &self.set) else { return false };
        sources.intact.extend(self.is_intact.then(|| (self.me.clone(), self.container.id())));
        let may_skip = self.container.keeps(Rule::SilentAreLeftOut);
        if !sources.missing.iter().all(|node| may_skip && peers.is_silent(node)) {
            return false;
        }
        let lacks_members = !sources.missing.is_disjoint(ring.members());
        if lacks_members && (waited < patience || !sources.suffice(set, &peers.absent, self.is_intact)) {
            return false;
        }
        if sources.are_new(set) {
            let behind = sources.reports.iter().filter(|(_, report)| report.is_behind);
            let new = behind.map(|(node, report)| (node.clone(), Some(report.id)));
            let new = sources.missing.iter().map(|node| (node.clone(), None)).chain(new);
            self.newcomers.extend(new.filter(|(node, id)| id.is_some() || set.includes(node)));
        }
        self.is_intact = true;
        self.container.set_behind(false);
        self.enter(State::Serving);
        true
    }

    /// A node has acknowledged the hand-off. Returns whether all have.
    pub(super) fn hand_off_to(&mut self, node: &NodeId) -> bool {
        let State::HandingOff { awaited } = &mut self.state else { return false };
        awaited.remove(node);
        awaited.is_empty()
    }

    /// Begins a pull if one is due, from each source in turn.
    pub(super) fn begin_pull(&mut self, now: Duration, is_reachable: impl Fn(&NodeId) -> bool) -> bool {
        if self.pulls.current.is_some() || now < self.pulls.paused_until || !self.is_in_set() {
            return false;
        }
        let unsynced = self.unsynced().filter(|_| !matches!(self.state, State::Serving));
        let sources = unsynced.chain(&self.pulls.differs).filter(|node| is_reachable(node));
        let next = sources.min_by_key(|node| (Some(*node) <= self.pulls.last_source.as_ref(), *node));
        let Some(from) = next.cloned() else { return false };
        self.pulls.last_source = Some(from.clone());
        self.pulls.current =
            Some(Pull { from, after: None, asked: None, is_agreed: true, piece: None, report: None });
        true
    }
}

/// How long a restarted replica waits for its peers. Those that are up answer at once.
pub(super) const RESTARTED_WITHIN: Duration = Duration::from_secs(2);
