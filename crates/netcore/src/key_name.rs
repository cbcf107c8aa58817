//! The names of the mesh's keys, which a [`PeerStatus`](crate::PeerStatus) lists. The keys themselves are in `netkernel`.

use std::path::PathBuf;
use std::str::FromStr;
use std::{fmt, io};

use thiserror::Error;

/// The public name of a cookie: a fingerprint of eight hexadecimal digits, which does not reveal it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyName(u32);

impl KeyName {
    #[doc(hidden)]
    #[must_use]
    pub fn from_fingerprint(fingerprint: u32) -> Self {
        Self(fingerprint)
    }
}

impl fmt::Display for KeyName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:08x}", self.0)
    }
}

impl fmt::Debug for KeyName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl FromStr for KeyName {
    type Err = KeyRingError;

    fn from_str(text: &str) -> Result<Self, KeyRingError> {
        let is_name = text.len() == 8 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let name = is_name.then(|| u32::from_str_radix(text, 16).ok()).flatten();
        name.map(Self).ok_or(KeyRingError::NoName)
    }
}

/// Why a key ring could not be changed, read or written. No message contains any part of a cookie.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum KeyRingError {
    /// The key ring is full.
    #[error("a node holds at most {KEYS_MAX} keys: retire one first")]
    Full,
    /// The ring does not hold the key.
    #[error("this node has no key {name}: add it first")]
    Unknown {
        /// The key.
        name: KeyName,
    },
    /// The primary key cannot be retired.
    #[error("{name} is the primary key: use another first")]
    Primary {
        /// The key.
        name: KeyName,
    },
    /// The string is not a valid key name.
    #[error("the name of a key is eight hexadecimal digits")]
    NoName,
    /// The file contains no valid keys, or cannot be read or written.
    #[error("cannot use the key file {}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The program has given the node its own security. Nothing was changed.
    #[error("this node has a custom security, and no cookie to rotate")]
    CustomSecurity,
}

/// The size of a full key ring.
pub const KEYS_MAX: usize = 4;
