//! The encoding of a message or a reply: postcard if that reads back, and otherwise a mark and CBOR with field names.
//!
//! postcard omits names and types. So it cannot carry `Decimal`, `serde_json::Value`, `flatten`, tagged and untagged enums, or skipped
//! fields and variants. No trait says which types those are, so the sender reads its own bytes back. A value that an earlier release
//! could send keeps its bytes, and an earlier release rejects the others.

pub(crate) mod compact;
pub(crate) mod decimals;

use std::any::TypeId;
use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};

use netcore::host;
use netcore::input::quote::shortened;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::compact::Written;
use crate::cbor::{self, Differ, Error, Form, Ignored, Symmetry};
use crate::erased::{BodyPair, BodySlot, Encodable, Pair, Sendable, filled};
use crate::hash::mix;

/// Why a message or a reply cannot be read.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct DecodeError(Undecoded);

/// What a type needs to be decoded, such as the system that its addresses belong to.
pub trait Scope {
    /// Calls `decode` once, within the scope.
    fn enter(&self, decode: &mut dyn FnMut());
}

pub(crate) type PostcardError =
    postcard::DeserializerError<postcard::UnexpectedEnd, std::convert::Infallible>;

/// Whether the type has asked for what only an encoding with names has.
pub(crate) fn needs_names(error: &PostcardError) -> bool {
    matches!(
        error,
        PostcardError::UnsupportedDeserAny
            | PostcardError::UnsupportedDeserIdent
            | PostcardError::UnsupportedDeserIgnoredAny
    )
}

/// postcard shows only the name of its variant.
fn explained(error: &PostcardError) -> &'static str {
    match error {
        PostcardError::Decode(postcard::DecodeError::Pop(_)) => "it ends too early",
        PostcardError::Custom(_) => "its type rejects it",
        _ if needs_names(error) => "its type needs field names",
        _ => "it does not fit its type",
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Undecoded {
    #[error("{}", explained(.0))]
    Postcard(#[from] PostcardError),
    #[error("{0} bytes are left over")]
    Surplus(usize),
    #[error(transparent)]
    Named(#[from] Error),
    #[error("it has the field `{0}`, which this build does not know")]
    Unknown(String),
    /// Only its sender can find that.
    #[error(transparent)]
    Changed(Error),
}

/// Why a value is encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Only the first value of each shape is read back.
    Send,
    /// Each value is read back, and equal values have equal bytes.
    Commit,
    /// Like `Commit`, but no receiver could reject it in time. So a value that its own type rejects is an error.
    Store,
}

/// Appends a value. It is read back in `scope`, or else in the current one.
///
/// Returns its *shape*: a hash of its names and variants, for [`signature::of_body`](crate::signature::of_body).
///
/// # Errors
///
/// Its `Serialize` fails, or a receiver would read another value. `bytes` may then end with a part of it.
#[inline]
pub fn append<T: Serialize + DeserializeOwned + 'static>(
    bytes: &mut Vec<u8>,
    value: &T,
    differ: Differ<T>,
    purpose: Purpose,
    scope: Option<&dyn Scope>,
) -> Result<u64, Error> {
    let start = bytes.len();
    let mut written = compact::append(bytes, value, purpose != Purpose::Send)?;
    written.needs_names |= bytes[start..].starts_with(MARK);
    let proof = Proof::to_cache(TypeId::of::<T>(), written, purpose);
    if !written.needs_names && proof.is_some_and(Proof::is_known) {
        return Ok(written.shape);
    }
    let mut value = Outgoing { value, pair: &mut Pair::new(value, differ) };
    settle(bytes, start, &mut value, written, (purpose, proof), scope)?;
    Ok(written.shape)
}

/// Appends a value of a type that may not be `Deserialize`. It gets names only if postcard cannot write it.
///
/// # Errors
///
/// Its `Serialize` fails.
pub fn append_unread<T: Serialize>(bytes: &mut Vec<u8>, value: &T) -> Result<u64, Error> {
    let start = bytes.len();
    let written = compact::append(bytes, value, false)?;
    if written.needs_names || bytes[start..].starts_with(MARK) {
        bytes.truncate(start);
        bytes.extend(named(value)?);
    }
    Ok(written.shape)
}

/// Reads a whole reply, without a signature.
///
/// # Errors
///
/// The bytes are no `T`.
#[inline]
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    let Some(named) = in_body(bytes) else { return from_compact(bytes).map_err(DecodeError) };
    match cbor::decode(named) {
        Ok((value, _)) => Ok(value),
        // As in `read_named`.
        Err(error) => from_compact(bytes).or(Err(DecodeError(error.into()))),
    }
}

