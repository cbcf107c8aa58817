//! The machine's inputs and outputs.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use netcore::{Address, Incarnation, NodeId};

use crate::error::{
    AnnounceError, InsertError, JoinError, LeaveError, MeetError, PropagationError, RemoveError, Unavailable,
    UpdateError,
};
use crate::event::{Cause, Event};
use crate::proto::roster::ZONE_BYTES_MAX;
use crate::proto::writing::Image;
use crate::ring_name::RingName;

/// An external event.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Input {
    /// A node sent this over its session.
    Frame {
        /// The sender, as authenticated by the session.
        from: NodeId,
        /// The frame.
        bytes: Bytes,
    },
    /// A session to the node is up.
    Up {
        /// The node.
        id: NodeId,
    },
    /// The node has no session any more.
    Down {
        /// The node.
        id: NodeId,
    },
    /// The node's address refused a connection.
    Refused {
        /// The node.
        id: NodeId,
    },
    /// A peer refused a session because a live node has this node's id.
    RefusedAsDuplicate {
        /// The incarnation of that node.
        incumbent: Incarnation,
    },
    /// A dial ended.
    Dialed {
        /// The dial's id.
        dial: DialId,
        /// The node that answered.
        result: Result<NodeId, DialError>,
    },
    /// The write of an image has ended. A failed write may have reached the disk, so store
    /// [`Machine::image`](super::Machine::image) over it before you report the failure.
    Stored {
        /// The image's id.
        image: ImageId,
        /// The result of the write.
        result: Result<(), String>,
    },
    /// A command of the application or an operator.
    Command {
        /// Returned with the outcome.
        token: Token,
        /// The command.
        command: Command,
    },
}

/// Why a dial did not establish a session.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum DialError {
    /// The address is this node's own.
    Myself,
    /// A live node of this node's id answers there.
    Duplicate,
    /// A different node answered. A retry would not help.
    OtherNode {
        /// The node that answered.
        found: NodeId,
    },
    /// No node answered, or none that this one may talk to.
    Failed {
        /// The error message.
        reason: String,
    },
}

/// Identifies a dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DialId(pub(crate) u64);

/// Identifies a write of an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImageId(pub(crate) u64);

/// An action for the driver. Actions must be executed in order.
#[derive(Debug)]
#[non_exhaustive]
pub enum Action {
    /// Send a frame. Drop it if it cannot be sent at once: the protocol repairs that.
    Send {
        /// The destination.
        to: NodeId,
        /// The frame.
        bytes: Bytes,
        /// Whether the frame has priority over queued messages, because a delay would look like a failure.
        ahead: bool,
    },
    /// Keep a session to the node from now on.
    Connect {
        /// The node.
        id: NodeId,
        /// Its address.
        address: Address,
    },
    /// End the session.
    Disconnect {
        /// The node.
        id: NodeId,
        /// Whether to flush queued messages first.
        drain: bool,
    },
    /// Probe the session with the node, and end it if it is dead, so that a new one can take its place.
    Doubt {
        /// The node.
        id: NodeId,
    },
    /// Make sure that every wanted session is being kept, and report sessions that came or went unnoticed.
    Reconcile,
    /// Dial an address to identify its node. Completes with [`Input::Dialed`].
    Dial {
        /// The dial's id.
        dial: DialId,
        /// The address to dial.
        address: Address,
        /// The expected node, if any.
        expected: Option<NodeId>,
        /// The timeout, in milliseconds.
        within_ms: u64,
    },
    /// Write the image. Ends with [`Input::Stored`]. There is one write at a time.
    Store {
        /// The write's id.
        image: ImageId,
        /// The state to write.
        state: Image,
    },
    /// Announce this node's new incarnation.
    SetIncarnation(Incarnation),
    /// Emit an event to the application.
    Emit(Event),
    /// The members or this node's affiliation changed.
    Publish(Cause),
    /// A command has completed.
    Complete {
        /// The command's token.
        token: Token,
        /// Its outcome.
        outcome: Outcome,
    },
    /// The machine has stopped, and returns no further actions.
    Stopped,
}

/// A request from the application or an operator.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Command {
    /// Merge this ring with that of the node at the address.
    Meet {
        /// The peer's address.
        address: Address,
        /// The expected node, if known.
        expected: Option<NodeId>,
    },
    /// Make these nodes members.
    Insert {
        /// The nodes.
        nodes: Vec<Insertion>,
        /// Whether to overwrite the records of existing members.
        force: bool,
    },
    /// Change a member's weight.
    Update {
        /// The member.
        id: NodeId,
        /// Its new weight.
        weight: u32,
    },
    /// Remove these members.
    Remove {
        /// The nodes.
        ids: Vec<NodeId>,
        /// Whether to close their links without flushing queued messages.
        force: bool,
    },
    /// Leave the ring.
    Leave {
        /// Whether to go without waiting for acknowledgement.
        force: bool,
    },
    /// Join this ring, as its only member until another is met.
    Join {
        /// The ring.
        ring: RingName,
    },
    /// Update this node's own record. Fields that are `None` are unchanged.
    Announce {
        /// Whether other nodes should skip this one, because it is about to stop.
        draining: Option<bool>,
        /// The application's tags.
        tags: Option<BTreeMap<String, String>>,
    },
    /// Wait until an operation has propagated.
    Propagated {
        /// The operation.
        operation: Operation,
        /// The members to wait for.
        reach: Reach,
        /// The timeout, in milliseconds.
        within_ms: u64,
    },
    /// Notify the members and stop, staying a member.
    Stop,
    /// Set or remove one of this node's tags. The outcome is [`Outcome::Announce`].
    Tag {
        /// The tag's key.
        key: String,
        /// Its value, or `None` to remove it.
        value: Option<String>,
    },
}

