//! The errors that serde builds and discards.
//!
//! serde copies an untagged enum or a flattened part into a buffer, and reads that without the decoder. But each variant that fails
//! builds one of our errors. So a *trial*, which reads a value with one item replaced, shows what the variants accept.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use serde::de::{Expected, Unexpected};

use crate::learned::Reader;

/// The errors that were built during a trial.
#[derive(Default)]
pub(crate) struct Refusals {
    pub(super) count: usize,
    /// The bytes that a string would have taken if they were UTF-8.
    pub(super) by_strings: BTreeSet<Vec<u8>>,
    /// A further variant was tried with [`BINARY`], after a string.
    pub(super) has_later_variant: bool,
    /// Those since the last untagged enum began, in the order of its variants.
    pub(super) of_enum: Vec<Refusal>,
    /// What each type expects that has rejected [`STAND_IN`].
    pub(crate) readers: Vec<String>,
    /// What the last type that has rejected a boolean expects, and the `count` with that error.
    pub(super) of_boolean: Option<(String, usize)>,
    /// An enum has got a name that none of its variants has.
    pub(super) has_unknown_variant: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// It has got a map, and expects this.
    NoMap(String),
    /// A struct has got a boolean as the name of a field.
    NoName,
    /// A struct has got one of its fields twice.
    Duplicate,
    Other,
}

pub(crate) fn watch<T>(trial: impl FnOnce() -> T) -> (T, Refusals) {
    struct Outer(Option<Refusals>);
    impl Drop for Outer {
        fn drop(&mut self) {
            REFUSALS.set(self.0.take());
        }
    }
    let _outer = Outer(REFUSALS.replace(Some(Refusals::default())));
    (trial(), REFUSALS.take().unwrap_or_default())
}

/// How many errors this thread has built.
#[inline]
pub(super) fn total() -> usize {
    TOTAL.get()
}

pub(super) fn begin_enum() {
    note(|refusals| refusals.of_enum.clear());
}

/// Notes an error. The functions below add what is known of it.
pub(super) fn note_error() {
    TOTAL.set(TOTAL.get().wrapping_add(1));
    note(|refusals| {
        refusals.count += 1;
        refusals.of_enum.push(Refusal::Other);
    });
}

/// A string rejects bytes for their value, and most other types for their type.
pub(super) fn note_unexpected(item: Unexpected<'_>, expected: &dyn Expected, is_for_value: bool) {
    note(|refusals| match item {
        Unexpected::Bytes(bytes) => {
            if bytes == &STAND_IN[1..] {
                refusals.readers.push(expected.to_string());
            }
            refusals.has_later_variant |= bytes == BINARY && refusals.by_strings.contains(BINARY);
            if is_for_value {
                refusals.by_strings.insert(bytes.to_vec());
            }
        }
        Unexpected::Map => refusals.explain(Refusal::NoMap(expected.to_string())),
        Unexpected::Bool(_) => {
            let expected = expected.to_string();
            if Reader::of(&expected) == Some(Reader::FieldName) {
                refusals.explain(Refusal::NoName);
            }
            refusals.of_boolean = Some((expected, refusals.count));
        }
        _ => {}
    });
}

/// The decoder itself has rejected an item for this reader.
#[cold]
pub(super) fn note_reader(expected: &dyn Expected) {
    note(|refusals| refusals.readers.push(expected.to_string()));
}

pub(super) fn note_duplicate() {
    note(|refusals| refusals.explain(Refusal::Duplicate));
}

pub(super) fn note_unknown_variant() {
    note(|refusals| refusals.has_unknown_variant = true);
}

impl Refusals {
    fn explain(&mut self, refusal: Refusal) {
        if let Some(last) = self.of_enum.last_mut() {
            *last = refusal;
        }
    }
}

fn note(change: impl FnOnce(&mut Refusals)) {
    // A thread that is ending has no trial.
    let _ended = REFUSALS.try_with(|refusals| refusals.borrow_mut().as_mut().map(change));
}

thread_local! {
    static REFUSALS: RefCell<Option<Refusals>> = const { RefCell::new(None) };
    static TOTAL: Cell<usize> = const { Cell::new(0) };
}

/// A UUID accepts it.
pub(super) const BINARY: &[u8] = &[0xFE; 16];
/// Three bytes in CBOR, which are no number, text, id or compound.
pub(crate) const STAND_IN: &[u8] = b"\x43\xFE\xFD\xFC";
