//! Reads a value that another build may have written as another type.

use std::any::TypeId;

use netcore::input::quote::shortened;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::layout::Layout;
use super::{Mismatch, compare, lost, of_type, record, transcode};
use crate::body::{self, decimals};
use crate::cbor::{self, Symmetry};
use crate::hash::hash;
use crate::memo::{self, Memo};

/// What a value is to its reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Its sender relies on each field.
    Message,
    /// A caller does not miss a field that it has never known.
    Reply,
}

/// Why a value was not read.
#[derive(Debug)]
pub struct Unread {
    /// Both signatures, and the reason.
    pub mismatch: Box<Mismatch>,
    /// Whether the types are to blame.
    pub cause: Cause,
}

/// What differs between a writer and its reader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// No difference between the types is known.
    Value,
    /// The writer has appended a variant, and changed nothing else.
    AppendedVariant,
    /// The types differ in any other way.
    Type,
}

impl Unread {
    /// For a log line.
    pub fn text(&self) -> String {
        if self.cause == Cause::Value { self.mismatch.reason.clone() } else { self.mismatch.to_string() }
    }
}

enum Failure {
    /// The type rejects the value.
    Rejected(String),
    /// The type accepts the value, but may have changed it.
    Doubtful(String),
}

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::Rejected(shortened(&error.to_string()))
    }
}

thread_local! {
    /// The signatures whose postcard a type reads as it was written.
    static AGREED: Memo<()> = const { Memo::new() };
}

/// Reads a whole value in the current scope. An empty signature checks nothing.
///
/// # Errors
///
/// The value does not fit a `T`, or a `T` would change it.
#[inline]
pub fn value<T>(body: &[u8], signature: &[u8], role: Role) -> Result<T, Unread>
where
    T: Serialize + DeserializeOwned + 'static,
{
    let read = match body::in_body(body) {
        None if signature.is_empty() || is_agreed::<T>(signature) => {
            body::decode_exact(body).map_err(Failure::from)
        }
        None => from_unfamiliar(body, signature, role),
        Some(named) => from_named(body, named, signature, role),
    };
    read.map_err(|failure| explain(failure, signature, &of_type::<T>(), role))
}

/// Reads a message in postcard whose signature [is agreed](is_agreed). Only an error needs that.
///
/// # Errors
///
/// As for [`value`].
#[inline]
pub fn agreed<'a, T: Serialize + DeserializeOwned + 'static>(
    body: &[u8],
    signature: impl FnOnce() -> &'a [u8],
) -> Result<T, Unread> {
    body::decode_exact(body)
        .map_err(|error| explain(error.into(), signature(), &of_type::<T>(), Role::Message))
}

/// Fails if a message is not read because of its type. One with a familiar signature is not decoded for that.
///
/// # Errors
///
/// As for [`value`].
pub fn check<T>(body: &[u8], signature: &[u8]) -> Result<(), Unread>
where
    T: Serialize + DeserializeOwned + 'static,
{
    if signature.is_empty() || (body::in_body(body).is_none() && is_agreed::<T>(signature)) {
        return Ok(());
    }
    value::<T>(body, signature, Role::Message).map(drop)
}

/// Whether this thread has found that a `T` reads the postcard of this signature as it was written.
#[inline]
#[must_use]
pub fn is_agreed<T: 'static>(signature: &[u8]) -> bool {
    memo::get(&AGREED, (TypeId::of::<T>(), hash(signature))).is_some()
}

/// The types agree if the value that was read has the signature of the one that was written.
#[inline(never)]
fn from_unfamiliar<T>(body: &[u8], signature: &[u8], role: Role) -> Result<T, Failure>
where
    T: Serialize + DeserializeOwned + 'static,
{
    if let Ok((value, long_decimals)) = body::counting_long_decimals::<T>(body)
        && record::layout_of(&value).is_ok_and(|own| agree(signature, &own))
    {
        decimals::check(&value, long_decimals)?;
        // What a type writes says nothing about what it reads if it has `deserialize_with`.
        if Symmetry::of(&value).is_complete() || agree(signature, &parse(&of_type::<T>())?) {
            memo::insert(&AGREED, (TypeId::of::<T>(), hash(signature)), ());
            return Ok(value);
        } else if postcard::to_allocvec(&value).is_ok_and(|own| own == body) {
            return Ok(value);
        }
    }
    let written = parse(signature)?;
    let value = from_cbor(&transcode::to_cbor(&written, body)?, role)?;
    let objections = compare::by_names(&written, &parse(&of_type::<T>())?);
    // The value shows the tuples that its type hides.
    let swapped = || compare::by_names(&written, &record::layout_of(&value).ok()?).swapped;
    match objections.renamed.or(objections.swapped).or_else(swapped) {
        Some(reason) => Err(Failure::Doubtful(reason)),
        None => Ok(value),
    }
}

