//! The wire format of the gossip protocol.
//!
//! # Propagating a change
//!
//! ```text
//!   writer              three others, at random           anyone, later
//!     │ Rumor{record, fact}  │                                │
//!     ├─────────────────────▶│  merges, passes it on          │
//!     │◀─────────────────────┤  Known{learned: fact}          │
//!     │     …until three have answered Known{already: fact}   │
//!     │                      │                                │
//!     │                      │ SyncHash (one random member a second)
//!     │                      ├───────────────────────────────▶│ the hashes differ:
//!     │                      │◀───────────────────────────────┤ Digest{what I have seen}
//!     │                      │ Delta{base, records, upto}     │
//!     │                      ├───────────────────────────────▶│ merges; now it has seen `upto`
//! ```
//!
//! Rumours are fast, but may miss a node. Anti-entropy compares digests, and is slow but complete. Both carry whole records.
//! Merging records is idempotent and commutative, so any message may be lost, duplicated or reordered.
//!
//! A frame may reveal that its receiver lacks data, or does not know the sender. The receiver then sends a digest, at most once
//! per anti-entropy interval, so that two nodes that cannot merge do not loop. An answer that exceeds one frame starts with the
//! sender's own record, because nothing from an unknown sender is merged.
//!
//! # Joining
//!
//! ```text
//!   newcomer   Meet{all I have}        member        member    Invite{your record}   newcomer
//!      ├──────────────────────────────▶│                ├───────────────────────────────▶│ joins, writes
//!      │◀──────────────────────────────┤                │◀───────────────────────────────┤ its own record,
//!      │       MeetAck{all I have}     │                │       Digest (a pull)          │ or InviteRefused
//! ```
//!
//! # Failure detection
//!
//! Each node probes one member per second, in rotation. [`Liveness`](Message::Liveness) carries probes, their answers, and
//! reports about other nodes. See the diagram in [`liveness`](crate::liveness).
//!
//! A message that may give its receiver a first list of members is followed by a trailer, with the members that are down.
//!
//! # Leaving and removal
//!
//! A tombstone propagates like any other record. A node that missed its own removal finds out when it sends a frame, because
//! the header names the events of its own record. A receiver that has seen these events but has no such member merges nothing,
//! and answers [`YouAreRemoved`](Message::YouAreRemoved). A member that missed a leave gets [`Gone`](Message::Gone) from the
//! node that left. [`Goodbye`](Message::Goodbye) announces a graceful stop, and its sender stays a member.

use std::slice;

use bytes::Bytes;
use netcore::{Address, Incarnation, NodeId};
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::proto::liveness::{Report, Signal};
use crate::proto::{Context, Digest, Dot, Ended, Fact, Floor, Hash, Protocols, RECORD_BYTES_MAX, Record};
use crate::ring_name::RingName;

/// The protocol version this build writes.
pub const PROTOCOL: u8 = 1;

/// The sender's details in every frame. The session authenticates the sender.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// The sender's ring. If it is in none, the last it was in.
    pub ring: Option<RingName>,
    /// The fingerprint of the settings that place keys, which must match on all nodes.
    pub layout: u64,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The events that wrote the sender's roster record, as the sender has it.
    pub own: Vec<Dot>,
}

/// A message with its header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frame {
    /// The sender, and its ring.
    pub header: Header,
    /// The message.
    pub message: Message,
}

/// What follows a message, unless it is empty. Earlier releases ignore it.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Trailer {
    /// The members that are down, as the sender sees them.
    pub(crate) down: Vec<Report>,
}

