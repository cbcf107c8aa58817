//! The place of a stored key in the order of values.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

use super::trace::{Part, Role, Text};
use super::{Class, KeyModel, ordered};
use crate::assumptions::{KeyText, key_text};
use crate::stored::Tree;

/// Two keys compare as their bytes do, unless they first differ within a correction.
#[derive(Debug, Clone)]
pub struct Place {
    /// As it is stored.
    pub key: Bytes,
    /// The key with its corrections. It sorts as the value does, and is never stored.
    pub value: Bytes,
    /// They ascend, and do not overlap.
    pub corrections: Vec<Correction>,
}

/// Bytes of a key that do not sort as their value does, and some that do. They are one of a few alternatives, such as variants, so a
/// scan can visit each.
#[derive(Debug, Clone, PartialEq)]
pub struct Correction {
    /// Where they lie in the key.
    pub bytes: Range<usize>,
    sorted: Vec<u8>,
    /// The lowest and the highest alternative. They are empty if any bytes may be one.
    alternatives: [Vec<u8>; 2],
}

#[derive(Debug, Clone, Copy)]
enum Meaning {
    Text,
    /// A date, or a time that has no offset or is always in UTC.
    Calendar {
        has_long_years: bool,
    },
    Number,
    Time,
}

/// Finds the places of keys of one type.
#[derive(Debug)]
pub struct Places {
    /// That type.
    pub model: KeyModel,
    /// By the position of a part, and its type.
    meanings: BTreeMap<(usize, &'static str), Meaning>,
}

impl Place {
    /// The start of `value` that all keys share which have the same first `length` bytes.
    pub fn value_of_first(&self, length: usize) -> Vec<u8> {
        let end = self.beyond(length).next().map_or(length, |next| next.bytes.start.min(length));
        corrected(&self.key[..end.min(self.key.len())], &self.corrections)
    }

    /// The corrections that do not lie within the first `length` bytes.
    pub fn beyond(&self, length: usize) -> impl Iterator<Item = &Correction> {
        self.corrections.iter().filter(move |correction| correction.bytes.end > length)
    }

    /// The starts of the lowest and the highest key that a correction may move past this one.
    pub fn rivals(&self, correction: &Correction) -> [Bytes; 2] {
        let start = &self.key[..correction.bytes.start];
        correction.alternatives.each_ref().map(|alternative| ordered::joined(start, alternative))
    }

    /// How many bytes two keys share.
    pub fn shared(&self, other: &Self) -> usize {
        self.key.iter().zip(&other.key).take_while(|(one, other)| one == other).count()
    }
}

impl Correction {
    fn new(bytes: Range<usize>, sorted: Vec<u8>) -> Self {
        Self { bytes, sorted, alternatives: Default::default() }
    }
}

impl Places {
    /// It keeps what it learns about the type, so use one for a whole scan.
    pub fn new(model: KeyModel) -> Self {
        Self { model, meanings: BTreeMap::new() }
    }

    /// The place of a stored key. It fails for a part that needs a wrapper, which only a hand-written `impl SortKey` can let in.
    pub fn of(&mut self, key: &Bytes) -> Result<Place, String> {
        let mut corrections = Vec::new();
        for (position, part) in self.model.parts(key).iter().enumerate() {
            match &part.role {
                Role::Scalar(_) => corrections.extend(of_zero(part)),
                Role::Text(_) if self.model.class == Class::Untyped => {}
                Role::Text(text) => {
                    let meaning = self.meanings.entry((position, text.types[0]));
                    match *meaning.or_insert_with(|| meaning_of(&self.model, key, part, text)) {
                        Meaning::Text => {}
                        // `00.25Z` is below `00Z`.
                        Meaning::Calendar { .. } if text.text.ends_with('Z') => {
                            return Err(self.refusal("ByTime"));
                        }
                        Meaning::Calendar { has_long_years } => {
                            corrections.extend(of_year(part, &text.text, has_long_years).unwrap_or_default());
                        }
                        Meaning::Number => return Err(self.refusal("ByNumber")),
                        Meaning::Time => return Err(self.refusal("ByTime")),
                    }
                }
                Role::Name(name) if name.variant.is_none() && name.known.len() == 1 => {}
                Role::Name(name) => {
                    let position = self.model.declaration(key, part, name).position;
                    corrections.push(Correction::new(
                        name.variant.unwrap_or(part.bytes.start)..part.bytes.end,
                        part.stored(&ordered::joined(&[ordered::TEXT], &position.to_be_bytes())),
                    ));
                }
                Role::Reversed => return Err(self.refusal("Descending")),
            }
        }
        let value = if corrections.is_empty() { key.clone() } else { corrected(key, &corrections).into() };
        Ok(Place { key: key.clone(), value, corrections })
    }

