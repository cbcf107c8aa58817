//! Marks a text that is no string, such as an id, for a reader whose variants the writer does not know.
//!
//! The mark is a length of eight bytes. CBOR allows that, so any release reads the same text. This one also checks that an
//! untagged enum does not take it for a `String`. That depends only on the types, so one text of each is marked.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::panic::Location;

use serde::de::DeserializeOwned;
use serde::{Serialize, Serializer};

use super::{Form, decode_into, encode};
use crate::erased::{AnyPair, Pair, never_differs};
use crate::{assumptions, learned};

/// The encoding `plain` of a value with marks, for a later build that has reordered its variants. `None` if it needs none.
pub fn with_marks<T: Serialize + DeserializeOwned>(value: &T, plain: &[u8]) -> Option<Vec<u8>> {
    marked_copy(&mut Pair::new(value, never_differs), plain)
}

pub(crate) fn marked_copy(pair: &mut dyn AnyPair, plain: &[u8]) -> Option<Vec<u8>> {
    let marked = encode::marked(pair.written(), Form::of(plain)).ok()?;
    (marked.len() != plain.len() && decode_into(&marked, pair.copy()).is_ok()).then_some(marked)
}

/// Writes one of the [marked texts](super::Ignored::marked) with its mark, for a copy that lacks the type.
#[derive(Debug, Clone, Copy)]
pub struct Marked<'a>(pub &'a str);

impl Serialize for Marked<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_newtype_struct(MARKED, self.0)
    }
}

/// What has written a text.
#[derive(Clone, Copy)]
pub(super) enum Source {
    /// This call of `serialize_str`.
    Call(&'static Location<'static>),
    /// The `Display` of the type with this name.
    Display(&'static str),
}

/// A first encoding chooses the texts, and a second one marks them.
#[derive(Default)]
pub(super) struct Marks {
    /// The type that is being written, if it may be an untagged enum with a `String`.
    holder: Option<&'static str>,
    /// By holder and source. The least one does not depend on the order of a hash map.
    least: BTreeMap<(&'static str, &'static str), String>,
}

impl Marks {
    /// A value begins, whose type has this name and size.
    #[inline]
    pub(super) fn enter(&mut self, name: &'static str, bytes: usize) {
        let has_room = bytes >= size_of::<String>() || assumptions::may_be_pointer(name);
        self.holder = has_room.then_some(name);
    }

    /// Whether to mark a text. `has_asked` is whether its source has asked for the form.
    ///
    /// The text of an unknown type gets no mark, because it may be a string.
    pub(super) fn choose(&mut self, text: &str, source: Source, has_asked: bool) -> bool {
        let Some(holder) = self.holder else { return false };
        let (source, is_parsed) = match source {
            Source::Call(call) => (call.file(), learned::is_decimal_call(call)),
            Source::Display(type_name) => (type_name, assumptions::displays_time(type_name)),
        };
        let is_parsed = is_parsed || (has_asked && is_id_or_address(text));
        if !is_parsed || assumptions::is_parsed_type(holder) {
            return false;
        }
        let least = self.least.entry((holder, source)).or_insert_with(|| text.to_owned());
        if text < least.as_str() {
            text.clone_into(least);
        }
        least == text
    }

    pub(super) fn is_empty(&self) -> bool {
        self.least.is_empty()
    }
}

fn is_id_or_address(text: &str) -> bool {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    is_uuid || text.parse::<IpAddr>().is_ok() || text.parse::<SocketAddr>().is_ok()
}

/// The first byte of a marked text.
pub(super) const HEAD: u8 = 0x7B;
pub(super) const MARKED: &str = "$values::cbor::Marked";
