//! The user's values, as runs store and send them.

use std::fmt;

use bytes::Bytes;
use durable::Value;
use genserver::{System, cbor};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::failure::Failure;

/// An input, result or signal of at most 256 KiB, with its field names. It is displayed as JSON.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Payload(Bytes);

/// What a function returns, or what an operation returns to it.
pub(crate) type Recorded = Result<Payload, Failure>;

impl Payload {
    pub(crate) fn of<T: Serialize + ?Sized>(value: &T) -> Result<Self, Error> {
        let payload = Self::unlimited(value)?;
        payload.check().map(|()| payload)
    }

    pub(crate) fn unlimited<T: Serialize + ?Sized>(value: &T) -> Result<Self, Error> {
        cbor::encode(value).map(|bytes| Self(bytes.into())).map_err(Error::invalid)
    }

    pub(crate) fn unit() -> Self {
        Self::of(&()).expect("it is null")
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        match self.len() {
            0..=BYTES_MAX => Ok(()),
            bytes => Err(Error::TooLarge { bytes, max: BYTES_MAX }),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Reads it as a `T`, or as a [`Value`] without its type.
    ///
    /// # Errors
    ///
    /// [`Error::Unreadable`]
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, Error> {
        let decoded = cbor::decode(&self.0).map_err(|error| Error::Unreadable { reason: error.to_string() });
        decoded.map(|(value, _)| value)
    }

    /// Like [`decode`](Self::decode), for a value that may hold addresses.
    pub(crate) fn decode_in<T: DeserializeOwned>(&self, system: &System) -> Result<T, Error> {
        system.scope(|| self.decode())
    }

    /// Like [`decode_in`](Self::decode_in), with whether the value has a `HashMap` or `HashSet`.
    pub(crate) fn decode_noting_order<T: DeserializeOwned>(
        &self,
        system: &System,
    ) -> Result<(T, bool), Error> {
        let decoded = system.scope(|| cbor::decode_noting_hash_order(&self.0));
        decoded.map_err(|error| Error::Unreadable { reason: error.to_string() })
    }

    /// The same for equal values, whatever the order of their fields and map entries.
    pub(crate) fn digest(&self) -> u64 {
        let text = self.to_string();
        let sorted = serde_json::from_str(&text).map(|mut json: serde_json::Value| {
            json.sort_all_objects();
            json.to_string()
        });
        xxhash_rust::xxh3::xxh3_64(sorted.unwrap_or(text).as_bytes())
    }
}

impl fmt::Display for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.decode::<Value>() {
            Ok(value) => value.fmt(formatter),
            // Only a faulty caller stores such bytes.
            Err(_) => write!(formatter, "{:?}", &self.0[..]),
        }
    }
}

impl fmt::Debug for Payload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

/// A quarter of what a turn may write, which also holds the run's state and its unread signals.
pub(crate) const BYTES_MAX: usize = 256 << 10;
