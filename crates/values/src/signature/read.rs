//! Reads a value that another build may have written as another type.

use std::any::TypeId;

use netcore::input::quote::shortened;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::layout::Layout;
use super::{Mismatch, OfType, compare, lost, of_type, transcode};
use crate::body::{self, Undecoded, decimals};
use crate::cbor::{self, Symmetry};
use crate::erased::{BodySlot, filled};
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
    if is_familiar(body, signature, TypeId::of::<T>()) {
        return match body::decode_compact(body) {
            Ok(value) => Ok(value),
            Err(error) => Err(rejected(error, signature, of_type::<T>, role)),
        };
    }
    let mut value = None;
    Reader { slot: &mut value, type_id: TypeId::of::<T>(), of_type: of_type::<T>, role }
        .read(body, signature)?;
    Ok(filled(value))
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
    match body::decode_compact(body) {
        Ok(value) => Ok(value),
        Err(error) => Err(rejected(error, signature(), of_type::<T>, Role::Message)),
    }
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
    if !signature.is_empty() && !is_familiar(body, signature, TypeId::of::<T>()) {
        value::<T>(body, signature, Role::Message)?;
    }
    Ok(())
}

/// Whether this thread has found that a `T` reads the postcard of this signature as it was written.
#[inline]
#[must_use]
pub fn is_agreed<T: 'static>(signature: &[u8]) -> bool {
    memo::get(&AGREED, (TypeId::of::<T>(), hash(signature))).is_some()
}

/// Whether a body is postcard that the type with this id can take as it is.
#[inline]
fn is_familiar(body: &[u8], signature: &[u8], type_id: TypeId) -> bool {
    body::in_body(body).is_none()
        && (signature.is_empty() || memo::get(&AGREED, (type_id, hash(signature))).is_some())
}

/// Reads a value that has names, or an unfamiliar signature.
struct Reader<'a> {
    slot: &'a mut dyn BodySlot,
    type_id: TypeId,
    of_type: OfType,
    role: Role,
}

impl Reader<'_> {
    fn read(&mut self, body: &[u8], signature: &[u8]) -> Result<(), Unread> {
        let read = match body::in_body(body) {
            None => self.read_unfamiliar(body, signature),
            Some(named) => self.read_named(body, named, signature),
        };
        read.map_err(|failure| explain(failure, signature, &(self.of_type)(), self.role))
    }

    /// The types agree if the value that was read has the signature of the one that was written.
    fn read_unfamiliar(&mut self, body: &[u8], signature: &[u8]) -> Result<(), Failure> {
        if let Ok(long_decimals) = body::read_compact(body, self.slot)
            && self.slot.sendable().layout().is_ok_and(|own| agree(signature, &own))
        {
            decimals::check(self.slot, long_decimals)?;
            let (value, mut is_symmetric) = (self.slot.sendable(), false);
            self.slot.with_another(&mut |target| is_symmetric = Symmetry::of(value, target).is_complete());
            // What a type writes says nothing about what it reads if it has `deserialize_with`.
            if is_symmetric || agree(signature, &parse(&(self.of_type)())?) {
                memo::insert(&AGREED, (self.type_id, hash(signature)), ());
                return Ok(());
            }
            let mut own = Vec::new();
            if value.append_compact(&mut own, false).is_ok() && own == body {
                return Ok(());
            }
        }
        let written = parse(signature)?;
        self.read_cbor(&transcode::to_cbor(&written, body)?)?;
        let objections = compare::by_names(&written, &parse(&(self.of_type)())?);
        // The value shows the tuples that its type hides.
        let swapped = || compare::by_names(&written, &self.slot.sendable().layout().ok()?).swapped;
        match objections.renamed.or(objections.swapped).or_else(swapped) {
            Some(reason) => Err(Failure::Doubtful(reason)),
            None => Ok(()),
        }
    }

    /// The signature is that of the writer's type.
    fn read_named(&mut self, body: &[u8], named: &[u8], signature: &[u8]) -> Result<(), Failure> {
        if signature.is_empty() {
            return Ok(match self.role {
                Role::Message => body::read_whole(body, self.slot),
                Role::Reply => body::read_exact(body, self.slot).map(drop),
            }?);
        }
        let own = (self.of_type)();
        if *own == *signature {
            return self.read_cbor(named);
        }
        let objections = compare::by_names(&parse(signature)?, &parse(&own)?);
        if let Some(reason) = objections.swapped {
            return Err(Failure::Doubtful(reason));
        }
        self.read_cbor(named)?;
        for variant in objections.caught {
            let rewritten = cbor::unsorted(self.slot.sendable(), cbor::Form::of(named))?;
            if lost::occurrences(&variant, &rewritten) < lost::occurrences(&variant, named) {
                return Err(Failure::Doubtful(format!(
                    "the reader has no variant `{}`",
                    shortened(&variant)
                )));
            }
        }
        Ok(())
    }

    fn read_cbor(&mut self, sent: &[u8]) -> Result<(), Failure> {
        let ignored = cbor::decode_into(sent, self.slot)?;
        ignored.check_numbers_of(self.slot.sendable())?;
        match dropped_field(sent, self.slot, &ignored, self.role)? {
            Some(field) => Err(Failure::Doubtful(format!("the reader has no field `{field}`"))),
            None => Ok(()),
        }
    }
}

