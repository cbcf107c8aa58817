//! The types by which a declared index can order its keys.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;
use values::keys::sorting::{ByNumber, ByTime, Descending};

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
pub trait SortKey: Serialize + DeserializeOwned + 'static {}

macro_rules! sort_keys {
    ($($scalar:ty),*; $(($($element:ident),*))*) => {
        $(impl SortKey for $scalar {})*
        $(impl<$($element: SortKey),*> SortKey for ($($element,)*) {})*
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
