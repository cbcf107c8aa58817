//! What the generated code of the macros uses. It is not part of the API.

use std::marker::PhantomData;

pub use serde;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::key_search::{AnyRows, FieldOf, KeySearch, SearchField};
use crate::read_back::ReadBack;

#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be sent to another node",
    label = "an argument or a reply needs serde",
    note = "write `#[derive(Serialize, Deserialize)]` on the type",
    note = "or mark the method `#[call(local)]` or `#[cast(local)]`, if only this node sends it"
)]
pub trait Portable: Serialize + DeserializeOwned + Send + 'static {}

#[diagnostic::do_not_recommend]
impl<T: Serialize + DeserializeOwned + Send + 'static> Portable for T {}

/// Naming this type checks `T`, before the compiler reports anything about function bodies.
#[derive(Debug)]
pub struct IsPortable<T: Portable>(PhantomData<T>);

/// Its `read_back` is the method below if `R` has the traits, and otherwise that of [`Unread`].
#[derive(Debug)]
pub struct ReplyOf<R>(PhantomData<R>);

impl<R: Portable> ReplyOf<R> {
    #[must_use]
    pub fn read_back() -> Option<ReadBack<R>> {
        Some(ReadBack::default())
    }
}

pub trait Unread<R> {
    #[must_use]
    fn read_back() -> Option<ReadBack<R>> {
        None
    }
}

impl<R> Unread<R> for ReplyOf<R> {}

/// Its `HAS_DEFAULT` is the constant below if `T` has that trait, and otherwise that of [`LacksDefault`].
#[derive(Debug)]
pub struct StateOf<T>(PhantomData<T>);

impl<T: Default> StateOf<T> {
    pub const HAS_DEFAULT: bool = true;
}

pub trait LacksDefault {
    const HAS_DEFAULT: bool = false;
}

impl<T> LacksDefault for StateOf<T> {}

/// `Then` or `Else`. Both are arguments of the trait, so the orphan rule sees which it is.
pub type If<const CONDITION: bool, Then, Else> = <Condition<CONDITION> as Choose<Then, Else>>::Chosen;

#[derive(Debug)]
pub struct Condition<const HOLDS: bool>;

pub trait Choose<Then, Else> {
    type Chosen;
}

impl<Then, Else> Choose<Then, Else> for Condition<true> {
    type Chosen = Then;
}

impl<Then, Else> Choose<Then, Else> for Condition<false> {
    type Chosen = Else;
}

/// Two values. `(&&pair).__differ()` uses `PartialEq` if `T` has it, and otherwise compares their variants.
#[derive(Debug)]
pub struct Pair<'a, T>(pub &'a T, pub &'a T);

pub trait Compare {
    fn __differ(&self) -> bool;
}

impl<T: PartialEq> Compare for &Pair<'_, T> {
    fn __differ(&self) -> bool {
        // A NaN differs from itself.
        self.0 != self.1 && self.0.eq(self.0)
    }
}

impl<T> Compare for Pair<'_, T> {
    fn __differ(&self) -> bool {
        std::mem::discriminant(self.0) != std::mem::discriminant(self.1)
    }
}

#[must_use]
pub fn comparing<R>(read_back: Option<ReadBack<R>>, differ: fn(&R, &R) -> bool) -> Option<ReadBack<R>> {
    Some(ReadBack { differ, ..read_back? })
}

/// Whether a type holds data that serde does not write. A kept `ReplyTo` or `Timer` is no data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SkippedData {
    /// It has none at any depth.
    None,
    /// Only the types of its fields may have some.
    NoneOfItsOwn,
    /// It has such a field.
    Some,
    /// Its definition does not say.
    Unknown,
}

/// Its contents, with the feature `schema`. A `cfg` in generated code would ask for a feature of the user's crate.
#[cfg(feature = "schema")]
#[doc(hidden)]
#[macro_export]
macro_rules! __with_schema {
    ($($tokens:tt)*) => { $($tokens)* };
}

#[cfg(not(feature = "schema"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __with_schema {
    ($($tokens:tt)*) => {};
}