/// Reads a whole message, without a signature.
///
/// # Errors
///
/// The bytes are no `T`, or it would round a number or ignore a field.
#[inline]
pub fn decode_message<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode_whole(bytes).map_err(DecodeError)
}

/// Reads postcard, and fails if the type would round a number.
#[inline]
pub(crate) fn decode_compact<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, Undecoded> {
    let (value, rest) = decimals::take(bytes)?;
    let long_decimals = long_decimals_of_whole(&rest)?;
    if long_decimals == 0 {
        return Ok(value);
    }
    let slot = Some(value);
    decimals::check(&slot, long_decimals)?;
    Ok(filled(slot))
}

/// An unknown field is an error, as it is in postcard, because its handler would ignore it.
#[inline]
fn decode_whole<T: Serialize + DeserializeOwned>(bytes: &[u8]) -> Result<T, Undecoded> {
    if !bytes.starts_with(MARK) {
        return decode_compact(bytes);
    }
    let mut value = None;
    read_whole(bytes, &mut value)?;
    Ok(filled(value))
}

/// Reads a body with names, and fails if the type would round a number.
pub(crate) fn read_exact(bytes: &[u8], slot: &mut dyn BodySlot) -> Result<Ignored, Undecoded> {
    let ignored = read_named(bytes, slot)?;
    ignored.check_numbers_of(slot.sendable())?;
    Ok(ignored)
}

/// Like [`read_exact`], and fails if the type would ignore a field.
pub(crate) fn read_whole(bytes: &[u8], slot: &mut dyn BodySlot) -> Result<(), Undecoded> {
    let ignored = read_exact(bytes, slot)?;
    if ignored.with_value.is_none() {
        return Ok(());
    }
    // The tag of a struct is written, and not read.
    let (again, mut own) = (named(slot.sendable())?, None);
    slot.with_another(&mut |copy| own = Some(read_named(&again, copy)));
    match ignored.fields.difference(&own.expect("it was called")?.fields).next() {
        Some(field) => Err(Undecoded::Unknown(shortened(field))),
        None => Ok(()),
    }
}

/// The CBOR of an encoded message or reply, unless it is in postcard.
#[must_use]
pub fn in_body(body: &[u8]) -> Option<&[u8]> {
    body.starts_with(MARK).then(|| &body[CBOR_START..])
}

/// The reverse of [`in_body`], for CBOR in the readable form.
#[must_use]
pub fn as_body(cbor: &[u8]) -> Vec<u8> {
    [MARK, cbor::unmarked(cbor)].concat()
}

fn from_compact<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Undecoded> {
    let (value, rest) = decimals::take(bytes)?;
    long_decimals_of_whole(&rest)?;
    Ok(value)
}

/// Reads postcard. Returns how many of its texts a `Decimal` would round.
pub(crate) fn read_compact(bytes: &[u8], slot: &mut dyn BodySlot) -> Result<usize, Undecoded> {
    long_decimals_of_whole(&slot.read_postcard(bytes)?)
}

#[inline]
fn long_decimals_of_whole(rest: &decimals::Remainder) -> Result<usize, Undecoded> {
    if rest.bytes == 0 { Ok(rest.long_decimals) } else { Err(Undecoded::Surplus(rest.bytes)) }
}

