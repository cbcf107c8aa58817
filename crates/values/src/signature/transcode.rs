//! Gives a value in postcard its names, without the type that has written it.

use std::cell::Cell;

use serde::ser::{Error as _, SerializeMap};
use serde::{Deserialize, Serialize, Serializer};

use super::layout::{Id, Kind, Layout, Part};
use crate::cbor::{self, Error};

/// The value in the compact form of CBOR.
pub(super) fn to_cbor(layout: &Layout<'_>, postcard: &[u8]) -> Result<Vec<u8>, Error> {
    let budget = postcard.len().saturating_mul(GROWTH_MAX).clamp(BUDGET_MIN, BUDGET_MAX);
    let source = Source { layout, rest: Cell::new(postcard), budget: Cell::new(budget) };
    let named = cbor::encode(&Next(&source, layout.root))?;
    if source.rest.get().is_empty() { Ok(named) } else { Err(Error::new(MALFORMED)) }
}

struct Source<'a> {
    layout: &'a Layout<'a>,
    rest: Cell<&'a [u8]>,
    /// Names and units take no bytes in postcard, so its length does not limit them.
    budget: Cell<usize>,
}

impl<'a> Source<'a> {
    fn take<T: Deserialize<'a>, S: Serializer>(&self) -> Result<T, S::Error> {
        let (value, rest) =
            postcard::take_from_bytes(self.rest.get()).map_err(|_| S::Error::custom(MALFORMED))?;
        self.rest.set(rest);
        Ok(value)
    }

    fn copy<T: Deserialize<'a> + Serialize, S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.take::<T, S>()?.serialize(serializer)
    }

    fn spend<S: Serializer>(&self, bytes: usize) -> Result<(), S::Error> {
        let left = self.budget.get().checked_sub(bytes);
        self.budget
            .set(left.ok_or_else(|| S::Error::custom("the value is too large to be read by its names"))?);
        Ok(())
    }

    fn members<S: Serializer>(&self, members: &[Part<'_>], serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(Some(members.len()))?;
        for member in members {
            self.spend::<S>(member.name().len())?;
            map.serialize_entry(member.name(), &Next(self, member.of))?;
        }
        map.end()
    }

    fn variant<S: Serializer>(&self, variants: &[Part<'_>], serializer: S) -> Result<S::Ok, S::Error> {
        let index = self.take::<u32, S>()?;
        let position = variants.binary_search_by_key(&index, |variant| variant.index);
        let variant = &variants[position.map_err(|_| S::Error::custom(MALFORMED))?];
        if self.layout[variant.of].kind != Kind::Bare {
            return self.members(std::slice::from_ref(variant), serializer);
        }
        self.spend::<S>(variant.name().len())?;
        serializer.serialize_str(variant.name())
    }
}

/// The next value of the source. Writing it consumes it.
struct Next<'s, 'a>(&'s Source<'a>, Id);

impl Serialize for Next<'_, '_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let &Self(source, id) = self;
        let node = &source.layout[id];
        let part = |position: usize| Next(source, node.parts[position].of);
        source.spend::<S>(1)?;
        match node.kind {
            Kind::Unit => serializer.serialize_unit(),
            Kind::Bool => source.copy::<bool, S>(serializer),
            Kind::U8 => source.copy::<u8, S>(serializer),
            Kind::U16 | Kind::U32 | Kind::U64 => source.copy::<u64, S>(serializer),
            Kind::U128 => source.copy::<u128, S>(serializer),
            Kind::I8 => source.copy::<i8, S>(serializer),
            Kind::I16 | Kind::I32 | Kind::I64 => source.copy::<i64, S>(serializer),
            Kind::I128 => source.copy::<i128, S>(serializer),
            Kind::F32 => source.copy::<f32, S>(serializer),
            Kind::F64 => source.copy::<f64, S>(serializer),
            Kind::Char | Kind::Text => source.copy::<&str, S>(serializer),
            Kind::Bytes => match source.take::<&[u8], S>()? {
                // An empty `Vec<u8>` does not reveal its elements, so it gets here. Either type reads a list.
                empty @ [] => serializer.collect_seq(empty),
                bytes => serializer.serialize_bytes(bytes),
            },
            Kind::Option => source.take::<bool, S>()?.then(|| part(0)).serialize(serializer),
            Kind::List => serializer.collect_seq((0..source.take::<usize, S>()?).map(|_| part(0))),
            Kind::Map => serializer.collect_map((0..source.take::<usize, S>()?).map(|_| (part(0), part(1)))),
            Kind::Tuple => serializer.collect_seq((0..node.parts.len()).map(part)),
            Kind::Struct => source.members(&node.parts, serializer),
            Kind::Enum => source.variant(&node.parts, serializer),
            Kind::Mixed => Err(S::Error::custom("a value with parts of mixed types needs an equal type")),
            Kind::Unknown | Kind::Any | Kind::Untagged | Kind::Bare => Err(S::Error::custom(MALFORMED)),
        }
    }
}

const MALFORMED: &str = "the value does not match its own signature";
/// A long name for each byte.
const GROWTH_MAX: usize = 64;
/// Enough for each name of any signature.
const BUDGET_MIN: usize = 128 << 10;
const BUDGET_MAX: usize = 256 << 20;