impl Command {
    /// The outcome of a command that was rejected before it started.
    #[must_use]
    pub fn unavailable(&self, why: Unavailable) -> Outcome {
        match self {
            Self::Meet { .. } => Outcome::Meet(Err(why.into())),
            Self::Insert { .. } => Outcome::Insert(Err(why.into())),
            Self::Update { .. } => Outcome::Update(Err(why.into())),
            Self::Remove { .. } => Outcome::Remove(Err(why.into())),
            Self::Leave { .. } => Outcome::Leave(Err(why.into())),
            Self::Join { .. } => Outcome::Join(Err(why.into())),
            Self::Announce { .. } | Self::Tag { .. } => Outcome::Announce(Err(why.into())),
            Self::Propagated { .. } => Outcome::Propagated(Err(why.into())),
            Self::Stop => Outcome::Stop,
        }
    }
}

/// A node to insert.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use = "an insertion does nothing until it is passed to insert_many"]
pub struct Insertion {
    pub(crate) id: NodeId,
    pub(crate) address: Address,
    pub(crate) weight: Option<u32>,
    pub(crate) zone: Option<Box<str>>,
}

impl Insertion {
    /// A node of the ring's default weight.
    pub fn new(id: NodeId, address: Address) -> Self {
        Self { id, address, weight: None, zone: None }
    }

    /// Sets the node's number of points on the ring. A member of weight 0 owns no keys.
    pub fn weight(mut self, weight: u32) -> Self {
        self.weight = Some(weight);
        self
    }

    /// Sets the node's failure domain. It is truncated to 255 bytes.
    pub fn zone(mut self, zone: &str) -> Self {
        let mut end = zone.len().min(ZONE_BYTES_MAX);
        while !zone.is_char_boundary(end) {
            end -= 1;
        }
        self.zone = Some(zone[..end].into());
        self
    }
}

/// Identifies a change that this node made. [`Gossip::propagated`](crate::Gossip::propagated) waits until it has propagated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Operation(pub(crate) u64);

/// How far a change must propagate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    /// To this number of other members, or to all if they are fewer.
    Members(usize),
    /// To every other member that is in the ring at the time.
    All,
    /// To every other member that is in the ring and not [down](crate::liveness::Liveness::Down) at the time. Members
    /// that are down learn of it when they are back. Without a failure detector this is [`All`](Self::All).
    Reachable,
}

/// The result of a command.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// Of [`Command::Meet`].
    Meet(Result<Operation, MeetError>),
    /// Of [`Command::Insert`].
    Insert(Result<Operation, InsertError>),
    /// Of [`Command::Update`].
    Update(Result<Operation, UpdateError>),
    /// Of [`Command::Remove`].
    Remove(Result<Operation, RemoveError>),
    /// Of [`Command::Leave`].
    Leave(Result<Operation, LeaveError>),
    /// Of [`Command::Join`].
    Join(Result<Operation, JoinError>),
    /// Of [`Command::Announce`].
    Announce(Result<Operation, AnnounceError>),
    /// Of [`Command::Propagated`].
    Propagated(Result<(), PropagationError>),
    /// Of [`Command::Stop`].
    Stop,
}

/// Ties an outcome to its command. The caller chooses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

impl Token {
    /// For commands without a caller.
    pub(crate) const NOBODY: Self = Self(u64::MAX);
}

/// The machine's pending actions, and its statistics.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    actions: VecDeque<Action>,
    /// What changed the members, until that is published.
    pub(crate) changed: Option<Cause>,
    pub(crate) stats: Stats,
}

impl Outbox {
    pub(crate) fn act(&mut self, action: Action) {
        self.actions.push_back(action);
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.act(Action::Emit(event));
    }

    pub(crate) fn complete(&mut self, token: Token, outcome: Outcome) {
        if token == Token::NOBODY {
            return tracing::info!(?outcome, "what the removal policy wanted");
        }
        self.act(Action::Complete { token, outcome });
    }

    /// Has the members published, if they changed.
    pub(crate) fn publish(&mut self) {
        if let Some(cause) = self.changed.take() {
            self.act(Action::Publish(cause));
        }
    }

    pub(crate) fn next(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }
}

/// Counters of rare events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Frames that could not be read.
    pub bad_frames: u64,
    /// Frames dropped because the roster would have become larger than its limit.
    pub crowded_frames: u64,
    /// Frames of another ring or layout.
    pub foreign_frames: u64,
    /// Frames of nodes that were removed, of which nothing was merged.
    pub refused_frames: u64,
    /// Snapshots sent because two nodes had seen the same events but had different records. Expected to stay 0.
    pub divergences: u64,
    /// Records dropped because one event wrote two different versions. Expected to stay 0.
    pub reused_dots: u64,
    /// Records not merged because they would have become larger than a record may be. Expected to stay 0.
    pub large_records: u64,
    /// Writes of the state that failed.
    pub failed_stores: u64,
    /// Tombstones collected.
    pub collected: u64,
    /// Actors of earlier boots retired.
    pub retired: u64,
    /// Floors sent to members that lost the tombstone in a disk rollback. Expected to stay 0.
    pub below_floor: u64,
}

/// The present time, as the driver reads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Now {
    /// Milliseconds since an arbitrary start, never going back. Every timeout counts in these.
    pub mono_ms: u64,
    /// Milliseconds since 1970 by the wall clock, which may jump. New incarnations and the stamps of writes are drawn from it.
    /// It never decides which of two causally related writes is newer.
    pub wall_ms: u64,
}
