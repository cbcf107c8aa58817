//! Describes a type: for a tool that converts a file's cells into its values, and for the comparison of a build with a store.

use std::any::type_name;

use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use super::layout::{Id, Kind, Part};
use super::trace::{Traced, trace, trace_stored};
use crate::assumptions::{self, reads_decimal};
use crate::cbor::Form;

/// What a type reads in the readable form. It is only a guide: the type itself decides whether a value fits.
///
/// A store keeps its JSON, so no name may change. Only [`of_stored`](Self::of_stored) gives the variants after `Enum`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Structure {
    /// The type looks at the data first, or is recursive or too large to be described.
    Any,
    /// Null, or the contents of a variant that has none.
    Unit,
    /// A boolean.
    Bool,
    /// An integer.
    Integer {
        /// The lowest one.
        min: i128,
        /// The highest one.
        max: u128,
    },
    /// A float of 32 bits.
    F32,
    /// A float of 64 bits.
    F64,
    /// A number in a text.
    Decimal,
    /// Any other text.
    Text,
    /// A date or a time.
    Time(TimeKind),
    /// Bytes.
    Bytes,
    /// Null, or this.
    Option(Box<Structure>),
    /// A list. Except in a stored type, it may be a set.
    List(Box<Structure>),
    /// The keys and the values of a map. A struct with a flattened field is one too.
    Map(Box<Structure>, Box<Structure>),
    /// A tuple or an array.
    Tuple(Vec<Structure>),
    /// The fields of a struct.
    Struct(Vec<Member>),
    /// The variants of an enum.
    Enum(Vec<Member>),
    /// The entries of a `Log`.
    Log(Box<Structure>),
    /// The keys and the values of a durable `Map`.
    Rows(Box<Structure>, Box<Structure>),
    /// A struct that rejects unknown fields, or a tuple whose elements cannot have defaults.
    Closed(Box<Structure>),
    /// A field that the program has removed, and reads only to delete it.
    Ignored,
    /// A set, which drops the duplicates and the order of a list.
    Set(Box<Structure>),
}

/// What a date or a time consists of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeKind {
    /// A text such as `2026-01-31`.
    Date,
    /// A text such as `2026-01-31T09:00:00`.
    Local,
    /// A text such as `2026-01-31T09:00:00Z`.
    Instant,
    /// Either of the last two, as Python's `datetime`.
    LocalOrInstant,
    /// An instant, as a struct of the seconds and nanoseconds since 1970.
    SystemTime,
}

/// A field or a variant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Its name and its aliases, in no order.
    pub names: Vec<String>,
    /// Its type.
    pub of: Structure,
    /// A field is known to have no default. Only [`Structure::of_stored`] finds that out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_required: bool,
}

/// Describes the keys and the values of the collection whose type has this name.
type DescribeRows<'a> = &'a dyn Fn(&'static str) -> [Structure; 2];

impl Structure {
    /// That of a `T`.
    #[must_use]
    pub fn of<T: DeserializeOwned>() -> Self {
        Self::of_traced(&trace::<T>(Form::Readable), &|_| [Self::Any, Self::Any])
    }

    /// That of a `T` with its collections and defaults.
    #[must_use]
    pub fn of_stored<T: DeserializeOwned>(rows: DescribeRows<'_>) -> Self {
        Self::of_traced(&trace_stored::<T>(), rows)
    }

    /// Itself, or what is within a [`Closed`](Self::Closed).
    #[must_use]
    pub fn opened(&self) -> &Self {
        if let Self::Closed(within) = self { within } else { self }
    }

    /// All its fields and variants, at any depth.
    #[must_use]
    pub fn members(&self) -> Vec<&Member> {
        match self {
            Self::Option(of) | Self::List(of) | Self::Set(of) | Self::Log(of) | Self::Closed(of) => {
                of.members()
            }
            Self::Map(key, value) | Self::Rows(key, value) => [key.members(), value.members()].concat(),
            Self::Tuple(elements) => elements.iter().flat_map(Self::members).collect(),
            Self::Struct(members) | Self::Enum(members) => {
                members.iter().chain(members.iter().flat_map(|member| member.of.members())).collect()
            }
            _ => Vec::new(),
        }
    }

    fn of_traced(traced: &Traced, rows: DescribeRows<'_>) -> Self {
        let (nodes_left, depth_max) =
            if traced.stored.is_some() { STORED_MAX } else { (NODES_MAX, DEPTH_MAX) };
        Walk { traced, rows, within: Vec::new(), nodes_left, depth_max }.node(traced.layout.root)
    }
}

struct Walk<'a> {
    traced: &'a Traced,
    rows: DescribeRows<'a>,
    /// The nodes that are being described, the outermost first.
    within: Vec<Id>,
    nodes_left: usize,
    depth_max: usize,
}

