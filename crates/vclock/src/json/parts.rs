//! The parts that the named forms share: actors, integers, and objects keyed by actor.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::marker::PhantomData;
use core::num::NonZeroU64;

use serde::de::{self, DeserializeOwned, MapAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer, ser};
use serde_json::Value;

use super::SAFE_INTEGER_MAX;

/// An actor as a string.
pub(super) struct Id<A>(pub(super) A);

/// The string that `value` is in JSON, or else its JSON text. `serde_json` writes a map's key the same way.
pub(super) fn as_key<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<String> {
    let text = serde_json::to_string(value)?;
    if text.starts_with('"') { serde_json::from_str(&text) } else { Ok(text) }
}

impl<A: Serialize> Serialize for Id<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&as_key(&self.0).map_err(ser::Error::custom)?)
    }
}

impl<'de, A: DeserializeOwned + PartialEq> Deserialize<'de> for Id<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let id = String::deserialize(deserializer)?;
        let as_string = A::deserialize(Value::from(id.as_str())).ok();
        let may_be_json = id.trim() == id && !id.starts_with('"');
        let as_json = if may_be_json { serde_json::from_str(&id).ok() } else { None };
        match (as_string, as_json) {
            (Some(one), Some(another)) if one != another => {
                Err(de::Error::custom(format_args!("the id {id:?} could be two different actors")))
            }
            (Some(actor), _) | (None, Some(actor)) => Ok(Self(actor)),
            (None, None) => Err(de::Error::invalid_value(Unexpected::Str(&id), &"the id of an actor")),
        }
    }
}

/// A number if JavaScript can represent it, and otherwise a decimal string.
#[derive(Clone, Copy)]
pub(super) struct Integer(pub(super) u64);

impl Integer {
    pub(super) fn counter<E: de::Error>(self) -> Result<NonZeroU64, E> {
        NonZeroU64::new(self.0).ok_or_else(|| E::custom("a counter is 0, but counters start at 1"))
    }
}

impl Serialize for Integer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.0 <= SAFE_INTEGER_MAX {
            serializer.serialize_u64(self.0)
        } else {
            serializer.collect_str(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Integer {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(IntegerVisitor).map(Self)
    }
}

struct IntegerVisitor;

impl Visitor<'_> for IntegerVisitor {
    type Value = u64;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an integer from 0 to 2^53 - 1, or a decimal string below 2^64")
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<u64, E> {
        if number > SAFE_INTEGER_MAX {
            return Err(E::invalid_value(Unexpected::Unsigned(number), &self));
        }
        Ok(number)
    }

    fn visit_i64<E: de::Error>(self, number: i64) -> Result<u64, E> {
        let number =
            u64::try_from(number).map_err(|_| E::invalid_value(Unexpected::Signed(number), &self))?;
        self.visit_u64(number)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<u64, E> {
        let number = text.parse().ok().filter(|_| !text.starts_with('+'));
        number.ok_or_else(|| E::invalid_value(Unexpected::Str(text), &self))
    }
}

/// Reads an object's entries, sorted by actor. A map type would silently keep the last of two entries for one actor.
pub(super) fn by_actor<'de, A, T, D>(deserializer: D) -> Result<Vec<(A, T)>, D::Error>
where
    A: DeserializeOwned + Ord,
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    deserializer.deserialize_map(ByActor(PhantomData))
}

struct ByActor<A, T>(PhantomData<(A, T)>);

impl<'de, A: DeserializeOwned + Ord, T: Deserialize<'de>> Visitor<'de> for ByActor<A, T> {
    type Value = Vec<(A, T)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with actors as keys")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut map: M) -> Result<Self::Value, M::Error> {
        let mut entries: Vec<(A, T)> = Vec::new();
        while let Some((Id(actor), value)) = map.next_entry()? {
            entries.push((actor, value));
        }
        entries.sort_by(|(left, _), (right, _)| left.cmp(right));
        if entries.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return Err(de::Error::custom("an actor has two entries"));
        }
        Ok(entries)
    }
}
