//! The state of a register, and its messages.

use bytes::Bytes;
use genserver::cbor::{self, Form};
use genserver::{Request, System, Tagged, Wire};
use keyed::Key;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shards::encode;

use super::encoding::{self, Tree, forms};
use super::wire::Message;
use crate::error::Error;
use crate::version::Version;

/// The server of one register.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Register {
    pub(crate) value: Option<Tagged>,
    pub(crate) version: Version,
    #[serde(default)]
    pub(crate) names: Names,
}

/// The value again with its field names, so that its type can change. Callers of earlier releases read only the postcard before it.
///
/// It needs version 3 of the store. An empty one has no bytes at all.
#[derive(Debug, Clone, Default)]
pub(crate) struct Names(Bytes);

impl Names {
    /// `encoded` is the value as it travels.
    fn of<T: Wire>(system: &System, value: &T, encoded: &Tagged) -> Self {
        if FIXED_TAGS.contains(&T::TAG)
            || cbor::in_body(&encoded.body).is_some()
            || encoded.body.len() > NAMED_BYTES_MAX
        {
            return Self::default();
        }
        let names = system.scope(|| forms::write(value, Form::Readable)).ok();
        Self(names.filter(|names| names.len() <= NAMED_BYTES_MAX).unwrap_or_default())
    }

    /// Reads a value by its names, if it has any.
    pub(crate) fn read<T: Wire>(&self, system: &System, value: &Tagged) -> Option<T> {
        match cbor::in_body(&value.body).or(Some(&self.0[..]).filter(|names| !names.is_empty())) {
            Some(names) => system.scope(|| cbor::decode_grown(names)).ok().map(|(value, _)| value),
            None => system.decode(&value.body).ok(),
        }
    }
}

impl Serialize for Names {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0.is_empty() { serializer.serialize_unit() } else { self.0.serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for Names {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(Bytes::deserialize(deserializer).unwrap_or_default()))
    }
}

impl Register {
    /// Its value without its type. Without field names that is a list of bytes.
    pub(crate) fn tree(&self) -> Option<Tree> {
        let body = &self.value.as_ref()?.body;
        let named = encoding::decode(cbor::in_body(body).unwrap_or(&self.names.0));
        Some(named.unwrap_or_else(|_| Tree::Bytes(body.to_vec())))
    }
}

impl Wire for Register {
    const TAG: &'static str = "$register";
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Get;

impl Wire for Get {
    const TAG: &'static str = "$register get";
}

impl Request for Get {
    type Reply = Register;
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Put {
    pub(crate) value: Option<Tagged>,
    pub(crate) expected: Option<Version>,
    #[serde(default)]
    pub(crate) names: Names,
}

impl Put {
    pub(crate) fn of<T: Wire>(system: &System, value: &T) -> Result<Self, String> {
        let encoded = encoding::body(system, value)?;
        Ok(Self { names: Names::of(system, value, &encoded), value: Some(encoded), expected: None })
    }
}

/// A [`Put`] as an earlier release writes it. `None` if the message is no `Put` with names.
pub(crate) fn without_names(message: &Tagged) -> Option<Tagged> {
    let put = message
        .is::<Put>()
        .then(|| postcard::take_from_bytes::<(Option<(&str, u16, &[u8])>, Option<Version>)>(&message.body));
    let (_, names) = put?.ok().filter(|(_, names)| !names.is_empty())?;
    Some(Tagged { body: message.body.slice(..message.body.len() - names.len()), ..message.clone() })
}

impl Wire for Put {
    const TAG: &'static str = "$register put";
}

impl Request for Put {
    /// The new version, or the one that was not expected.
    type Reply = Result<Version, Version>;
}

/// The message by which a turn sets or removes a register.
pub(crate) fn message(registers: &str, key: &str, put: &Put) -> Result<Message, Error> {
    let body = encode(put);
    let message = Tagged { tag: Put::TAG.to_owned(), version: Put::VERSION, body };
    Ok(Message { to: Key::new(&format!("{KIND_PREFIX}{registers}"), key)?, message })
}

/// Begins the kind of all registers, and of no other server.
pub(crate) const KIND_PREFIX: &str = "$";
/// The types that cannot gain a field.
const FIXED_TAGS: [&str; 8] = ["unit", "bool", "i64", "u64", "f64", "string", "bytes", "json"];
/// Both forms count towards the limit of a turn, which a value alone may nearly fill.
const NAMED_BYTES_MAX: usize = 256 << 10;
