//! Errors of ring changes and queries.

use core::fmt;

use crate::{ID_BYTES_MAX, NODES_MAX, POINTS_MAX, TABLE_BITS_MAX, WEIGHT_MAX, ZONE_BYTES_MAX};

/// The reason why a ring change or query was rejected. The ring is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RingError {
    /// The node is not in the ring: insert it first.
    UnknownNode,
    /// The node's weight exceeds [`WEIGHT_MAX`].
    WeightTooLarge {
        /// The requested weight.
        weight: u32,
    },
    /// The ring would have more than [`NODES_MAX`] nodes.
    TooManyNodes,
    /// The ring would have more than [`POINTS_MAX`] points: lower the weights.
    TooManyPoints {
        /// The points it would have.
        points: u64,
    },
    /// The placement requires more zones than have points, or more zones than replicas.
    NotEnoughZones {
        /// The required number of zones.
        asked: usize,
        /// The number of zones that the replicas could span.
        present: usize,
    },
    /// No node has points, so nothing can be placed.
    NoPoints,
    /// A table of more than 2^[`TABLE_BITS_MAX`] slots.
    TableTooLarge {
        /// The requested number of bits.
        bits: u32,
    },
    /// The rings have different seeds, layouts or numbers of slots.
    LayoutMismatch,
    /// The node's id is longer than [`ID_BYTES_MAX`].
    IdTooLong {
        /// The length of the id, in bytes.
        bytes: usize,
    },
    /// The name of the zone is longer than [`ZONE_BYTES_MAX`].
    ZoneTooLong {
        /// The length of the name, in bytes.
        bytes: usize,
    },
    /// Every node would have weight 0. Only a ring whose weights are numbers of points allows that. To replace all nodes, insert
    /// the new ones before you drain the old ones.
    NoWeight,
    /// A ketama server is listed with weight 0, which libmemcached reads as 1 and this crate as draining.
    AmbiguousWeight {
        /// Its index in the list.
        index: usize,
    },
    /// A node has too few points for its share to follow its weight. Raise the weight, or use
    /// [relative weights](crate::Builder::relative_weights).
    TooFewPoints {
        /// The fewest points of a node.
        points: u32,
    },
    /// A server is listed a second time.
    DuplicateNode {
        /// Its index in the list.
        index: usize,
    },
    /// Two given points have the same position.
    DuplicatePoint {
        /// The position.
        position: u64,
    },
    /// A given point lies beyond the values of a 32-bit hash.
    PointOutOfRange {
        /// The position.
        position: u64,
    },
    /// The slot table has a size of 0.
    NoSlots,
    /// The slot table has a hole.
    UnassignedSlot {
        /// The first such slot.
        slot: u32,
    },
    /// Ranges of the slot table overlap.
    DuplicateSlot {
        /// The first such slot.
        slot: u32,
    },
    /// A range of slots is empty, or ends beyond the table.
    BadSlotRange {
        /// The start of the range.
        first: u32,
        /// Its inclusive end.
        last: u32,
        /// The number of slots in the table.
        count: u32,
    },
    /// A ring of given points or slots cannot place a new node or a new weight. Build a ring from the new table.
    PointsAreGiven,
    /// Unions, intersections and merges need layout V1, in which the members determine the points.
    NeedsLayoutV1,
}

impl fmt::Display for RingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            RingError::UnknownNode => f.write_str("the node is not in the ring"),
            RingError::WeightTooLarge { weight } => {
                write!(f, "weight {weight} is over the limit of {WEIGHT_MAX}")
            }
            RingError::TooManyNodes => write!(f, "a ring holds at most {NODES_MAX} nodes"),
            RingError::TooManyPoints { points } => {
                write!(f, "{points} points are over the limit of {POINTS_MAX}")
            }
            RingError::NotEnoughZones { asked, present } => {
                write!(f, "{asked} zones were requested, but only {present} can hold replicas")
            }
            RingError::NoPoints => f.write_str("no node of the ring has points"),
            RingError::TableTooLarge { bits } => {
                write!(f, "a table of 2^{bits} slots is over the limit of 2^{TABLE_BITS_MAX}")
            }
            RingError::LayoutMismatch => f.write_str("the rings were built with different seeds or layouts"),
            RingError::IdTooLong { bytes } => {
                write!(f, "an id of {bytes} bytes is over the limit of {ID_BYTES_MAX}")
            }
            RingError::ZoneTooLong { bytes } => {
                write!(f, "a zone name of {bytes} bytes is over the limit of {ZONE_BYTES_MAX}")
            }
            RingError::NoWeight => {
                f.write_str("every node would have weight 0, so no key would have an owner")
            }
            RingError::AmbiguousWeight { index } => {
                write!(f, "server {index} has weight 0: write 1 to match libmemcached, or leave it out")
            }
            RingError::TooFewPoints { points } => {
                write!(f, "a node has too few points ({points}): raise its weight, or use relative weights")
            }
            RingError::DuplicateNode { index } => write!(f, "server {index} repeats an earlier one"),
            RingError::DuplicatePoint { position } => write!(f, "point {position} is given twice"),
            RingError::PointOutOfRange { position } => {
                write!(f, "point {position} does not fit a 32-bit hash")
            }
            RingError::NoSlots => f.write_str("a slot table needs at least one slot"),
            RingError::UnassignedSlot { slot } => write!(f, "slot {slot} has no node"),
            RingError::DuplicateSlot { slot } => write!(f, "slot {slot} is given twice"),
            RingError::BadSlotRange { first, last, count } => {
                write!(f, "slots {first} to {last} are not a range in a table of {count}")
            }
            RingError::PointsAreGiven => {
                f.write_str("the ring's points or slots were given: build a ring from the new table")
            }
            RingError::NeedsLayoutV1 => f.write_str("only rings of layout V1 can be combined"),
        }
    }
}

impl core::error::Error for RingError {}