/// An earlier release may have sent an array of bytes that begins as the mark does.
fn read_named(bytes: &[u8], slot: &mut dyn BodySlot) -> Result<Ignored, Undecoded> {
    cbor::decode_into(&bytes[CBOR_START..], slot)
        .or_else(|error| read_compact(bytes, slot).map(|_| Ignored::default()).map_err(|_| error.into()))
}

fn named(value: &dyn Encodable) -> Result<Vec<u8>, Error> {
    Ok(as_body(&cbor::sorted(value, Form::Readable)?))
}

/// Equal for equal values, in whichever order their maps and sets are.
struct Likeness<'a> {
    written: Written,
    compact: Cow<'a, [u8]>,
    /// The named form, if postcard does not decide: it says less, or its bytes differ from those that were sent.
    named: Option<Vec<u8>>,
}

impl PartialEq for Likeness<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.written.is_like(&other.written)
            && self.compact.len() == other.compact.len()
            && match (&self.named, &other.named) {
                (Some(one), Some(other)) => cbor::same_items(&one[CBOR_START..], &other[CBOR_START..]),
                _ => self.compact == other.compact,
            }
    }
}

/// A value whose encoding is being chosen.
struct Outgoing<'a> {
    value: &'a dyn Sendable,
    pair: &'a mut dyn BodyPair,
}

impl Outgoing<'_> {
    fn named(&self) -> Result<Vec<u8>, Error> {
        named(self.value)
    }

    fn symmetry(&mut self) -> Symmetry {
        Symmetry::of(self.value, self.pair.copy())
    }

    /// What a receiver would get from `bytes`, to be compared with the value that was `sent`.
    fn read_back(&mut self, bytes: &[u8], sent: &Likeness<'_>) -> Result<Likeness<'static>, Undecoded> {
        if bytes.starts_with(MARK) {
            self.check_names(bytes)?;
        } else {
            read_compact(bytes, self.pair.body_copy())?;
        }
        let value = self.pair.body_copy().sendable();
        let mut compact = Vec::with_capacity(bytes.len());
        let written = value.append_compact(&mut compact, sent.written.is_sorted)?;
        let needs_names = sent.named.is_some() || compact != *sent.compact;
        Ok(Likeness {
            written,
            compact: compact.into(),
            named: needs_names.then(|| named(value)).transpose()?,
        })
    }

    /// Like `read_back`, where nothing is compared with the result.
    fn check_names(&mut self, bytes: &[u8]) -> Result<Ignored, Undecoded> {
        let ignored = read_named(bytes, self.pair.body_copy()).map_err(|error| match error {
            Undecoded::Named(error) if error.is_other_variant() => Undecoded::Changed(error),
            error => error,
        })?;
        cbor::check_read_back(self.pair, &ignored).map_err(Undecoded::Changed)?;
        Ok(ignored)
    }

    /// Otherwise postcard may read the next field in place of one, which does not show while their values are equal.
    fn reads_all_fields(&mut self) -> bool {
        let Ok(named) = self.named() else { return false };
        read_named(&named, self.pair.body_copy()).is_ok_and(|ignored| ignored.fields.is_empty())
    }
}

