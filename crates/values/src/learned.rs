//! What this crate asks other crates at run time, so that it need not [assume](crate::assumptions) it.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::panic::Location;
use std::sync::LazyLock;

use rust_decimal::Decimal;
use serde::de::value::{BytesDeserializer, MapDeserializer};
use serde::de::{self, DeserializeOwned, Expected, Unexpected};
use serde::{Deserialize, Serialize};

use crate::cbor::parts;

/// Whether this call of `serialize_str` is one that writes a `Decimal`.
///
/// Within an untagged enum, serde shows nothing else of the type. Only the identity of the call counts, and not its path.
pub(crate) fn is_decimal_call(call: &Location<'_>) -> bool {
    #[derive(Default, Serialize)]
    struct BothWays(Decimal, #[serde(with = "rust_decimal::serde::str")] Decimal);

    static CALLS: LazyLock<Vec<&Location<'_>>> = LazyLock::new(|| {
        let mut calls = Vec::<&Location<'_>>::new();
        parts::each(&BothWays::default(), &mut |part| calls.extend(part.call)).expect("zero can be written");
        // With some of its features, the first way leaves the call to serde's own `String`.
        let own_file = calls.last().map(|call| call.file());
        calls.retain(|call| Some(call.file()) == own_file);
        calls
    });
    CALLS.contains(&call)
}

/// A type that has rejected an item. In a tagged, flattened or untagged part, its error is all that a format sees of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    String,
    /// With the name of its primitive type. A `usize` is a `u64`.
    Number(&'static str),
    Decimal,
    /// `serde_json::Value`
    AnyJson,
    FieldName,
    VariantName,
}

impl Reader {
    /// The type that says that it expects this.
    pub(crate) fn of(expected: &str) -> Option<Self> {
        static READERS: LazyLock<BTreeMap<String, Reader>> = LazyLock::new(ask_readers);
        READERS.get(expected).copied()
    }

    /// Only those of up to 64 bits, which serde's buffer holds.
    pub(crate) fn is_integer(self) -> bool {
        matches!(self, Self::Number(name) if !name.starts_with('f') && !name.ends_with("128"))
    }
}

fn ask_readers() -> BTreeMap<String, Reader> {
    #[derive(Deserialize)]
    struct Struct {}
    #[derive(Deserialize)]
    #[serde(tag = "tag")]
    enum Tagged {
        Variant,
    }
    macro_rules! numbers {
        ($($type:ident)*) => { [$((expected_by::<$type>(), Reader::Number(stringify!($type)))),*] };
    }

    let with_name = MapDeserializer::<_, Rejection>::new([(true, ())].into_iter());
    let with_tag = MapDeserializer::<_, Rejection>::new([("tag", true)].into_iter());
    let others = [
        (expected_by::<usize>(), Reader::Number("u64")),
        (expected_by::<isize>(), Reader::Number("i64")),
        (expected_by::<String>(), Reader::String),
        (expected_by::<Decimal>(), Reader::Decimal),
        #[cfg(feature = "json")]
        (expected_by::<serde_json::Value>(), Reader::AnyJson),
        (Struct::deserialize(with_name).err().and_then(|error| error.0), Reader::FieldName),
        (Tagged::deserialize(with_tag).err().and_then(|error| error.0), Reader::VariantName),
    ];
    let readers = numbers!(u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64).into_iter().chain(others);
    readers.filter_map(|(expected, reader)| Some((expected?, reader))).collect()
}

/// What a `T` says that it expects when it gets bytes that are no text.
fn expected_by<T: DeserializeOwned>() -> Option<String> {
    T::deserialize(BytesDeserializer::<Rejection>::new(&[0xFF])).err()?.0
}

/// With what was expected.
#[derive(Debug, thiserror::Error)]
#[error("the type was only asked what it expects")]
struct Rejection(Option<String>);

impl de::Error for Rejection {
    fn custom<T: Display>(_: T) -> Self {
        Self(None)
    }

    fn invalid_type(_: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self(Some(expected.to_string()))
    }

    fn invalid_value(item: Unexpected<'_>, expected: &dyn Expected) -> Self {
        Self::invalid_type(item, expected)
    }
}

/// Whether each type has answered, and with words of its own.
pub(crate) fn knows_all_readers() -> bool {
    let known = ask_readers();
    let wanted = [Reader::String, Reader::Decimal, Reader::FieldName, Reader::VariantName];
    let numbers = ["u8", "u16", "u32", "u64", "i8", "i16", "i32", "i64", "f32", "f64"].map(Reader::Number);
    wanted.iter().chain(&numbers).all(|reader| known.values().any(|known| known == reader))
}