impl Walk<'_> {
    fn node(&mut self, id: Id) -> Structure {
        if self.within.contains(&id) || self.within.len() >= self.depth_max || self.nodes_left == 0 {
            return Structure::Any;
        }
        self.nodes_left -= 1;
        self.within.push(id);
        let structure = self.known(id).unwrap_or_else(|| self.plain(id));
        self.within.pop();
        self.as_stored(id, structure)
    }

    /// Adds what only the description of a stored type has.
    fn as_stored(&self, id: Id, mut structure: Structure) -> Structure {
        let Some(stored) = &self.traced.stored else { return structure };
        if let Some(&(name, is_log)) = stored.collections.get(&id) {
            let [key, value] = (self.rows)(name).map(Box::new);
            return if is_log { Structure::Log(value) } else { Structure::Rows(key, value) };
        }
        let value_type = self.traced.readers.get(&id).map(|(_, value)| *value);
        let is_closed = match &mut structure {
            Structure::Any if value_type == Some(type_name::<IgnoredAny>()) => return Structure::Ignored,
            Structure::List(of) if value_type.is_some_and(is_set) => return Structure::Set(of.clone()),
            Structure::Struct(fields) => {
                for field in fields {
                    let mut required = stored.required.get(&id).into_iter().flatten();
                    field.is_required = required.any(|name| field.names.iter().any(|own| own == name));
                }
                !self.traced.layout[id].is_open
            }
            Structure::Tuple(_) => value_type.is_none_or(|name| name.starts_with(['(', '['])),
            _ => false,
        };
        if is_closed { Structure::Closed(structure.into()) } else { structure }
    }

    /// The types whose texts or fields have a meaning.
    fn known(&self, id: Id) -> Option<Structure> {
        let (visitor, value) = *self.traced.readers.get(&id)?;
        match self.traced.layout[id].kind {
            Kind::Any | Kind::Text if reads_decimal(visitor) => Some(Structure::Decimal),
            Kind::Text => assumptions::time_kind(value).map(Structure::Time),
            Kind::Struct if self.traced.layout[id].parts.first()?.name() == "secs_since_epoch" => {
                Some(Structure::Time(TimeKind::SystemTime))
            }
            _ => None,
        }
    }

    fn plain(&mut self, id: Id) -> Structure {
        let node = &self.traced.layout[id];
        let unsigned = |bits: u32| Structure::Integer { min: 0, max: u128::MAX >> (128 - bits) };
        let signed = |bits: u32| Structure::Integer {
            min: i128::MIN >> (128 - bits),
            max: (i128::MAX >> (128 - bits)).unsigned_abs(),
        };
        match node.kind {
            Kind::Unknown | Kind::Any | Kind::Untagged | Kind::Mixed => Structure::Any,
            Kind::Unit | Kind::Bare => Structure::Unit,
            Kind::Bool => Structure::Bool,
            Kind::U8 => unsigned(8),
            Kind::U16 => unsigned(16),
            Kind::U32 => unsigned(32),
            Kind::U64 => unsigned(64),
            Kind::U128 => unsigned(128),
            Kind::I8 => signed(8),
            Kind::I16 => signed(16),
            Kind::I32 => signed(32),
            Kind::I64 => signed(64),
            Kind::I128 => signed(128),
            Kind::F32 => Structure::F32,
            Kind::F64 => Structure::F64,
            Kind::Char | Kind::Text => Structure::Text,
            Kind::Bytes => Structure::Bytes,
            Kind::Option => Structure::Option(self.node(node.parts[0].of).into()),
            Kind::List => Structure::List(self.node(node.parts[0].of).into()),
            Kind::Map => {
                Structure::Map(self.node(node.parts[0].of).into(), self.node(node.parts[1].of).into())
            }
            Kind::Tuple => Structure::Tuple(node.parts.iter().map(|part| self.node(part.of)).collect()),
            Kind::Struct => Structure::Struct(node.parts.iter().map(|part| self.member(part)).collect()),
            Kind::Enum => Structure::Enum(node.parts.iter().map(|part| self.member(part)).collect()),
        }
    }

    fn member(&mut self, part: &Part<'_>) -> Member {
        let names = part.names.iter().map(|name| (*name).to_owned()).collect();
        Member { names, of: self.node(part.of), is_required: false }
    }
}

/// serde asks for a set as it does for a list, so only the name shows one, such as `HashSet`, `BTreeSet` or `IndexSet`.
fn is_set(type_name: &str) -> bool {
    type_name.split('<').next().is_some_and(|path| path.ends_with("Set"))
}

/// Types that hold each other would have an exponential description.
const NODES_MAX: usize = 20_000;
/// A description travels in JSON, whose reader takes 128 levels. A struct needs three.
const DEPTH_MAX: usize = 32;
/// The nodes and the depth of a stored type. Its description shares a row with others, and has those of its rows within it.
const STORED_MAX: (usize, usize) = (2_500, 14);

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn decimals_and_times_are_told_from_other_texts() {
        fn assert_is<T: DeserializeOwned>(expected: &Structure) {
            assert_eq!(Structure::of::<T>(), *expected, "{}", type_name::<T>());
        }
        assert_is::<rust_decimal::Decimal>(&Structure::Decimal);
        assert_is::<uuid::Uuid>(&Structure::Text);
        assert_is::<i8>(&Structure::Integer { min: -128, max: 127 });
        assert_is::<SystemTime>(&Structure::Time(TimeKind::SystemTime));
        assert_is::<chrono::DateTime<chrono::Utc>>(&Structure::Time(TimeKind::Instant));
        assert_is::<chrono::NaiveDateTime>(&Structure::Time(TimeKind::Local));
        assert_is::<chrono::NaiveDate>(&Structure::Time(TimeKind::Date));
        assert_is::<jiff::Timestamp>(&Structure::Time(TimeKind::Instant));
        assert_is::<jiff::civil::DateTime>(&Structure::Time(TimeKind::Local));
        assert_is::<jiff::civil::Date>(&Structure::Time(TimeKind::Date));
    }
}
