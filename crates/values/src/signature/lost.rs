//! Finds a field that a type has dropped from a value with names.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use netcore::input::quote::shortened;

use crate::cbor::{self, Ignored, take_head};
use crate::hash::{hash, mix};

/// Reads a value as the type, and writes it again.
type Rewrite<'a> = &'a dyn Fn(&[u8]) -> Option<(Vec<u8>, Ignored)>;

/// A field of `sent`, other than a null, that has had no effect on `own`, which the type has made of it.
pub(super) fn dropped_field(
    sent: &[u8],
    ignored: &Ignored,
    own: &[u8],
    rewrite: Rewrite<'_>,
) -> Option<String> {
    let sent_fields = fields(sent)?;
    let with_values = || sent_fields.iter().filter(|field| sent[field.value.start] != NULL);
    if ignored.with_value.is_some() {
        // A type may write a field that it does not read, such as the tag of a struct.
        let unread = rewrite(own).map_or_default(|(_, ignored)| ignored.fields);
        let is_unknown =
            |field: &&Field<'_>| ignored.fields.contains(field.name) && !unread.contains(field.name);
        if let Some(field) = with_values().find(is_unknown) {
            return Some(shortened(field.name));
        }
    }
    if !ignored.is_partial {
        return None;
    }
    // serde reports nothing about a flattened or tagged part. So a field that is written less often gets a nonsense value.
    // The type notices that if it reads the field under an alias, or has only omitted its default.
    let mut surplus = BTreeMap::<u64, isize>::new();
    for field in with_values() {
        *surplus.entry(field.path).or_default() += 1;
    }
    for field in fields(own)?.iter().filter(|field| own[field.value.start] != NULL) {
        *surplus.entry(field.path).or_default() -= 1;
    }
    let mut seen = BTreeSet::new();
    let (first, repeated): (Vec<_>, Vec<_>) =
        with_values().filter(|field| surplus[&field.path] > 0).partition(|field| seen.insert(field.path));
    let has_no_effect = |field: &&Field<'_>| {
        let trial = [&sent[..field.value.start], NONSENSE, &sent[field.value.end..]].concat();
        rewrite(&trial).is_some_and(|(again, _)| cbor::same_items(&again, own))
    };
    first.into_iter().chain(repeated).take(TRIALS_MAX).find(has_no_effect).map(|field| shortened(field.name))
}

/// Whether `own` has a field that `sent` lacks.
pub(super) fn has_gained_field(sent: &[u8], own: &[u8]) -> bool {
    let paths = |cbor| BTreeSet::from_iter(fields(cbor).into_iter().flatten().map(|field| field.path));
    !paths(own).is_subset(&paths(sent))
}

/// Whether a struct with a flattened part has a field less in `own`.
pub(super) fn has_lost_flattened_field(sent: &[u8], own: &[u8]) -> bool {
    let count = |cbor| fields(cbor).into_iter().flatten().filter(|field| field.is_flattened).count();
    count(own) < count(sent)
}

/// How often a value has the bytes of this name.
pub(super) fn occurrences(name: &str, cbor: &[u8]) -> usize {
    let Ok(text) = cbor::encode(name) else { return 0 };
    cbor.windows(text.len()).filter(|bytes| *bytes == text).count()
}

/// An entry of a map whose key is a text.
struct Field<'a> {
    name: &'a str,
    /// A hash of its name and those of the fields around it.
    path: u64,
    value: Range<usize>,
    /// Its map has no length, which is how serde writes a struct with a flattened part.
    is_flattened: bool,
}

/// A list or map that is being read.
struct Open<'a> {
    /// Keys count too. `None` until a break.
    items: Option<u64>,
    done: u64,
    is_map: bool,
    path: u64,
    /// The field whose value is being read.
    field: Option<Field<'a>>,
}

/// All fields at any depth. `None` if the bytes are malformed.
fn fields(cbor: &[u8]) -> Option<Vec<Field<'_>>> {
    let mut found = Vec::new();
    let mut stack = Vec::<Open<'_>>::new();
    let mut rest = cbor;
    loop {
        let mut text = None;
        match take_head(&mut rest)? {
            (TAG, _) => continue,
            (major @ (BYTES | TEXT), length) => {
                let bytes = rest.split_off(..usize::try_from(length?).ok()?)?;
                text = str::from_utf8(bytes).ok().filter(|_| major == TEXT);
            }
            (major @ (LIST | MAP), length) if length != Some(0) => {
                let is_map = major == MAP;
                let items = length.map(|length| length.saturating_mul(if is_map { 2 } else { 1 }));
                let path =
                    stack.last().map_or(0, |open| open.field.as_ref().map_or(open.path, |field| field.path));
                stack.push(Open { items, done: 0, is_map, path, field: None });
                continue;
            }
            (_, None) => _ = stack.pop()?,
            _ => {}
        }
        // An item has ended, and with it each list or map whose last item it is.
        let end = cbor.len() - rest.len();
        loop {
            let Some(open) = stack.last_mut() else { return Some(found) };
            found.extend(open.field.take().map(|field| Field { value: field.value.start..end, ..field }));
            if let Some(name) = text.take().filter(|_| open.is_map && open.done % 2 == 0) {
                open.field = Some(Field {
                    name,
                    path: mix(open.path, hash(name.as_bytes())),
                    value: end..end,
                    is_flattened: open.items.is_none(),
                });
            }
            open.done += 1;
            if open.items != Some(open.done) {
                break;
            }
            stack.pop();
        }
    }
}

const BYTES: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const TAG: u8 = 6;
const NULL: u8 = 0xF6;
/// `[{"\0": true}]`
const NONSENSE: &[u8] = b"\x81\xA1\x61\0\xF5";
/// Each reads the whole value again.
const TRIALS_MAX: usize = 64;
