//! Signatures: how a build notices that another build has another type for a message.
//!
//! postcard has no names or types, so a `u32` would be read as half its value in an `i64`. A [`Signature`] therefore travels beside
//! each value. The reader takes the bytes as they are if its type agrees, and otherwise reads them by their names, or rejects them
//! with a [`Mismatch`].
//!
//! [`of_body`] signs a value, [`read`] reads it, and [`reply`] judges a reply before its handler runs.
//! `docs/design.md` of this crate has the rules and their reasons.

mod compare;
mod immutable;
mod layout;
mod lost;
mod probe;
pub mod read;
pub(crate) mod record;
pub mod reply;
#[cfg(feature = "json")]
mod shape;
mod small;
mod structure;
mod trace;
mod transcode;
mod untagged;

use std::any::TypeId;
use std::fmt;
use std::rc::Rc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::immutable::is_immutable;
pub(crate) use self::layout::Layout;
pub use self::probe::note_collection;
use self::read::Role;
#[cfg(feature = "json")]
pub use self::shape::shape_of;
use self::small::SmallBytes;
pub use self::structure::{Member, Structure, TimeKind};
pub use self::trace::is_result;
pub(crate) use self::trace::name_of;
use crate::memo::{self, Memo};
use crate::{body, cbor};

/// The structure of a value or a type: its scalars, and the names of its fields and variants. It has no data, and no names of types.
///
/// The default is empty. It stands for a value of release 0.1.4 or earlier, which is read unchecked.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signature(SmallBytes);

/// A value does not fit the type of its reader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error(
    "the {} is written as `{written}` and read as `{expected}`: {reason}; use the same type in both builds, or a new version",
    if *is_reply { "reply" } else { "value" }
)]
#[non_exhaustive]
pub struct Mismatch {
    /// The writer's signature, such as `{cents: i64}`. Unknown parts are `_`.
    pub written: String,
    /// The reader's signature.
    pub expected: String,
    /// What does not fit.
    pub reason: String,
    /// Whether it is about the reply of a call.
    pub is_reply: bool,
}

impl Signature {
    /// What a `T` reads, as far as that can be known without a value.
    #[must_use]
    pub fn of_type<T: DeserializeOwned + 'static>() -> Self {
        Self::from_bytes(&of_type::<T>())
    }

    /// Copies the result of [`as_bytes`](Self::as_bytes), without validating it.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(SmallBytes::new(bytes))
    }

    /// Its encoding, which all later releases read.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Whether it says nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value `body`, which has this signature, with its names.
    #[must_use]
    pub fn to_cbor(&self, body: &[u8]) -> Option<Vec<u8>> {
        match body::in_body(body) {
            Some(named) => Some(named.to_vec()),
            None => transcode::to_cbor(&Layout::from_bytes(&self.0)?, body).ok(),
        }
    }

    /// Whether a reader of `expected` gets the right value from the bare postcard, as far as its type is known.
    #[must_use]
    pub fn has_layout_of(&self, expected: &Self) -> bool {
        let agreement =
            || compare::by_position(&Layout::from_bytes(&self.0)?, &Layout::from_bytes(&expected.0)?);
        self == expected || agreement().is_some_and(|agreement| agreement.appended.is_none())
    }
}

impl fmt::Display for Signature {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&text(&self.0))
    }
}

impl fmt::Debug for Signature {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "Signature({self})")
    }
}

impl Mismatch {
    fn new(written: &[u8], expected: &[u8], reason: String, role: Role) -> Self {
        Self { written: text(written), expected: text(expected), reason, is_reply: role == Role::Reply }
    }
}

/// Returns the encoded signature of a type.
pub type OfType = fn() -> Rc<[u8]>;

/// Like [`Signature::of_type`], encoded.
#[must_use]
pub fn of_type<T: DeserializeOwned + 'static>() -> Rc<[u8]> {
    traced(TypeId::of::<T>(), trace::layout_of::<T>)
}

#[inline]
fn traced(type_id: TypeId, layout: fn() -> Layout<'static>) -> Rc<[u8]> {
    thread_local!(static TRACED: Memo<Rc<[u8]>> = const { Memo::new() });
    memo::get_or_insert(&TRACED, (type_id, 0), || layout().to_bytes().into())
}

/// Like [`of_type`], for a type that may not be `Deserialize`. Only the types of the standard library are known.
#[must_use]
pub fn of_type_name<T: 'static>() -> Rc<[u8]> {
    parsed(TypeId::of::<T>(), std::any::type_name::<T>())
}

fn parsed(type_id: TypeId, name: &'static str) -> Rc<[u8]> {
    thread_local!(static PARSED: Memo<Rc<[u8]>> = const { Memo::new() });
    memo::get_or_insert(&PARSED, (type_id, 0), || trace::layout_of_name(name).to_bytes().into())
}

/// The signature of a value that was encoded as `body`. A body with names needs only that of its type.
///
/// `shape` is the result of [`body::append`].
///
/// # Errors
///
/// The value's `Serialize` fails.
#[inline]
pub fn of_body<T: Serialize + 'static>(
    value: &T,
    body: &[u8],
    shape: u64,
    of_type: OfType,
) -> Result<Rc<[u8]>, cbor::Error> {
    thread_local!(static RECORDED: Memo<Rc<[u8]>> = const { Memo::new() });
    if body::in_body(body).is_some() {
        return Ok(of_type());
    }
    let key = (TypeId::of::<T>(), shape);
    if let Some(signature) = memo::get(&RECORDED, key) {
        return Ok(signature);
    }
    let signature: Rc<[u8]> = record::layout_of(value)?.to_bytes().into();
    memo::insert(&RECORDED, key, Rc::clone(&signature));
    Ok(signature)
}

fn text(signature: &[u8]) -> String {
    Layout::from_bytes(signature).unwrap_or_default().text()
}

#[cfg(test)]
mod tests;