/// Replaces the postcard from `start` on with the named form, if only that one reads back.
#[inline(never)]
fn settle(
    bytes: &mut Vec<u8>,
    start: usize,
    value: &mut Outgoing<'_>,
    written: Written,
    (purpose, proof): (Purpose, Option<Proof>),
    scope: Option<&dyn Scope>,
) -> Result<(), Error> {
    // Only a shape that occurs again is worth a digest.
    let of_parts =
        proof.filter(|proof| proof.of_some_names().is_known()).and_then(|proof| proof.of_parts(value.value));
    if of_parts.or(proof.map(Proof::of_all_names)).is_some_and(Proof::is_known) {
        bytes.truncate(start);
        bytes.extend(value.named()?);
        return Ok(());
    }
    let mut choose = || {
        let choice = choose(&bytes[start..], value, written);
        let mut holds_for_any_data = || value.reads_all_fields() && value.symmetry().is_complete();
        match (proof, &choice) {
            (Some(proof), Choice::Compact) if holds_for_any_data() => proof.remember(),
            (Some(proof), Choice::NamedByShape(_)) => of_parts.unwrap_or(proof.of_all_names()).remember(),
            (Some(proof), Choice::NamedByParts(_)) => of_parts.unwrap_or(proof.of_some_names()).remember(),
            _ => {}
        }
        // Its `Drop` may panic too.
        value.pair.drop_copy();
        choice
    };
    let mut chosen = None;
    let mut choose = || chosen = catch_unwind(AssertUnwindSafe(&mut choose)).ok();
    match scope {
        Some(scope) => scope.enter(&mut choose),
        None => choose(),
    }
    let named = match chosen.unwrap_or_else(|| Choice::Unreadable("decoding it panicked".to_owned(), None)) {
        Choice::Changed(error) => return Err(error),
        Choice::Unreadable(reason, _) if purpose == Purpose::Store => {
            return Err(Error::new(format_args!("its type cannot read it back: {reason}")));
        }
        // The receiver of an unreadable value may have another type, or the scope that an address needs.
        Choice::Named(named)
        | Choice::NamedByShape(named)
        | Choice::NamedByParts(named)
        | Choice::Unreadable(_, Some(named)) => named,
        Choice::Unreadable(_, None) if written.needs_names => value.named()?,
        Choice::Compact | Choice::Tidied | Choice::Unreadable(_, None) => return Ok(()),
    };
    bytes.truncate(start);
    bytes.extend(named);
    Ok(())
}

enum Choice {
    Compact,
    /// The type changes what it reads in both forms, so names would gain nothing.
    Tidied,
    Named(Vec<u8>),
    /// postcard cannot carry its shape, and serde has buffered no part. So no value of that shape can become another variant.
    NamedByShape(Vec<u8>),
    /// The same with a buffered part, where no variant was chosen by its data. That holds only for parts of the same types.
    NamedByParts(Vec<u8>),
    /// The receiver would read another variant, and could not notice.
    Changed(Error),
    /// With the named form, if no type could read the postcard.
    Unreadable(String, Option<Vec<u8>>),
}

