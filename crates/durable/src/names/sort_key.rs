//! The types by which a declared index can order its keys.

use std::time::{Duration, SystemTime};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A type whose stored form sorts as its values do, so that a range of an [index](super::Index) has the right rows.
///
/// Implement it for a newtype of such a type. An enum sorts by the *names* of its variants, so implement it for one only if you
/// look its values up with `prefix`.
#[diagnostic::on_unimplemented(
    message = "an index cannot order its keys by `{Self}`",
    label = "its stored form may not sort as its values do",
    note = "use integers, `String`, `SystemTime`, `Duration`, or a tuple of them: for example a price in cents, or an id as text"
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