pub(super) fn agree(signature: &[u8], own: &Layout<'_>) -> bool {
    let agreement = || compare::by_position(&Layout::from_bytes(signature)?, own);
    own.to_bytes() == signature
        || agreement().is_some_and(|agreement| !agreement.is_reader_unknown && agreement.appended.is_none())
}

/// The signature is that of the writer's type.
#[inline(never)]
fn from_named<T>(body: &[u8], named: &[u8], signature: &[u8], role: Role) -> Result<T, Failure>
where
    T: Serialize + DeserializeOwned + 'static,
{
    if signature.is_empty() {
        return Ok(if role == Role::Message { body::decode_whole(body) } else { body::decode_exact(body) }?);
    }
    let own = of_type::<T>();
    if *own == *signature {
        return from_cbor(named, role);
    }
    let objections = compare::by_names(&parse(signature)?, &parse(&own)?);
    if let Some(reason) = objections.swapped {
        return Err(Failure::Doubtful(reason));
    }
    let value = from_cbor(named, role)?;
    for variant in objections.caught {
        let rewritten = cbor::encode_as(&value, cbor::Form::of(named))?;
        if lost::occurrences(&variant, &rewritten) < lost::occurrences(&variant, named) {
            return Err(Failure::Doubtful(format!("the reader has no variant `{}`", shortened(&variant))));
        }
    }
    Ok(value)
}

fn from_cbor<T: Serialize + DeserializeOwned>(sent: &[u8], role: Role) -> Result<T, Failure> {
    let (value, ignored) = cbor::decode::<T>(sent)?;
    ignored.check_numbers(&value)?;
    match dropped_field(sent, &value, &ignored, role)? {
        Some(field) => Err(Failure::Doubtful(format!("the reader has no field `{field}`"))),
        None => Ok(value),
    }
}

/// Reads a message in CBOR. [`Ignored::with_value`](cbor::Ignored::with_value) also has the dropped fields of flattened and tagged parts.
///
/// # Errors
///
/// The bytes are no `T`, or it would round a number.
pub fn noting_dropped<T: Serialize + DeserializeOwned>(
    sent: &[u8],
) -> Result<(T, cbor::Ignored), cbor::Error> {
    let (message, mut ignored) = cbor::decode::<T>(sent)?;
    ignored.check_numbers(&message)?;
    if ignored.with_value.is_none() {
        ignored.with_value = dropped_field(sent, &message, &ignored, Role::Message)?;
    }
    Ok((message, ignored))
}

/// A field of `sent` that `value` should have and lacks, also in a flattened or tagged part.
fn dropped_field<T: Serialize + DeserializeOwned>(
    sent: &[u8],
    value: &T,
    ignored: &cbor::Ignored,
    role: Role,
) -> Result<Option<String>, cbor::Error> {
    if !ignored.may_have_dropped() {
        return Ok(None);
    }
    let own = cbor::encode_sorted(value, ignored.form)?;
    if cbor::unmarked(&own) == cbor::unmarked(sent) {
        return Ok(None);
    }
    // A flattened `Option` discards its error, and becomes `None`.
    let may_lack_field = || {
        lost::has_gained_field(sent, &own)
            || (ignored.has_recovered && lost::has_lost_flattened_field(sent, &own))
    };
    if role == Role::Reply && !may_lack_field() {
        return Ok(None);
    }
    let rewrite = |cbor: &[u8]| {
        let (value, unread) = cbor::decode::<T>(cbor).ok()?;
        Some((cbor::encode_sorted(&value, ignored.form).ok()?, unread))
    };
    Ok(lost::dropped_field(sent, ignored, &own, &rewrite))
}

fn parse(signature: &[u8]) -> Result<Layout<'_>, Failure> {
    Layout::from_bytes(signature).ok_or_else(|| Failure::Doubtful("its signature is malformed".to_owned()))
}

#[cold]
fn explain(failure: Failure, signature: &[u8], own: &[u8], role: Role) -> Unread {
    let layout = |bytes| Layout::from_bytes(bytes).unwrap_or_default();
    let (reason, cause) = match (failure, compare::by_position(&layout(signature), &layout(own))) {
        (Failure::Doubtful(reason), _) | (Failure::Rejected(reason), None) => (reason, Cause::Type),
        (Failure::Rejected(reason), Some(agreement)) => {
            (reason, if agreement.appended.is_some() { Cause::AppendedVariant } else { Cause::Value })
        }
    };
    Unread { mismatch: Box::new(Mismatch::new(signature, own, reason, role)), cause }
}
