//! This node's replica of one partition, and the peers that it has yet to sync with.
//!
//! ```text
//!                 in the replica set            synced, or the rest timed out
//!  Loaded, or new ──────────────────▶ Syncing ───────────────────────────────▶ Serving
//!     │                                │   ▲ ◀─── a quorum may have more ──────── │
//!     │                                ▼   │ in the set again                     │
//!     └─────────────────────────────▶ HandingOff ◀────── not in the set ──────────┘
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use netkernel::NodeId;

use super::container::Container;
use super::messages::{Known, Life, Piece};
use super::placement::{Placement, ReplicaSet};
use super::ports::Copies;
use super::rules::{Limits, Rule};
use super::siblings::CopyId;
use crate::key::Key;

/// A container, and the state of its synchronisation with other nodes.
#[derive(Debug)]
pub(super) struct Replica {
    pub(super) container: Container,
    pub(super) life: Life,
    /// Whether it is on disk. The first batch of a new replica drops what is left of an earlier one.
    pub(super) is_stored: bool,
    /// When it last began to sync.
    pub(super) since: Duration,
    pub(super) pulls: Pulls,
    me: NodeId,
    set: ReplicaSet,
    state: State,
    /// Nodes that it has synced with under the current replica set.
    synced: BTreeSet<NodeId>,
    /// The largest size of the replica set since it last synced with all of it. It may lack what a quorum of that size has.
    replicas_max: usize,
    /// Nodes that are syncing too, with the ids of their replicas.
    also_behind: BTreeMap<NodeId, CopyId>,
    /// Whether it has every write that this node has acknowledged. That is unknown if it may replace a lost replica.
    is_intact: bool,
    /// Nodes that have joined the replica set since this replica was created, each with the first id that it reported.
    newcomers: BTreeMap<NodeId, Option<CopyId>>,
    /// Nodes that have recently left the replica set, and until when a new replica must ask them.
    former: BTreeMap<NodeId, Duration>,
    /// After a restart: the peers that have yet to report its latest event. It coordinates and reads nothing until then.
    unconfirmed: BTreeSet<NodeId>,
    /// Peers may have events with its id that it never stored. It takes a new id before it writes.
    is_doubtful: bool,
}

