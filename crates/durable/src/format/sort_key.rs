//! The types that can be the keys of maps and indexes.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6};
use std::num::NonZero;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use netkernel::NodeId;
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use values::keys::KeyModel;
use values::keys::ordered::elements;
use values::keys::sorting::{AsStored, ByNumber, ByTime, Descending};
use values::stored::Value;

/// A type whose equal values are one key of a [`Map`](crate::Map) or an [index](crate::names::Index), and whose ranges have their order.
///
/// Derive it for an enum, a newtype or a tuple struct. Variants sort in the order of their declaration.
///
/// ```
/// # use serde::{Deserialize, Serialize};
/// use durable::macros::SortKey; // or `clusterluck::SortKey`
///
/// #[derive(Serialize, Deserialize, SortKey)]
/// enum Lane {
///     Express,
///     Bulk(u8),
/// }
///
/// let waiting = durable::Map::<(Lane, u64), String>::default();
/// ```
///
/// A hand-written `eq` or `cmp` is never called, so use the tuple that it compares as the key. The derive checks each field. Write
/// `impl SortKey for Link {}` for a newtype of another library's type, if what serde writes for it compares as its values do.
#[diagnostic::on_unimplemented(
    message = "a map or an index cannot order its keys by `{Self}`",
    label = "its stored form may not compare as its values do",
    note = "for an enum, a newtype or a tuple struct without a hand-written `eq` or `cmp`, write `#[derive(clusterluck::SortKey)]`",
    note = "if a map has stored rows, only that derive or `AsStored` around its whole key can read them: `Map<AsStored<Key>, _>`",
    note = "in an index or a new map, wrap a `Decimal` in `ByNumber` and a timestamp in `ByTime`, and use `Descending` for `Reverse`",
    note = "the dates of the crate `time` need the feature `time` of `clusterluck`"
)]
pub trait SortKey: Serialize + DeserializeOwned + 'static {
    /// It is never called. The derive names the type of each field here.
    #[doc(hidden)]
    fn __check_fields() {}

    /// The stored form of one element. `None` if the key has no such position, or another type there.
    #[doc(hidden)]
    fn parse_element(position: usize, text: &impl ElementText) -> Option<Vec<u8>> {
        elements(&text.parse::<Self>().filter(|_| position == 0)?).ok()
    }
}

/// The key of a [`Map`](crate::Map) or of [`Kind::index`](crate::Kind::index): a [`SortKey`], or any type in [`AsStored`].
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a map or an index",
    label = "equal values might be two keys, or a range might have another order",
    note = "on each enum, newtype or tuple struct in it, write `#[derive(clusterluck::SortKey)]`, unless that type has a hand-written `eq` or `cmp`. Stored rows stay readable",
    note = "for any other key of a map that has stored rows, write `Map<AsStored<{Self}>, _>`, with `clusterluck::durable::AsStored`",
    note = "in an index or a new map, wrap a `Decimal` in `ByNumber` and a timestamp in `ByTime`, and use `Descending` for `Reverse`",
    note = "the dates of the crate `time` need the feature `time` of `clusterluck`"
)]
pub trait MapKey {
    /// Whether a range of such keys can be read without `in_stored_order`.
    type Order;

    /// `None` if the keys have the order of their bytes.
    #[doc(hidden)]
    fn __model() -> Option<KeyModel> {
        None
    }
}

#[diagnostic::do_not_recommend]
impl<K: SortKey> MapKey for K {
    type Order = Ordered;

    fn __model() -> Option<KeyModel> {
        Some(KeyModel::of::<K>())
    }
}

impl<T> MapKey for AsStored<T> {
    type Order = Unordered;
}

/// For the function of an index. Its readers use `String`.
impl MapKey for &'static str {
    type Order = Ordered;
}

/// For a reader that needs only the values of a map.
impl MapKey for IgnoredAny {
    type Order = Ordered;
}

/// Marks a range that can be read.
#[derive(Debug)]
pub enum Ordered {}

/// Marks a range of [`AsStored`] keys, which needs `in_stored_order`.
#[derive(Debug)]
pub enum Unordered {}

/// Only [`Ordered`] has it.
#[diagnostic::on_unimplemented(
    message = "a range of `AsStored` keys does not have the order of their values",
    label = "write `.in_stored_order()` before this call",
    note = "`.in_stored_order()` compares keys and bounds as they are stored, so the `Decimal` 1000 is below 9.99",
    note = "for the order of values, move the rows with `drain` to a map whose keys have `ByNumber`, `ByTime` or `Descending`"
)]
pub trait HasOrder {}

impl HasOrder for Ordered {}

/// An element of a key, before its type is known.
#[doc(hidden)]
pub trait ElementText {
    fn parse<T: DeserializeOwned>(&self) -> Option<T>;
}

macro_rules! scalars {
    ($($scalar:ty),*) => {$(impl SortKey for $scalar {})*};
}

macro_rules! integers {
    ($($integer:ty),*) => {$(scalars!($integer, NonZero<$integer>);)*};
}

macro_rules! tuples {
    () => {};
    ($first:ident $($rest:ident)*) => {
        impl<$first: SortKey, $($rest: SortKey),*> SortKey for ($first, $($rest,)*) {
            fn parse_element(position: usize, text: &impl ElementText) -> Option<Vec<u8>> {
                let parsers: &[&dyn Fn() -> Option<Vec<u8>>] =
                    &[&|| parsed::<$first>(text), $(&|| parsed::<$rest>(text)),*];
                parsers.get(position)?()
            }
        }
        tuples!($($rest)*);
    };
}

/// The stored form of an element of a tuple.
fn parsed<T: SortKey>(text: &impl ElementText) -> Option<Vec<u8>> {
    elements(&(text.parse::<T>()?,)).ok()
}

integers!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);
scalars!(
    (),
    bool,
    char,
    f32,
    f64,
    String,
    Box<str>,
    Arc<str>,
    Cow<'static, str>,
    Bytes,
    Duration,
    SystemTime
);
scalars!(IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV4, SocketAddrV6, NodeId, Value);
scalars!(jiff::civil::Date, jiff::civil::DateTime, jiff::civil::Time);
#[cfg(feature = "chrono")]
scalars!(chrono::NaiveDate, chrono::NaiveDateTime, chrono::NaiveTime);
#[cfg(feature = "time")]
scalars!(time::Date, time::PrimitiveDateTime, time::Time, time::UtcDateTime);
#[cfg(feature = "uuid")]
scalars!(uuid::Uuid);
tuples!(A B C D E F G H I J K L);

impl<T: SortKey> SortKey for Option<T> {}
impl<T: SortKey, E: SortKey> SortKey for Result<T, E> {}
impl<T: SortKey> SortKey for Box<T> {}
impl<T: SortKey> SortKey for Arc<T> {}
impl<T: SortKey> SortKey for Vec<T> {}
impl<T: SortKey> SortKey for VecDeque<T> {}
impl<T: SortKey> SortKey for Box<[T]> {}
impl<T: SortKey + Ord> SortKey for BTreeSet<T> {}
impl<T: SortKey, const N: usize> SortKey for [T; N] where Self: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned + 'static> SortKey for ByNumber<T> {}
impl<T: Serialize + DeserializeOwned + 'static> SortKey for ByTime<T> {}
impl<T: SortKey> SortKey for Descending<T> {}