fn choose(compact: &[u8], value: &mut Outgoing<'_>, written: Written) -> Choice {
    let needs_guard = written.depth > UNGUARDED_DEPTH_MAX;
    let named = (written.has_readable_form || needs_guard).then(|| value.named());
    // postcard's decoder has no limit on depth, and that of CBOR has.
    if let Some(named) = named.as_ref().filter(|_| needs_guard) {
        let named = named.as_ref().map_err(|error| Undecoded::Named(error.clone()));
        match named.and_then(|named| value.check_names(named)) {
            Ok(_) | Err(Undecoded::Changed(_)) => {}
            Err(error) => return Choice::Unreadable(error.to_string(), None),
        }
    }
    let mut sent = Likeness { written, compact: compact.into(), named: named.and_then(Result::ok) };
    let in_postcard = (!written.needs_names).then(|| value.read_back(compact, &sent));
    // A likeness ignores the order of a tuple, so it may not show fields that have changed places.
    let is_swapped = |read: &Likeness<'_>| read.compact != compact && !value.symmetry().has_same_order;
    let in_postcard = in_postcard.filter(|read| !read.as_ref().is_ok_and(is_swapped));
    let is_unchanged = |sent: &Likeness<'_>| matches!(&in_postcard, Some(Ok(read)) if read == sent);
    if is_unchanged(&sent) {
        return Choice::Compact;
    }
    let named = match sent.named.take().map_or_else(|| value.named(), Ok) {
        Ok(named) => named,
        Err(error) => return Choice::Unreadable(error.to_string(), None),
    };
    sent.named = Some(named.clone());
    // Only the names show whether other bytes are another value, or a hash map in another order.
    if is_unchanged(&sent) {
        return Choice::Compact;
    }
    if written.needs_names
        || matches!(&in_postcard, Some(Err(Undecoded::Postcard(error))) if needs_names(error))
    {
        return match value.check_names(&named) {
            Ok(ignored) if ignored.has_untagged || ignored.has_recovered => Choice::Named(named),
            Ok(ignored) if ignored.may_differ => Choice::NamedByParts(named),
            Ok(_) => Choice::NamedByShape(named),
            Err(Undecoded::Changed(error)) => Choice::Changed(error),
            Err(error) => Choice::Unreadable(error.to_string(), Some(named)),
        };
    }
    match (in_postcard, value.read_back(&named, &sent)) {
        (Some(Ok(one)), Ok(other)) if one == other => Choice::Tidied,
        (_, Ok(_)) => Choice::Named(named),
        (_, Err(Undecoded::Changed(error))) => Choice::Changed(error),
        (Some(Ok(read)), Err(_)) if read.written.is_like(&written) && value.symmetry().is_complete() => {
            Choice::Tidied
        }
        (Some(Err(Undecoded::Postcard(PostcardError::Custom(_)))), Err(error)) => {
            Choice::Unreadable(error.to_string(), None)
        }
        (_, Err(error)) => Choice::Unreadable(error.to_string(), Some(named)),
    }
}

/// That values of one type and shape read back from postcard. Two that share a slot only displace each other.
#[derive(Clone, Copy)]
struct Proof(u64);

impl Proof {
    /// `None` if each such value must be read back.
    #[inline]
    fn to_cache(type_id: TypeId, written: Written, purpose: Purpose) -> Option<Self> {
        // The `Deserialize` of a type may draw random numbers, and a simulation must not depend on earlier ones.
        if purpose != Purpose::Send || written.may_lose_data || host::has_simulated_clock() {
            return None;
        }
        let mut proof = Self(written.shape);
        type_id.hash(&mut proof);
        Some(proof)
    }

    /// That all values of the shape need their names, and read back from them.
    fn of_all_names(self) -> Self {
        Self(mix(self.0, 1))
    }

    /// That some do.
    fn of_some_names(self) -> Self {
        Self(mix(self.0, 0))
    }

    /// That those do whose parts have the types of this one's.
    fn of_parts(self, value: &dyn Sendable) -> Option<Self> {
        Some(Self(mix(self.of_some_names().0, cbor::digest_of_kinds(value)?)))
    }

    #[inline]
    fn slot(self) -> &'static AtomicU64 {
        static SLOTS: [AtomicU64; 1 << SLOT_BITS] = [const { AtomicU64::new(0) }; 1 << SLOT_BITS];
        &SLOTS[(self.0 >> (u64::BITS - SLOT_BITS)) as usize]
    }

    #[inline]
    fn is_known(self) -> bool {
        self.slot().load(Ordering::Relaxed) == self.0
    }

    fn remember(self) {
        self.slot().store(self.0, Ordering::Relaxed);
    }
}

impl Hasher for Proof {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    #[inline]
    fn write_u64(&mut self, number: u64) {
        self.0 = mix(self.0, number);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// No length, variant, option or number of up to 64 bits begins so in postcard. It ends with the tag of readable CBOR.
pub(crate) const MARK: &[u8] = b"\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xFF\xD9\xD9\xF7";
const CBOR_START: usize = 10;
/// Any thread has the stack to decode this many levels.
const UNGUARDED_DEPTH_MAX: usize = 64;
/// 32 KiB in all.
const SLOT_BITS: u32 = 12;

#[cfg(test)]
mod laws;
#[cfg(test)]
mod tests;
