//! The types by which a declared index can order its keys.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use values::keys::ordered::elements;
use values::keys::sorting::{ByNumber, ByTime, Descending};

use crate::client::query::ParsedPrefix;
use crate::format::encoding::ordered;

/// A type whose stored form sorts as its values do, so that a range of an [index](super::Index) has the right rows.
///
/// Implement it for a newtype of such a type, or for an enum, whose variants sort in the order of their declaration. An index never
/// calls `Ord`, so do not implement it for a type with another order. Index the tuple that its `cmp` compares.
#[diagnostic::on_unimplemented(
    message = "an index cannot order its keys by `{Self}`",
    label = "its stored form may not sort as its values do",
    note = "wrap a `Decimal` in `ByNumber`, and a timestamp in `ByTime`. `Uuid` needs the feature `uuid`",
    note = "for a date or a float, write a newtype and `impl SortKey` for it",
    note = "integers, `String`, `SystemTime`, `Duration`, `Descending` and tuples of these sort rightly"
)]
pub trait SortKey: Serialize + DeserializeOwned + 'static {
    /// The stored form of one element. `None` if the key has no such position, or another type there.
    #[doc(hidden)]
    fn parse_element(position: usize, text: &impl ElementText) -> Option<Vec<u8>> {
        elements(&text.parse::<Self>().filter(|_| position == 0)?).ok()
    }
}

/// An element of a key, before its type is known.
#[doc(hidden)]
pub trait ElementText {
    fn parse<T: DeserializeOwned>(&self) -> Option<T>;
}

impl ParsedPrefix {
    /// `None` unless a `K` can begin with these elements.
    pub fn of<K: SortKey>(texts: &[impl ElementText]) -> Option<Self> {
        let mut bytes = Vec::new();
        for (position, text) in texts.iter().enumerate() {
            bytes.extend(K::parse_element(position, text)?);
        }
        Some(Self(ordered::with_elements(&bytes)))
    }

    /// Whether a key begins with it.
    pub fn matches(&self, key: &impl SortKey) -> bool {
        ordered::encode(key).is_ok_and(|key| self.0.from <= key && key < self.0.until)
    }
}

macro_rules! sort_keys {
    ($($scalar:ty),*; $(($($element:ident),*))*) => {
        $(impl SortKey for $scalar {})*
        $(impl<$($element: SortKey),*> SortKey for ($($element,)*) {
            fn parse_element(position: usize, text: &impl ElementText) -> Option<Vec<u8>> {
                let parsers: &[&dyn Fn() -> Option<Vec<u8>>] =
                    &[$(&|| elements(&(text.parse::<$element>()?,)).ok()),*];
                parsers.get(position)?()
            }
        })*
    };
}

// Floats are missing, because `-0.0` is stored below `0.0`.
sort_keys! {
    bool, char, String, Duration, SystemTime, u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize;
    (A, B) (A, B, C) (A, B, C, D) (A, B, C, D, E)
}

impl<T: Serialize + DeserializeOwned + 'static> SortKey for ByNumber<T> {}
impl<T: Serialize + DeserializeOwned + 'static> SortKey for ByTime<T> {}
impl<T: SortKey> SortKey for Descending<T> {}
#[cfg(feature = "uuid")]
impl SortKey for uuid::Uuid {}
