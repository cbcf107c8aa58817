//! Compares what a type has written with what it reads back. Values need not be `PartialEq`, and a type may tidy what it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::discriminant;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::numbers::Number;
use super::{Error, Form, Ignored, decode, decode_into, parts, same_items, unsorted};
use crate::assumptions::is_cow;
use crate::erased::{AnyPair, Inspectable, Pair, Target, Unsized, never_differs};
use crate::hash::mix;

/// How many parts of each kind a value has in each place, with the name of their type. It holds only within one process.
#[derive(Debug)]
pub struct Variants(BTreeMap<(u64, u64), (usize, &'static str)>);

impl Variants {
    /// A value that has no compact form has an empty one, which agrees with any other.
    pub fn of<T: Serialize + ?Sized>(value: &T) -> Self {
        Self::of_any(&Unsized(value))
    }

    fn of_any(value: &dyn Inspectable) -> Self {
        let mut counts = BTreeMap::new();
        let walked = value.each_part(&mut |part| {
            counts.entry((part.place, part.kind)).or_insert((0, part.type_name)).0 += 1;
        });
        Self(walked.map_or_default(|()| counts))
    }

    /// # Errors
    ///
    /// A part of this value has another kind in `read`. A type that only drops, adds or rewrites its data passes.
    pub fn check(&self, read: &Self) -> Result<(), Error> {
        for (key @ (place, _), (count, type_name)) in &self.0 {
            let others = || read.0.range((*place, 0)..=(*place, u64::MAX));
            if read.count(key) < *count && others().any(|(other, (count, _))| *count > self.count(other)) {
                return Err(Error::other_variant(type_name));
            }
        }
        Ok(())
    }

    fn count(&self, key: &(u64, u64)) -> usize {
        self.0.get(key).map_or(0, |(count, _)| *count)
    }
}

/// Checks a value that [may differ](super::Ignored::may_differ) from the one that was written.
///
/// # Errors
///
/// It has another variant of an untagged enum.
pub fn check_variants<T: Serialize>(written: &T, read: &T) -> Result<(), Error> {
    compare(written, read, discriminant(written) != discriminant(read))
}

/// [`check_variants`] for a value and its copy.
pub(crate) fn check_pair(pair: &dyn AnyPair) -> Result<(), Error> {
    compare(pair.written(), pair.read(), pair.has_other_discriminant())
}

fn compare(
    written: &dyn Inspectable,
    read: &dyn Inspectable,
    has_other_discriminant: bool,
) -> Result<(), Error> {
    let name = written.name_of_type();
    if has_other_discriminant && !is_cow(name) {
        return Err(Error::other_variant(name));
    }
    if digest(written) == digest(read) {
        Ok(())
    } else {
        Variants::of_any(written).check(&Variants::of_any(read))
    }
}

/// Like [`check_variants`], with the encoding of `written`. One that its type rejects for another reason passes, because nobody misreads it.
///
/// # Errors
///
/// As for [`check_variants`].
pub fn check_variants_in<T: Serialize + DeserializeOwned>(written: &T, cbor: &[u8]) -> Result<(), Error> {
    check_variants_with(written, cbor, never_differs)
}

/// Whether two values are known to differ, by other means than serde.
pub type Differ<T> = fn(&T, &T) -> bool;

/// Like [`check_variants_in`]. `differ` also tells variants of one type apart, which serde does not.
///
/// # Errors
///
/// As for [`check_variants`].
pub fn check_variants_with<T: Serialize + DeserializeOwned>(
    written: &T,
    cbor: &[u8],
    differ: Differ<T>,
) -> Result<(), Error> {
    check_encoding(&mut Pair::new(written, differ), cbor)
}

pub(crate) fn check_encoding(pair: &mut dyn AnyPair, cbor: &[u8]) -> Result<(), Error> {
    match decode_into(cbor, pair.copy()) {
        Ok(ignored) => check_read_back(pair, &ignored),
        Err(error) if error.is_other_variant() => Err(error),
        Err(_) => Ok(()),
    }
}

pub(crate) fn check_read_back(pair: &dyn AnyPair, ignored: &Ignored) -> Result<(), Error> {
    // A type that tidies its data differs too, but serde shows that.
    let have_same_data = || {
        let encoded = [pair.written(), pair.read()].map(|value| unsorted(value, Form::Compact));
        matches!(encoded, [Ok(one), Ok(other)] if same_items(&one, &other))
    };
    match ignored.twins {
        Some(name) if pair.differs() && have_same_data() => Err(Error::other_variant(name)),
        _ if ignored.may_differ => check_pair(pair),
        _ => Ok(()),
    }
}

/// Equal for equal [`Variants`]. It saves their allocations.
fn digest(value: &dyn Inspectable) -> Option<u64> {
    let mut sum = 0_u64;
    let mut add = |part: parts::Part| sum = sum.wrapping_add(mix(part.place, part.kind));
    value.each_part(&mut add).ok().map(|()| sum)
}

/// Equal for values that have the same kinds of part in each place, however many.
pub(crate) fn digest_of_kinds(value: &dyn Inspectable) -> Option<u64> {
    let mut kinds = BTreeSet::new();
    value.each_part(&mut |part| _ = kinds.insert(mix(part.place, part.kind))).ok()?;
    Some(kinds.into_iter().fold(0, u64::wrapping_add))
}

/// Whether a type reads as it writes. With `from` or `deserialize_with` it may not, and postcard then misreads only some values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Symmetry {
    pub(crate) has_same_order: bool,
    has_same_integers: bool,
}

impl Symmetry {
    /// `target` has the type of `value`, and keeps what it has.
    pub(crate) fn of(value: &dyn Inspectable, target: &mut dyn Target) -> Self {
        let expected = unsorted(value, Form::Compact).map_or_default(|cbor| decode::expected(&cbor, target));
        let mut integers = expected.integers.into_iter();
        let mut has_same_integers = true;
        let walked = value.each_part(&mut |part| {
            if let Some((written, Number::Integer(_))) = part.number {
                has_same_integers &= integers.next().is_none_or(|read| read.trim_matches('`') == written);
            }
        });
        Self {
            has_same_order: !expected.has_other_order,
            has_same_integers: has_same_integers && walked.is_ok(),
        }
    }

    pub(crate) fn is_complete(self) -> bool {
        self.has_same_order && self.has_same_integers
    }
}
