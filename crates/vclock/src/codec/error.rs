//! Decoding errors.

use core::fmt;

/// The reason why bytes or a token could not be decoded. Nothing was changed, and at most a small multiple of the input size was
/// allocated.
///
/// Entries are counted from 0, through all parts of the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The first byte identifies a different type or version.
    Form {
        /// The first byte, if there is one.
        found: Option<u8>,
    },
    /// The declared number of entries exceeds the limit, or cannot fit in the input.
    TooMany {
        /// The declared number of entries.
        announced: u64,
        /// The maximum for this input.
        max: usize,
    },
    /// The input ends inside an entry.
    Truncated {
        /// The entry's index.
        entry: usize,
    },
    /// The entry is out of order, or a duplicate.
    Disorder {
        /// The entry's index.
        entry: usize,
    },
    /// The entry's count is zero.
    Zero {
        /// The entry's index.
        entry: usize,
    },
    /// The entry is not canonical: an overlong or out-of-range number, invalid UTF-8, or a value that its decoder rejected.
    Malformed {
        /// The entry's index.
        entry: usize,
    },
    /// Bytes are left over after the value.
    Trailing {
        /// The number of trailing bytes.
        bytes: usize,
    },
    /// The token is not base64url without padding. For example, it is truncated, or still has the quotes of an `ETag`.
    Token {
        /// The byte offset of the faulty character.
        offset: usize,
    },
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Form { found: Some(form) } => write!(f, "unexpected encoding format {form}"),
            Self::Form { found: None } => f.write_str("the input is empty"),
            Self::TooMany { announced, max } => {
                write!(f, "{announced} entries are declared, but at most {max} are possible")
            }
            Self::Truncated { entry } => write!(f, "the input is truncated in entry {entry}"),
            Self::Disorder { entry } => write!(f, "entry {entry} is out of order or duplicated"),
            Self::Zero { entry } => write!(f, "entry {entry} has a counter of zero"),
            Self::Malformed { entry } => write!(f, "entry {entry} is not in canonical form"),
            Self::Trailing { bytes } => write!(f, "{bytes} bytes are left over"),
            Self::Token { offset } => write!(f, "the token is not unpadded base64url at byte {offset}"),
        }
    }
}

impl core::error::Error for DecodeError {}