#[derive(Debug)]
enum State {
    /// The ring is not known yet. It takes part in nothing.
    Loaded,
    /// It may lack acknowledged writes. It stores writes, and serves no reads.
    Syncing {
        /// Nodes that it must sync with.
        missing: BTreeSet<NodeId>,
        /// Members that have yet to report whether they have the partition. The whole replica set may be as new as this node.
        unheard: BTreeSet<NodeId>,
    },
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
    /// The last key of the piece before.
    pub(super) after: Option<Key>,
    /// When it was requested, unless its answer is being stored.
    pub(super) asked: Option<Duration>,
    /// Whether the source has had the same replica set throughout.
    pub(super) is_agreed: bool,
    /// The number of its last piece, among all that this node has received.
    pub(super) piece: Option<u64>,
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
            state: State::Loaded,
            synced: BTreeSet::new(),
            replicas_max: 0,
            also_behind: BTreeMap::new(),
            newcomers: BTreeMap::new(),
            former: BTreeMap::new(),
            unconfirmed: BTreeSet::new(),
            is_doubtful: is_stored,
        }
    }

    pub(super) fn set(&self) -> &ReplicaSet {
        &self.set
    }

    pub(super) fn is_in_set(&self) -> bool {
        matches!(self.state, State::Syncing { .. } | State::Serving)
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.unconfirmed.is_empty()
    }

    pub(super) fn answers_reads(&self) -> bool {
        matches!(self.state, State::Serving) && self.is_confirmed()
    }

    /// The nodes that it waits for: to sync with them, or to hand off to them.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &NodeId> {
        let sets = match &self.state {
            State::Syncing { missing, unheard } => [Some(missing), Some(unheard)],
            State::HandingOff { awaited } => [Some(awaited), None],
            State::Loaded | State::Serving => [None, None],
        };
        sets.into_iter().flatten().flatten()
    }

    /// Those, and the peers that it has not synced with under the current replica set.
    pub(super) fn unsynced(&self) -> impl Iterator<Item = &NodeId> {
        self.set.nodes.iter().filter(|node| !self.synced.contains(*node)).chain(self.awaited())
    }

    /// Whether it has nothing to pull or to confirm.
    pub(super) fn is_settled(&self) -> bool {
        !matches!(self.state, State::Syncing { .. }) && self.pulls.differs.is_empty() && self.is_confirmed()
    }

    /// Applies a partition's new replica set. `before` is `None` if this run has known no other.
    pub(super) fn place(
        &mut self,
        partition: u16,
        before: Option<&ReplicaSet>,
        ring: &Placement,
        now: Duration,
    ) {
        let (set, is_first) = (ring.of(partition), matches!(self.state, State::Loaded));
        let was_alone = match before {
            Some(before) => *before.nodes == [self.me.clone()],
            None => {
                self.container.holding() == ReplicaSet::new(vec![self.me.clone()]).holding
                    && set.nodes.len() > 1
            }
        };
        self.set = set.clone();
        let stays_complete = before.is_some_and(|before| self.leave(before, now));
        let is_lost = was_alone && self.container.keeps(Rule::LoneCopiesCatchUp);
        let members =
            self.container.keeps(Rule::FormerHoldersCount) && self.container.keeps(Rule::NewCopiesCatchUp);
        let members = ring.others(partition).filter(|_| members).cloned();
        if !set.includes(&self.me) {
            (self.pulls.current, self.pulls.differs) = Default::default();
            return self.enter(State::HandingOff { awaited: set.nodes.iter().cloned().collect() });
        }
        // A node that believed itself the only replica may have lost its disk, and reached nobody.
        self.is_intact &= !is_lost;
        if is_first && self.is_stored {
            self.restart(members, is_lost || self.container.is_behind(), now);
        } else if is_first && !self.container.keeps(Rule::NewCopiesCatchUp) {
            self.enter(State::Serving);
        } else if is_first || is_lost {
            self.sync(Some(members.collect()), now);
        } else if !stays_complete {
            self.sync(None, now);
        }
    }

    /// Records who has joined and left the replica set. Returns whether every new quorum intersects every earlier one.
    fn leave(&mut self, before: &ReplicaSet, now: Duration) -> bool {
        let set = &self.set;
        self.newcomers.retain(|node, _| set.includes(node));
        self.newcomers
            .extend(set.nodes.iter().filter(|node| !before.includes(node)).map(|node| (node.clone(), None)));
        let gone = before
            .nodes
            .iter()
            .filter(|node| !set.includes(node) && self.container.keeps(Rule::FormerHoldersCount));
        self.former.extend(gone.map(|node| (node.clone(), now + FORMER_KEPT)));
        self.is_doubtful |= self.unconfirmed.iter().any(|node| !set.includes(node));
        self.unconfirmed.retain(|node| set.includes(node));
        self.synced = BTreeSet::from([self.me.clone()]);
        if !matches!(self.state, State::Loaded) {
            self.replicas_max = self.replicas_max.max(before.nodes.len());
        }
        before.includes(&self.me) && quorum(self.replicas_max) + quorum(set.nodes.len()) > self.replicas_max
    }

    /// It was loaded from disk. After a crash or a restored disk, peers may have later events of it, so they are asked.
    fn restart(&mut self, members: impl Iterator<Item = NodeId>, is_behind: bool, now: Duration) {
        if !is_behind && !self.container.keeps(Rule::StartsAreConfirmed) {
            return self.enter(State::Serving);
        }
        self.sync(is_behind.then(|| members.collect()), now);
        self.container.set_behind(is_behind && self.container.is_behind());
        self.unconfirmed = self.set.nodes.iter().filter(|node| **node != self.me).cloned().collect();
        self.is_doubtful = self.container.holding() != self.set.holding;
    }

    /// Peers have later writes of it than it has itself, so its disk was restored to an older state.
    pub(super) fn recover(&mut self, id: CopyId, now: Duration) {
        self.container.rename(id);
        (self.is_intact, self.is_doubtful, self.unconfirmed, self.pulls.current) = Default::default();
        if self.is_in_set() {
            self.sync(None, now);
        }
    }

    /// Begins to sync with the current and the former replicas, and to ask `members` in place of those that it was asking.
    fn sync(&mut self, members: Option<BTreeSet<NodeId>>, now: Duration) {
        let unheard = match (members, &mut self.state) {
            (None, State::Syncing { unheard, .. }) => std::mem::take(unheard),
            (members, _) => members.unwrap_or_default(),
        };
        let sources = self.set.nodes.iter().cloned().chain(self.former(now));
        let missing: BTreeSet<NodeId> = sources.filter(|node| *node != self.me).collect();
        let is_behind = !missing.is_empty() || !unheard.is_empty();
        (self.since, self.synced, self.also_behind) =
            (now, BTreeSet::from([self.me.clone()]), BTreeMap::new());
        self.container.set_behind(is_behind);
        self.enter(if is_behind { State::Syncing { missing, unheard } } else { State::Serving });
    }

    fn enter(&mut self, state: State) {
        self.state = state;
        assert_eq!(self.is_in_set(), self.set.includes(&self.me), "only a former replica hands off");
        assert!(self.is_in_set() || self.pulls.current.is_none(), "a former replica does not pull");
        assert!(
            !matches!(self.state, State::Serving) || !self.container.is_behind(),
            "a replica that is behind serves no reads"
        );
    }

    /// The nodes that have recently left the replica set, and may have writes that no current replica has.
    pub(super) fn former(&self, now: Duration) -> impl Iterator<Item = NodeId> {
        self.former.iter().filter(move |(_, until)| now < **until).map(|(node, _)| node.clone())
    }

    /// Whether a peer is to report what it knows of this replica.
    pub(super) fn asks(&self, peer: &NodeId) -> bool {
        self.unconfirmed.contains(peer) || !self.is_intact
    }

    /// A peer has reported that.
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
    pub(super) fn is_first(&mut self, node: &NodeId, id: CopyId) -> bool {
        self.newcomers.get_mut(node).is_some_and(|first| *first.get_or_insert(id) == id)
    }

    /// A node has sent the summary of its replica.
    pub(super) fn note_summary(&mut self, from: &NodeId, id: CopyId, is_behind: bool) {
        self.also_behind.remove(from);
        self.also_behind.extend(is_behind.then(|| (from.clone(), id)));
        if !self.set.includes(from) {
            // It is handing off, and may have writes that the new replica set lacks.
            self.miss([from.clone()]);
        }
    }

    /// A node has sent a piece of its replica.
    pub(super) fn note_piece(&mut self, from: &NodeId, piece: &mut Piece) {
        let is_unheard = matches!(&self.state, State::Syncing { unheard, .. } if unheard.contains(from));
        self.miss(piece.former.drain(..).chain(is_unheard.then(|| from.clone())));
        self.also_behind.extend(piece.is_behind.then(|| (from.clone(), piece.copy)));
    }

    /// These nodes may have writes that a replica which is behind lacks, unless it has synced with them.
    fn miss(&mut self, nodes: impl IntoIterator<Item = NodeId>) {
        if let State::Syncing { missing, .. } = &mut self.state
            && self.container.is_behind()
            && self.container.keeps(Rule::FormerHoldersCount)
        {
            missing.extend(nodes.into_iter().filter(|node| !self.synced.contains(node)));
        }
    }

    /// It has all records of a node with the same replica set.
    pub(super) fn mark_synced(&mut self, with: &NodeId) {
        if let State::Syncing { missing, unheard } = &mut self.state {
            missing.remove(with);
            unheard.remove(with);
        }
        if !self.set.includes(with) {
            // A former replica takes no more writes, so this one has all of its data. New replicas need not wait for it.
            self.former.remove(with);
        }
        self.synced.insert(with.clone());
        if self.set.nodes.iter().all(|node| self.synced.contains(node)) {
            self.replicas_max = self.set.nodes.len();
        }
    }

    /// Ends the sync if it is complete, or if the rest has timed out. Returns whether the stored head must record that.
    ///
    /// An acknowledged write is at a quorum. So silent nodes that are fewer than that have nothing alone, unless this node has
    /// lost a replica that was in the quorum with them. Where most replicas are new, nothing was acknowledged before them.
    pub(super) fn catch_up(
        &mut self,
        now: Duration,
        limits: Limits,
        is_silent: impl Fn(&NodeId) -> bool,
    ) -> bool {
        let State::Syncing { missing, unheard } = &mut self.state else { return false };
        let (waited, is_behind, set) =
            (now.saturating_sub(self.since), self.container.is_behind(), &self.set);
        // A replica that has only restarted is not behind, and syncs just to detect a restored disk.
        missing.retain(|node| {
            (is_behind || waited < RESTARTED_WITHIN) && (waited < FORMER_KEPT || set.includes(node))
        });
        // A running member with the partition has offered it by then, and is in `missing`.
        unheard.retain(|_| waited < limits.silent_after);
        let new = self.also_behind.iter().filter(|(node, _)| set.includes(node));
        let new: Vec<_> = new.map(|(node, id)| (node.clone(), Some(*id))).collect();
        let are_new = is_behind && new.len() + 1 >= quorum(set.nodes.len());
        let are_late =
            waited >= FORMER_KEPT || (waited >= limits.silent_after && missing.iter().all(is_silent));
        let may_skip = are_late && missing.len() < quorum(set.nodes.len()) && (self.is_intact || are_new);
        if !unheard.is_empty() || !(missing.is_empty() || may_skip) {
            return false;
        }
        if are_new {
            self.newcomers.extend(missing.iter().map(|node| (node.clone(), None)).chain(new));
        }
        self.is_intact |= is_behind;
        self.container.set_behind(false);
        self.enter(State::Serving);
        is_behind
    }

    /// A node has acknowledged the hand-off. Returns whether all have.
    pub(super) fn hand_off_to(&mut self, node: &NodeId) -> bool {
        let State::HandingOff { awaited } = &mut self.state else { return false };
        awaited.remove(node);
        awaited.is_empty()
    }

    /// Begins a pull if one is due, from each source in turn. Members that most likely have nothing come last.
    pub(super) fn begin_pull(&mut self, now: Duration, is_reachable: impl Fn(&NodeId) -> bool) -> bool {
        let (Pulls { differs, current, last_source, paused_until }, none) =
            (&mut self.pulls, BTreeSet::new());
        let (missing, unheard) = match &self.state {
            _ if current.is_some() || now < *paused_until => return false,
            State::Syncing { missing, unheard } => (missing, unheard),
            _ => (&none, &none),
        };
        let next = missing.union(differs).filter(|node| Some(*node) > last_source.as_ref());
        let Some(from) = next.chain(missing.union(differs)).chain(unheard).find(|node| is_reachable(node))
        else {
            return false;
        };
        *current = Some(Pull { from: from.clone(), after: None, asked: None, is_agreed: true, piece: None });
        *last_source = Some(from.clone());
        true
    }
}

fn quorum(replicas: usize) -> usize {
    Copies::Majority.of(replicas)
}

/// How long a restarted replica waits for its peers. Those that are up answer at once.
pub(super) const RESTARTED_WITHIN: Duration = Duration::from_secs(2);
/// By then a node that has left a replica set has handed off, or is down.
const FORMER_KEPT: Duration = Duration::from_secs(60);
