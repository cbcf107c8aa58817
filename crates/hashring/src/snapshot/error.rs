//! Snapshot errors.

use core::fmt;

use crate::error::RingError;
use crate::ring::NODES_MAX;

/// The reason why a snapshot could not be decoded from bytes or with `serde`. Member indices start at 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input does not start with the snapshot header.
    NotASnapshot,
    /// The layout version is unknown.
    UnknownLayout {
        /// Its version.
        version: u32,
    },
    /// The input is truncated.
    Truncated,
    /// The input continues after the last member.
    TrailingBytes {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// The declared number of members exceeds the limit.
    TooManyNodes,
    /// A member's id is out of order, or a duplicate.
    OutOfOrder {
        /// The member's index.
        index: usize,
    },
    /// The member's id is too long, or does not identify a node.
    BadId {
        /// The member's index.
        index: usize,
    },
    /// The member's zone is malformed, is not UTF-8, or is too long.
    BadZone {
        /// The member's index.
        index: usize,
    },
    /// The member has no weight. This can happen only with `serde`.
    NoWeight {
        /// The member's index.
        index: usize,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::NotASnapshot => f.write_str("the bytes are not a snapshot of a ring"),
            DecodeError::UnknownLayout { version } => write!(f, "layout version {version} is unknown"),
            DecodeError::Truncated => f.write_str("the snapshot is truncated"),
            DecodeError::TrailingBytes { bytes } => write!(f, "{bytes} bytes follow the snapshot"),
            DecodeError::TooManyNodes => write!(f, "a ring holds at most {NODES_MAX} nodes"),
            DecodeError::OutOfOrder { index } => {
                write!(f, "the id of member {index} is out of order or duplicated")
            }
            DecodeError::BadId { index } => write!(f, "the id of member {index} is invalid"),
            DecodeError::BadZone { index } => write!(f, "the zone of member {index} is invalid"),
            DecodeError::NoWeight { index } => write!(f, "member {index} has no weight"),
        }
    }
}

impl core::error::Error for DecodeError {}

/// Why a snapshot cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RestoreError {
    /// The fingerprint does not match: the ring had another seed, layout or unit of weights, or the snapshot was altered.
    FingerprintMismatch,
    /// The members do not form a valid ring.
    Ring(RingError),
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RestoreError::FingerprintMismatch => {
                f.write_str("the fingerprint does not match the seed and the members, or the layout or unit of weights differs")
            }
            RestoreError::Ring(_) => f.write_str("the members do not form a valid ring"),
        }
    }
}

impl core::error::Error for RestoreError {
    fn source(&self) -> Option<&(dyn core::error::Error + 'static)> {
        match self {
            RestoreError::Ring(error) => Some(error),
            RestoreError::FingerprintMismatch => None,
        }
    }
}
