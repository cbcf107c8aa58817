//! An encoded value that names its type.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::error::CallError;
use crate::message::Wire;
use crate::system::System;

/// An encoded message or state, with the tag and version of its type.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tagged {
    /// The [tag](Wire::TAG) of its type.
    pub tag: String,
    /// The [version](Wire::VERSION) of its type.
    pub version: u16,
    /// The value, as [`System::encode`] writes it.
    pub body: Bytes,
}

impl Tagged {
    /// Encodes a value.
    ///
    /// # Errors
    ///
    /// [`CallError::Encode`]
    pub fn encode<M: Wire>(system: &System, value: &M) -> Result<Self, CallError> {
        Ok(Self { tag: M::TAG.to_owned(), version: M::VERSION, body: system.encode(value)? })
    }

    /// Whether it holds an `M`.
    #[must_use]
    pub fn is<M: Wire>(&self) -> bool {
        self.tag == M::TAG && self.version == M::VERSION
    }
}
