//! Keys, and their partitions.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64;

/// A row, or a field of a row.
///
/// Keys are ordered by row and field, and a row comes before its fields. Cloning costs one reference count.
#[derive(Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "Bytes", into = "Bytes")]
pub struct Key(
    /// The row's length in two bytes, little-endian, then the row, then the field. Without a field nothing follows the row.
    Arc<[u8]>,
);

impl Key {
    /// The row itself.
    ///
    /// # Errors
    ///
    /// [`KeyError`] if the name is empty or too long.
    pub fn row(row: impl AsRef<[u8]>) -> Result<Self, KeyError> {
        Self::new(row.as_ref(), &[])
    }

    /// A field of a row.
    ///
    /// # Errors
    ///
    /// [`KeyError`] if a name is empty or too long.
    pub fn field(row: impl AsRef<[u8]>, field: impl AsRef<[u8]>) -> Result<Self, KeyError> {
        if field.as_ref().is_empty() {
            return Err(KeyError::Empty);
        }
        Self::new(row.as_ref(), field.as_ref())
    }

    fn new(row: &[u8], field: &[u8]) -> Result<Self, KeyError> {
        let longest = row.len().max(field.len());
        if row.is_empty() {
            return Err(KeyError::Empty);
        }
        if longest > KEY_BYTES_MAX {
            return Err(KeyError::TooLong { bytes: longest });
        }
        let length = u16::try_from(row.len()).expect("checked above");
        Ok(Self([&length.to_le_bytes(), row, field].concat().into()))
    }

    /// The name of the row.
    #[must_use]
    pub fn row_name(&self) -> &[u8] {
        self.parts().0
    }

    /// The name of the field; `None` for the row itself.
    #[must_use]
    pub fn field_name(&self) -> Option<&[u8]> {
        Some(self.parts().1).filter(|field| !field.is_empty())
    }

    /// The row of this key.
    #[must_use]
    pub fn to_row(&self) -> Self {
        Self(self.0[..LENGTH_BYTES + self.row_name().len()].into())
    }

    /// The partition of the row and all its fields, 0 to 1,023: the first ten bits of the XXH3 of the row's name.
    #[must_use]
    pub fn partition(&self) -> u16 {
        u16::try_from(xxh3_64(self.row_name()) >> (u64::BITS - PARTITIONS.ilog2())).expect("ten bits")
    }

    /// Its stored form.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        let (length, rest) = self.0.split_first_chunk().expect("a key is made with its row's length");
        rest.split_at(u16::from_le_bytes(*length).into())
    }
}

/// Decodes a key from its stored form.
impl TryFrom<&[u8]> for Key {
    type Error = KeyError;

    fn try_from(bytes: &[u8]) -> Result<Self, KeyError> {
        let (length, rest) = bytes.split_first_chunk().ok_or(KeyError::Malformed)?;
        let parts = rest.split_at_checked(u16::from_le_bytes(*length).into());
        let (row, field) = parts.ok_or(KeyError::Malformed)?;
        Self::new(row, field)
    }
}

impl TryFrom<Bytes> for Key {
    type Error = KeyError;

    fn try_from(bytes: Bytes) -> Result<Self, KeyError> {
        Self::try_from(&*bytes)
    }
}

impl From<Key> for Bytes {
    fn from(key: Key) -> Self {
        Self::copy_from_slice(&key.0)
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    fn cmp(&self, other: &Self) -> Ordering {
        self.parts().cmp(&other.parts())
    }
}

/// Formats it as `ada` or `ada/email`.
impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}", self.row_name().escape_ascii())?;
        self.field_name().map_or(Ok(()), |field| write!(formatter, "/{}", field.escape_ascii()))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// Why a key is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The row or the field is empty.
    #[error("an empty key: expected 1 to {KEY_BYTES_MAX}")]
    Empty,
    /// The row or the field is too long.
    #[error("a key of {bytes} bytes: expected 1 to {KEY_BYTES_MAX}")]
    TooLong {
        /// Its length.
        bytes: usize,
    },
    /// A peer or the store has supplied an invalid encoding.
    #[error("invalid key encoding")]
    Malformed,
}

/// The number of partitions of each table.
pub const PARTITIONS: u16 = 1_024;
/// The longest row and the longest field, in bytes.
pub const KEY_BYTES_MAX: usize = 1_024;
const LENGTH_BYTES: usize = size_of::<u16>();
