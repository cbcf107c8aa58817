//! The structure of a JSON text, found in one pass.

use std::cmp::Ordering;
use std::ops::Range;

use super::tokens::{Token, TokenKind, tokens};

/// The parts of a well-formed JSON text. Unlike a `serde_json::Value` it keeps their spelling, and allocates nothing for each of them.
#[derive(Debug)]
pub struct Tape<'a> {
    json: &'a str,
    root: Entry,
    /// The parts of a list or an object lie side by side.
    entries: Vec<Entry>,
    /// The names of all fields, without escapes.
    names: Vec<u8>,
    is_ambiguous: bool,
}

/// A value on a [`Tape`].
#[derive(Debug, Clone, Copy)]
pub struct Part<'a> {
    tape: &'a Tape<'a>,
    entry: &'a Entry,
}

#[derive(Debug, Clone, Copy, Default)]
struct Entry {
    /// In the text, with its quotes. Only a field has a key and a name.
    key: Span,
    name: Span,
    /// In the text.
    value: Span,
    /// Among the entries.
    parts: Span,
}

/// Half the size of a `Range<usize>`.
#[derive(Debug, Clone, Copy, Default)]
struct Span(u32, u32);

impl<'a> Tape<'a> {
    /// `None` if the text has 4 GiB or more. It does not check the syntax: a malformed text has no tape, or a meaningless one.
    #[must_use]
    pub fn of(json: &'a str) -> Option<Self> {
        u32::try_from(json.len()).ok()?;
        let mut tape = Self {
            json,
            root: Entry::default(),
            entries: Vec::new(),
            names: Vec::new(),
            is_ambiguous: false,
        };
        // Each open list or object, followed by its parts so far.
        let mut pending = Vec::<Entry>::new();
        let mut open = Vec::<usize>::new();
        let mut next = Entry::default();
        for Token { at, text, kind } in tokens(json) {
            let span = Span::of(at..at + text.len());
            match kind {
                TokenKind::Key => next = Entry { key: span, name: tape.add_name(text), ..next },
                TokenKind::Close => {
                    let container = open.pop()?;
                    let parts = tape.add_parts(&mut pending[container + 1..], text == "}");
                    pending.truncate(container + 1);
                    pending[container].parts = parts;
                    pending[container].value.1 = span.1;
                }
                TokenKind::Open | TokenKind::Text | TokenKind::Word => {
                    if kind == TokenKind::Open {
                        open.push(pending.len());
                    }
                    pending.push(Entry { value: span, ..std::mem::take(&mut next) });
                }
            }
        }
        tape.root = *pending.first()?;
        Some(tape)
    }

    /// The whole value.
    #[must_use]
    pub fn root(&self) -> Part<'_> {
        Part { tape: self, entry: &self.root }
    }

    /// Whether a field is given twice, or has a name that is not Unicode.
    pub(super) fn is_ambiguous(&self) -> bool {
        self.is_ambiguous
    }

    fn add_name(&mut self, key: &str) -> Span {
        let start = self.names.len();
        let contents = &key.as_bytes()[1..key.len() - 1];
        if !contents.contains(&b'\\') {
            self.names.extend_from_slice(contents);
        } else if let Ok(name) = serde_json::from_str::<String>(key) {
            self.names.extend_from_slice(name.as_bytes());
        } else {
            self.is_ambiguous = true;
            self.names.push(NOT_UTF_8);
        }
        Span::of(start..self.names.len())
    }

    fn add_parts(&mut self, parts: &mut [Entry], are_fields: bool) -> Span {
        let start = self.entries.len();
        if are_fields {
            let name = |entry: &Entry| &self.names[entry.name.range()];
            parts.sort_by(|one, other| order(name(one), name(other)));
            let namesakes = parts.chunk_by(|one, other| order(name(one), name(other)).is_eq());
            self.entries.extend(namesakes.filter_map(<[Entry]>::last));
            self.is_ambiguous |= self.entries.len() - start < parts.len();
        } else {
            self.entries.extend_from_slice(parts);
        }
        Span::of(start..self.entries.len())
    }
}

impl<'a> Part<'a> {
    /// Its offset in the text.
    #[must_use]
    pub fn at(self) -> usize {
        self.entry.value.range().start
    }

    /// As it is spelt, without space around it.
    #[inline]
    #[must_use]
    pub fn text(self) -> &'a str {
        &self.tape.json[self.entry.value.range()]
    }

    /// The name of a field, without quotes and escapes. It is UTF-8 unless it has half of a surrogate pair.
    #[inline]
    #[must_use]
    pub fn name(self) -> &'a [u8] {
        &self.tape.names[self.entry.name.range()]
    }

    /// The elements of a list, or the fields of an object in the order of their names. Of two fields with one name it has the last.
    #[inline]
    pub fn parts(self) -> impl Iterator<Item = Self> {
        self.entries().iter().map(move |entry| Self { entry, ..self })
    }

    /// `None` unless it is an object with this field.
    #[must_use]
    pub fn field(self, name: &[u8]) -> Option<Self> {
        let fields = self.is_object().then(|| self.entries())?;
        let nth = fields.binary_search_by(|entry| order(&self.tape.names[entry.name.range()], name)).ok()?;
        Some(Self { entry: &fields[nth], ..self })
    }

    /// Whether it is an object.
    #[inline]
    #[must_use]
    pub fn is_object(self) -> bool {
        self.text().starts_with('{')
    }

    /// Whether it is a list.
    #[inline]
    #[must_use]
    pub fn is_list(self) -> bool {
        self.text().starts_with('[')
    }

    /// `None` unless it is a list with this element.
    pub(super) fn element(self, nth: usize) -> Option<Self> {
        Some(Self { entry: self.entries().get(nth).filter(|_| self.is_list())?, ..self })
    }

    /// The name of a field as it is spelt.
    pub(super) fn key(self) -> &'a str {
        &self.tape.json[self.entry.key.range()]
    }

    #[inline]
    fn entries(self) -> &'a [Entry] {
        &self.tape.entries[self.entry.parts.range()]
    }
}

impl Span {
    /// No range of a tape ends beyond the length of its text.
    fn of(range: Range<usize>) -> Self {
        Self(range.start as u32, range.end as u32)
    }

    #[inline]
    fn range(self) -> Range<usize> {
        self.0 as usize..self.1 as usize
    }
}

/// The order of strings. The first byte decides for most names, and saves a call of `memcmp`.
pub(super) fn order(one: &[u8], other: &[u8]) -> Ordering {
    one.first().cmp(&other.first()).then_with(|| one.cmp(other))
}

/// It stands for a name that no string can hold.
const NOT_UTF_8: u8 = 0xFF;
