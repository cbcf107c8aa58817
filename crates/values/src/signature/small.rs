//! The bytes of a signature. A durable call copies its signatures several times, so short ones need no allocation.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use serde::de::value::SeqAccessDeserializer;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The length decides the variant, so equal bytes are equal values.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum SmallBytes {
    Inline { length: u8, bytes: [u8; INLINE_BYTES] },
    Shared(Arc<[u8]>),
}

impl SmallBytes {
    #[inline]
    pub(super) fn new(source: &[u8]) -> Self {
        if source.len() > INLINE_BYTES {
            return Self::Shared(source.into());
        }
        let mut bytes = [0; INLINE_BYTES];
        bytes[..source.len()].copy_from_slice(source);
        Self::Inline { length: source.len() as u8, bytes }
    }
}

impl Default for SmallBytes {
    #[inline]
    fn default() -> Self {
        Self::new(&[])
    }
}

impl Deref for SmallBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Inline { length, bytes } => &bytes[..usize::from(*length)],
            Self::Shared(bytes) => bytes,
        }
    }
}

impl Serialize for SmallBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self)
    }
}

impl<'de> Deserialize<'de> for SmallBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_byte_buf(Visitor)
    }
}

struct Visitor;

impl<'de> de::Visitor<'de> for Visitor {
    type Value = SmallBytes;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the bytes of a signature")
    }

    fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<SmallBytes, E> {
        Ok(SmallBytes::new(bytes))
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, list: A) -> Result<SmallBytes, A::Error> {
        self.visit_byte_buf(Vec::deserialize(SeqAccessDeserializer::new(list))?)
    }
}

/// With its length and its variant, three words.
const INLINE_BYTES: usize = 22;