    fn refusal(&self, wrapper: &str) -> String {
        format!(
            "keys of the type `{}` are not stored as their values compare, despite an `impl SortKey`: use `{wrapper}` in an \
             index or a new map; to keep the rows of a stored map, wrap its whole key in `AsStored`",
            self.model.name
        )
    }
}

/// The types of common libraries are known by name. Any other is asked which texts it reads.
fn meaning_of(model: &KeyModel, key: &[u8], part: &Part, text: &Text) -> Meaning {
    let reads = |text: &str| {
        model.probe(&part.replaced(key, &Tree::Text(text.to_owned()))).accepted > part.bytes.start
    };
    let known = text.types.into_iter().filter_map(key_text).min();
    if let Some(KeyText::Calendar { has_long_years }) = known {
        Meaning::Calendar { has_long_years }
    } else if text.is_kept || known == Some(KeyText::Sorted) || reads("x") {
        Meaning::Text
    } else if reads("10.5") && reads("10") && !reads("1.10.0") {
        Meaning::Number
    } else if reads("2001-01-01T00:00:00.250Z") {
        Meaning::Time
    } else {
        Meaning::Text
    }
}

/// `-0.0` has the place of `0.0`. No float is stored between them.
fn of_zero(part: &Part) -> Option<Correction> {
    let mut alternatives = part.zeros()?.map(|zero| part.stored(&ordered::element(&zero)));
    let sorted = alternatives[0].clone();
    alternatives.sort();
    Some(Correction { bytes: part.bytes.clone(), sorted, alternatives })
}

/// A date sorts rightly, except that a year beyond 0 to 9999 has a sign.
fn of_year(part: &Part, text: &str, has_long_years: bool) -> Option<Vec<Correction>> {
    let mut corrections = Vec::new();
    let start = part.bytes.start + 1;
    let mut correct = |letters: Range<usize>, sorted: &str| {
        let bytes = start + letters.start..start + letters.end;
        corrections.push(Correction::new(bytes, part.stored(sorted.as_bytes())));
    };
    let (first, rest) = text.split_at_checked(1)?;
    let year_end = 1 + rest.find('-')?;
    if has_long_years {
        correct(0..1, if first == "+" { "~" } else { first });
    }
    if ["+", "-"].contains(&first) {
        let year: i32 = text[..year_end].parse().ok()?;
        // With the hyphen after it, so that no year is the start of another.
        let month_start = year_end + 1;
        correct(1..month_start, &format!("{:010}", year.abs_diff(i32::MIN)));
    }
    Some(corrections)
}

/// The first bytes of a key, with the corrections that end within them.
fn corrected(start: &[u8], corrections: &[Correction]) -> Vec<u8> {
    let mut value = Vec::new();
    let mut copied = 0;
    for correction in corrections.iter().take_while(|correction| correction.bytes.end <= start.len()) {
        value.extend(&start[copied..correction.bytes.start]);
        value.extend(&correction.sorted);
        copied = correction.bytes.end;
    }
    value.extend(&start[copied..]);
    value
}