pub(super) fn agree(signature: &[u8], own: &Layout<'_>) -> bool {
    let agreement = || compare::by_position(&Layout::from_bytes(signature)?, own);
    own.to_bytes() == signature
        || agreement().is_some_and(|agreement| !agreement.is_reader_unknown && agreement.appended.is_none())
}

/// Reads a message in CBOR. [`Ignored::with_value`](cbor::Ignored::with_value) also has the dropped fields of flattened and tagged parts.
///
/// # Errors
///
/// The bytes are no `T`, or it would round a number.
pub fn noting_dropped<T: Serialize + DeserializeOwned>(
    sent: &[u8],
) -> Result<(T, cbor::Ignored), cbor::Error> {
    let mut message = None;
    let ignored = read_noting_dropped(sent, &mut message)?;
    Ok((filled(message), ignored))
}

fn read_noting_dropped(sent: &[u8], slot: &mut dyn BodySlot) -> Result<cbor::Ignored, cbor::Error> {
    let mut ignored = cbor::decode_into(sent, slot)?;
    ignored.check_numbers_of(slot.sendable())?;
    if ignored.with_value.is_none() {
        ignored.with_value = dropped_field(sent, slot, &ignored, Role::Message)?;
    }
    Ok(ignored)
}

/// A field of `sent` that the value in `slot` should have and lacks, also in a flattened or tagged part.
fn dropped_field(
    sent: &[u8],
    slot: &dyn BodySlot,
    ignored: &cbor::Ignored,
    role: Role,
) -> Result<Option<String>, cbor::Error> {
    if !ignored.may_have_dropped() {
        return Ok(None);
    }
    let own = cbor::sorted(slot.sendable(), ignored.form)?;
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
        let mut rewritten = None;
        slot.with_another(&mut |copy| {
            let Ok(unread) = cbor::decode_into(cbor, copy) else { return };
            rewritten = cbor::sorted(copy.sendable(), ignored.form).ok().map(|again| (again, unread));
        });
        rewritten
    };
    Ok(lost::dropped_field(sent, ignored, &own, &rewrite))
}

fn parse(signature: &[u8]) -> Result<Layout<'_>, Failure> {
    Layout::from_bytes(signature).ok_or_else(|| Failure::Doubtful("its signature is malformed".to_owned()))
}

#[cold]
fn rejected(error: Undecoded, signature: &[u8], of_type: OfType, role: Role) -> Unread {
    explain(error.into(), signature, &of_type(), role)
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
