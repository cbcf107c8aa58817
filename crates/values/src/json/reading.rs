//! Compares a JSON text with the text that its type writes for the same value.
//!
//! Usually each field and each number is written again in its place, which proves that the type has lost nothing. Otherwise it may
//! only have moved or converted something. The searches of `exact`, `spellings` and `unknown_field` decide that, and read the text many times.

use std::fmt;

use super::exact::{self, Narrowing};
use super::tape::{Part, Tape};
use super::{Tree, spellings, unknown_field};

/// A text that a type has accepted.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    /// Well-formed JSON.
    pub text: &'a str,
    /// The arguments of a message. It is written with their names, which the text may omit.
    pub arguments: &'a [&'a str],
    /// Writes the value that the type has read. A check calls it at most once.
    pub write: &'a dyn Fn() -> Option<String>,
    /// Reads another text as the type, and writes it again. Most texts do not need it.
    pub rewrite: &'a dyn Fn(&str) -> Option<String>,
}

/// What a type has certainly kept of a text. `false` proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Kept {
    /// Each field that is not null.
    pub(super) fields: bool,
    /// Each number, and no field was replaced by a second one of its name.
    pub(super) numbers: bool,
}

impl Reading<'_> {
    /// Checks that the type has changed nothing that it has read.
    ///
    /// # Errors
    ///
    /// The description of a rounded number, or of a field or a key that is given twice.
    pub fn check_exact(self, narrowing: Narrowing) -> Result<(), String> {
        if !self.text.contains('{') && exact::is_safe(self.text) {
            return Ok(());
        }
        self.check_values(narrowing).map(drop)
    }

    /// Like [`check_exact`](Self::check_exact), and checks that the type has read all of it.
    ///
    /// # Errors
    ///
    /// As for `check_exact`, or the description of an unknown field.
    pub fn check_whole(self, narrowing: Narrowing) -> Result<(), String> {
        let Some(written) = self.check_values(narrowing)? else { return Ok(()) };
        match unknown_field::search(self.text, &written, self.arguments, self.rewrite) {
            Some(field) => Err(format!("unknown field `{field}`")),
            None => Ok(()),
        }
    }

    /// Returns what the type has written, if that may lack a field.
    fn check_values(self, narrowing: Narrowing) -> Result<Option<String>, String> {
        let Self { text, arguments, write, rewrite } = self;
        let Some(written) = write() else { return exact::check_fields(text).map(|()| None) };
        let kept = Kept::of(text, &written, arguments);
        if !kept.numbers && !exact::is_safe(text) {
            exact::search(text, &written, narrowing, rewrite)?;
        }
        if kept.fields {
            return Ok(None);
        }
        self.check_spellings(&written).map(|()| Some(written))
    }

    pub(super) fn check_spellings(self, written: &str) -> Result<(), String> {
        let Some((given, written)) = Tree::parse(self.text).zip(Tree::parse(written)) else { return Ok(()) };
        let rewrite = |trial: &Tree| Tree::parse(&(self.rewrite)(&trial.to_string())?);
        spellings::check(&given, &written, self.arguments, &rewrite)
    }
}

impl fmt::Debug for Reading<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Reading").field("text", &self.text).finish_non_exhaustive()
    }
}

impl Kept {
    pub(super) const ALL: Self = Self { fields: true, numbers: true };
    const NOTHING: Self = Self { fields: false, numbers: false };

    pub(super) fn of(text: &str, written: &str, arguments: &[&str]) -> Self {
        if text.trim_ascii() == written {
            return Self::ALL;
        }
        match [text, written].map(|json| Tape::of(json).filter(|tape| !tape.is_ambiguous())) {
            [Some(given), Some(written)] => Self::of_message(given.root(), written.root(), arguments),
            _ => Self::NOTHING,
        }
    }

    /// The arguments are given by name, by position, or as one bare value.
    fn of_message(given: Part<'_>, written: Part<'_>, arguments: &[&str]) -> Self {
        let argument = |nth: usize| written.field(arguments.get(nth)?.as_bytes());
        let mut kept = Self::of_part(given, Some(written), DEPTH_MAX);
        if kept != Self::ALL && arguments.len() == 1 {
            kept = kept.or(Self::of_part(given, argument(0), DEPTH_MAX));
        }
        if kept != Self::ALL && given.is_list() && !arguments.is_empty() {
            let by_position = |(nth, given)| Self::of_part(given, argument(nth), DEPTH_MAX);
            kept = kept.or(Self::all(given.parts().enumerate().map(by_position)));
        }
        kept
    }

    /// `written` has the same path as `given`.
    fn of_part(given: Part<'_>, written: Option<Part<'_>>, depth: usize) -> Self {
        if written.is_some_and(|written| written.text() == given.text()) {
            return Self::ALL;
        }
        let Some(depth) = depth.checked_sub(1) else { return Self::NOTHING };
        if given.is_object() {
            Self::all(given.parts().map(|field| {
                let written = written.and_then(|written| written.field(field.name()));
                let of_name = Self {
                    fields: field.text() == "null" || written.is_some_and(|written| written.text() != "null"),
                    numbers: exact::keeps_number(field.key(), written.map(Part::key)),
                };
                of_name.and(Self::of_part(field, written, depth))
            }))
        } else if given.is_list() {
            Self::all(given.parts().enumerate().map(|(nth, element)| {
                Self::of_part(element, written.and_then(|written| written.element(nth)), depth)
            }))
        } else {
            Self { fields: true, numbers: exact::keeps_number(given.text(), written.map(Part::text)) }
        }
    }

    fn all(mut parts: impl Iterator<Item = Self>) -> Self {
        let add = |kept: Self, part| Some(kept.and(part)).filter(|kept| *kept != Self::NOTHING);
        parts.try_fold(Self::ALL, add).unwrap_or(Self::NOTHING)
    }

    fn and(self, other: Self) -> Self {
        Self { fields: self.fields && other.fields, numbers: self.numbers && other.numbers }
    }

    fn or(self, other: Self) -> Self {
        Self { fields: self.fields || other.fields, numbers: self.numbers || other.numbers }
    }
}

/// It bounds the stack. serde_json reads no deeper, except into a value that it ignores or keeps raw.
pub(super) const DEPTH_MAX: usize = 128;