/// The messages of the gossip protocol. The variants are in the order of their wire tags: append only.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// A hash of the sender's state. It is answered only if it differs.
    SyncHash(SyncHash),
    /// The events that the sender has seen. The receiver answers with the missing records, and with its own digest if it
    /// lacks something too.
    Digest(Digest),
    /// The records that were missing from a digest.
    Delta(Delta),
    /// The full state, for a node that has seen the same events and still differs.
    Snapshot(Snapshot),
    /// A rumour: changes that are forwarded immediately.
    Rumor {
        /// The records that changed, whole.
        records: Vec<Record>,
        /// The writes that changed them.
        facts: Vec<Fact>,
    },
    /// Acknowledges a rumour, and reports which of its facts were new.
    Known {
        /// Facts it did not have before.
        learned: Vec<Fact>,
        /// Facts it had.
        already: Vec<Fact>,
    },
    /// A request to merge rings. It is retried until it is answered with [`MeetAck`](Self::MeetAck).
    Meet(Snapshot),
    /// The answer to a meet, with the full merged state.
    MeetAck(Snapshot),
    /// Notifies an inserted node. It carries the receiver's record, and the receiver pulls the rest.
    Invite(Box<Record>),
    /// Declines an invitation. The receiver removes the sender. If it knows a later incarnation of the sender, it sends that
    /// record instead, in a rumour without facts.
    InviteRefused(InviteRefusal),
    /// Notifies the receiver that it was removed. Nothing of its frame was merged.
    YouAreRemoved {
        /// The receiver's record with its tombstone, while there is one.
        record: Option<Box<Record>>,
        /// The events of the receiver's record that the sender has seen replaced.
        covered: Vec<Dot>,
        /// The receiver's floor, once its tombstone was collected.
        floor: Option<Box<Floor>>,
    },
    /// Reports that the sender is no longer in this ring.
    Gone {
        /// The sender's own record, with its tombstone, unless that was collected.
        record: Option<Box<Record>>,
        /// The sender's floor, once its tombstone was collected.
        floor: Option<Box<Floor>>,
        /// Some known members, for a receiver that knows no others.
        members: Vec<(NodeId, Address)>,
    },
    /// Announces a graceful stop. The sender stays a member, and answers nothing until it restarts.
    Goodbye,
    /// Rejects a frame because the ring or layout differs, or the sender of this message is in no ring. The header shows which.
    /// It is never answered.
    Stranger,
    /// A probe of the failure detector, its answer, or its reports.
    Liveness(Signal),
    /// Lists the members that have a state on disk. It is sent while garbage awaits collection, and answered if the receiver
    /// knows of more members.
    Stored {
        /// The hash of the events seen in that state.
        state: Hash,
        /// A bit for each member of that state that has been heard from, by id, the lowest bit of the first byte first.
        members: Bytes,
    },
}

/// A 48-byte summary of a node's state, for anti-entropy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncHash {
    /// The hash of the events seen.
    pub seen: Hash,
    /// The hash of the live records. It must be equal on nodes that have seen the same events.
    pub live: Hash,
    /// The hash of the events on the sender's disk.
    pub durable: Hash,
}

/// The records that were missing from a digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    /// The context of the digest that was answered. A receiver that has restarted from an older state does not cover it any
    /// more, and must not join `upto`.
    pub base: Context,
    /// Every record with an event that `base` has not seen.
    pub records: Vec<Record>,
    /// The floors of which `base` has not seen every event.
    pub floors: Vec<Floor>,
    /// The retired actors that `base` still counts.
    pub retired: Vec<Ended>,
    /// The receiver's context after merging, if it covers `base`. It is `None` if the records did not all fit, and the receiver
    /// then asks again.
    pub upto: Option<Context>,
}

/// A node's full state. A version whose event the sender has seen, but which is absent here, was replaced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// All records.
    pub records: Vec<Record>,
    /// The floors of removed nodes.
    pub floors: Vec<Floor>,
    /// The events that the sender has seen. `None` if the records did not all fit.
    pub context: Option<Context>,
}

/// Why a node does not accept an invitation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[non_exhaustive]
pub enum InviteRefusal {
    /// It is in another ring.
    #[error("it is in ring `{ring}`")]
    OtherRing {
        /// That ring.
        ring: RingName,
    },
    /// It left, or never was in a ring: it must join first.
    #[error("it is in no ring, and is not trying to join one")]
    NotInRing,
    /// It has a different layout seed.
    #[error("its ring layout is configured differently")]
    Layout,
}

impl Frame {
    /// The bytes of the frame, in this build's version.
    #[must_use]
    pub fn encode(header: &Header, message: &Message) -> Bytes {
        Self::encode_as(PROTOCOL, header, message, &Trailer::default())
    }

    /// Encodes the frame in a version that the receiver supports. All current versions have the same encoding.
    pub(crate) fn encode_as(version: u8, header: &Header, message: &Message, trailer: &Trailer) -> Bytes {
        let start = [MAGIC[0], MAGIC[1], MAGIC[2], MAGIC[3], version].to_vec();
        let mut bytes = postcard::serialize_with_flavor(&(header, message), start);
        if !trailer.down.is_empty() {
            bytes = bytes.and_then(|bytes| postcard::serialize_with_flavor(trailer, bytes));
        }
        bytes.expect("the types of a frame always serialise, and a vector takes every byte").into()
    }

