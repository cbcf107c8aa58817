//! The identity of a keyed server.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A key of one kind of servers, written `carts/user:42`.
///
/// Cloning costs one reference count.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Key(Arc<str>);

impl Key {
    /// The key `name` of the kind `kind`.
    ///
    /// # Errors
    ///
    /// [`KeyError`] if the kind or the key is malformed.
    pub fn new(kind: &str, name: &str) -> Result<Self, KeyError> {
        check(kind, name)?;
        Ok(Self(format!("{kind}{SEPARATOR}{name}").into()))
    }

    /// The kind of its server.
    #[must_use]
    pub fn kind(&self) -> &str {
        self.parts().0
    }

    /// The key itself, which decides where its server runs.
    #[must_use]
    pub fn name(&self) -> &str {
        self.parts().1
    }

    /// Both, as `carts/user:42`.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn parts(&self) -> (&str, &str) {
        self.0.split_once(SEPARATOR).expect("a key is made with a separator")
    }
}

fn check(kind: &str, name: &str) -> Result<(), KeyError> {
    check_kind(kind)?;
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(KeyError::Length { bytes: name.len() });
    }
    Ok(())
}

/// Checks the name of a kind of servers: 1 to 64 bytes, without `/` and control characters.
pub(crate) fn check_kind(kind: &str) -> Result<(), KeyError> {
    let is_foreign = |character: char| character == SEPARATOR || character.is_control();
    if kind.is_empty() || kind.len() > KIND_BYTES_MAX || kind.contains(is_foreign) {
        return Err(KeyError::Kind { kind: kind.to_owned() });
    }
    Ok(())
}

/// Why a key or the name of a kind is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The name of the kind is malformed.
    #[error("`{kind}` cannot name a kind of servers: expected 1 to {KIND_BYTES_MAX} bytes without `/`")]
    Kind {
        /// The name given.
        kind: String,
    },
    /// The key is empty or too long.
    #[error("a key of {bytes} bytes: expected 1 to {NAME_BYTES_MAX}")]
    Length {
        /// Its length.
        bytes: usize,
    },
}

/// Parses the form `carts/user:42`.
impl FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let parts = text.split_once(SEPARATOR);
        let (kind, name) = parts.ok_or_else(|| KeyError::Kind { kind: text.to_owned() })?;
        check(kind, name)?;
        Ok(Self(text.into()))
    }
}

impl TryFrom<String> for Key {
    type Error = KeyError;

    fn try_from(text: String) -> Result<Self, KeyError> {
        text.parse()
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        key.0.as_ref().to_owned()
    }
}

/// Allows map lookups without allocating a key.
impl Borrow<str> for Key {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, formatter)
    }
}

/// A kind's name cannot contain this character, so its first occurrence ends the kind.
const SEPARATOR: char = '/';
/// The same limit as for message tags.
const KIND_BYTES_MAX: usize = 64;
/// The same limit as for server names.
const NAME_BYTES_MAX: usize = 255;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_a_kind_and_a_name() {
        let key = Key::new("carts", "user/42").unwrap();
        assert_eq!((key.kind(), key.name(), key.to_string().as_str()), ("carts", "user/42", "carts/user/42"));
        assert!(Key::new("carts", &"x".repeat(255)).is_ok());
        for name in ["", &"x".repeat(256)] {
            assert_eq!(Key::new("carts", name), Err(KeyError::Length { bytes: name.len() }));
        }
        for kind in ["", "a/b", "a\n", &"x".repeat(65)] {
            assert_eq!(Key::new(kind, "user:42"), Err(KeyError::Kind { kind: kind.to_owned() }));
        }
    }

    #[test]
    fn a_key_from_elsewhere_is_checked() {
        let key = Key::new("carts", "user:42").unwrap();
        let bytes = postcard::to_vec(&key).unwrap();
        assert_eq!(postcard::from_bytes::<Key>(&bytes), Ok(key));
        for text in ["", "carts", "carts/", "/user:42"] {
            let bytes = postcard::to_vec(text).unwrap();
            assert!(postcard::from_bytes::<Key>(&bytes).is_err(), "{text:?} was taken");
        }
    }
}