    /// Reads a frame.
    ///
    /// # Errors
    ///
    /// Returns [`FrameError`] if the frame is invalid.
    pub fn decode(bytes: &[u8]) -> Result<Self, FrameError> {
        Self::decode_within(Protocols { oldest: PROTOCOL, newest: PROTOCOL }, bytes).map(|(frame, _)| frame)
    }

    /// Reads a frame of one of these versions. A trailer that cannot be read counts as empty.
    pub(crate) fn decode_within(spoken: Protocols, bytes: &[u8]) -> Result<(Self, Trailer), FrameError> {
        let (magic, rest) = bytes.split_first_chunk().ok_or(FrameError::NotGossip)?;
        if *magic != MAGIC {
            return Err(FrameError::NotGossip);
        }
        let (version, rest) = rest.split_first().ok_or(FrameError::NotGossip)?;
        if !(spoken.oldest..=spoken.newest).contains(version) {
            return Err(FrameError::Version { version: *version });
        }
        let ((header, message), rest) = postcard::take_from_bytes(rest).map_err(|_| FrameError::Malformed)?;
        let frame = Self { header, message };
        let (records, floors) = (frame.message.records(), frame.message.floors());
        // A frame no longer than the longest record has none that is longer.
        let is_within_limits = match bytes.len() > RECORD_BYTES_MAX {
            true => records.iter().all(Record::is_bearable) && floors.iter().all(Floor::is_bearable),
            false => {
                records.iter().all(Record::is_within_limits) && floors.iter().all(Floor::is_within_limits)
            }
        };
        if is_within_limits {
            Ok((frame, postcard::from_bytes(rest).unwrap_or_default()))
        } else {
            Err(FrameError::OverLimit)
        }
    }
}

/// The place of a frame's message among the variants of [`Message`], without reading the message.
#[cfg(feature = "sim")]
pub(crate) fn kind_of(frame: &[u8]) -> Option<usize> {
    let rest = frame.get(MAGIC.len() + 1..)?;
    let (_, rest) = postcard::take_from_bytes::<Header>(rest).ok()?;
    Some(usize::from(*rest.first()?))
}

impl Message {
    /// The records the message carries.
    pub(crate) fn records(&self) -> &[Record] {
        match self {
            Self::Delta(Delta { records, .. })
            | Self::Snapshot(Snapshot { records, .. })
            | Self::Meet(Snapshot { records, .. })
            | Self::MeetAck(Snapshot { records, .. })
            | Self::Rumor { records, .. } => records,
            Self::Invite(record) => slice::from_ref(&**record),
            Self::YouAreRemoved { record, .. } | Self::Gone { record, .. } => {
                record.as_deref().map_or(&[], slice::from_ref)
            }
            _ => &[],
        }
    }

    /// Whether the message may add to the receiver's roster.
    pub(crate) fn brings_something(&self) -> bool {
        let is_context =
            matches!(self, Self::Delta(_) | Self::Snapshot(_) | Self::Meet(_) | Self::MeetAck(_));
        is_context || !self.records().is_empty() || !self.floors().is_empty()
    }

    /// The floors the message carries.
    pub(crate) fn floors(&self) -> &[Floor] {
        match self {
            Self::Delta(Delta { floors, .. })
            | Self::Snapshot(Snapshot { floors, .. })
            | Self::Meet(Snapshot { floors, .. })
            | Self::MeetAck(Snapshot { floors, .. }) => floors,
            Self::YouAreRemoved { floor, .. } | Self::Gone { floor, .. } => {
                floor.as_deref().map_or(&[], slice::from_ref)
            }
            _ => &[],
        }
    }
}

/// Why a frame was dropped. The state is unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum FrameError {
    /// The bytes do not start with a gossip header.
    #[error("not a gossip frame")]
    NotGossip,
    /// This build does not support the frame's protocol version.
    #[error("gossip protocol version {version} is not supported (this node speaks {PROTOCOL})")]
    Version {
        /// The version found.
        version: u8,
    },
    /// The frame cannot be decoded.
    #[error("malformed gossip frame")]
    Malformed,
    /// A field is over its limit.
    #[error("a record in the gossip frame is over a limit")]
    OverLimit,
    /// The roster would become larger than its limit.
    #[error("this node's roster is at its size limit")]
    NoRoom,
}

const MAGIC: [u8; 4] = *b"CLKG";
