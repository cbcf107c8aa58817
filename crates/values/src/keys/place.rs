//! The place of a stored key in the order of values.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::ordered;
use super::sorting::{decimal, instant, inverted};
use super::trace::{Part, Role, Text};
use super::{KeyModel, Order, Ranks};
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

/// Bytes of a key that do not sort as their value does, and some that do.
#[derive(Debug, Clone, PartialEq)]
pub struct Correction {
    /// Where they lie in the key.
    pub bytes: Range<usize>,
    sorted: Vec<u8>,
    /// Why they do not sort.
    pub cause: Cause,
}

/// Why a part of a key does not sort as its value does.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Cause {
    /// One of a few alternatives, such as variants. A scan can visit each.
    Choice,
    /// The fraction of a second, or a year with a sign.
    Digits,
    /// A decimal number as a text.
    Number,
    /// A time with any offset.
    Time,
    /// The contents of a `std::cmp::Reverse`.
    Reverse,
    /// A text that its type parses, into a value of unknown order.
    Parsed,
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
    Parsed,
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
        corrected(&self.key, 0..end.min(self.key.len()), &self.corrections)
    }

    /// The corrections that do not lie within the first `length` bytes.
    pub fn beyond(&self, length: usize) -> impl Iterator<Item = &Correction> {
        self.corrections.iter().filter(move |correction| correction.bytes.end > length)
    }

    /// How many bytes two keys share.
    pub fn shared(&self, other: &Self) -> usize {
        self.key.iter().zip(&other.key).take_while(|(one, other)| one == other).count()
    }
}

impl Cause {
    /// The wrapper with which such keys are stored in their order.
    pub fn wrapper(self) -> Option<&'static str> {
        match self {
            Self::Number => Some("ByNumber"),
            Self::Time | Self::Digits => Some("ByTime"),
            Self::Reverse => Some("Descending"),
            Self::Choice | Self::Parsed => None,
        }
    }
}

impl Places {
    /// It keeps what it learns about the type, so use one for a whole scan.
    pub fn new(model: KeyModel) -> Self {
        Self { model, meanings: BTreeMap::new() }
    }

    /// The place of a stored key.
    pub fn of(&mut self, key: &Bytes) -> Place {
        let mut corrections = Vec::<Correction>::new();
        for (position, part) in (self.model.trace)(key).parts.iter().enumerate() {
            match &part.role {
                Role::Scalar(_) => {}
                Role::Text(text) => {
                    let meaning = self.meanings.entry((position, text.types[0]));
                    let meaning = *meaning.or_insert_with(|| meaning_of(&self.model, key, part, text));
                    corrections.extend(of_text(part, &text.text, meaning));
                }
                Role::Name(name) if name.variant.is_none() && name.known.len() == 1 => {}
                Role::Name(name) => {
                    let position = self.model.declaration(key, part, name).position;
                    corrections.push(Correction {
                        bytes: name.variant.unwrap_or(part.bytes.start)..part.bytes.end,
                        sorted: part.stored(&ordered::joined(&[ordered::TEXT], &position.to_be_bytes())),
                        cause: Cause::Choice,
                    });
                }
                Role::Reversed => {
                    let before = corrections.partition_point(|other| other.bytes.start < part.bytes.start);
                    let within = corrections.split_off(before);
                    corrections.push(reversed(key, part, &within));
                }
            }
        }
        let value = match corrections.is_empty() {
            true => key.clone(),
            false => corrected(key, 0..key.len(), &corrections).into(),
        };
        Place { key: key.clone(), value, corrections }
    }

    /// Whether the type's own order is that of the places, for keys that differ from this one in one part.
    pub fn agree_around(&mut self, key: &Bytes, ranks: Ranks) -> bool {
        let parts = (self.model.trace)(key).parts;
        let shape = (ranks as usize, parts.len());
        if let Some(verdict) = VERDICTS.with_borrow(|known| known.get(&shape).copied()) {
            return verdict;
        }
        let mut places = vec![self.of(key)];
        for part in &parts {
            for sample in samples(&part.role) {
                let other = part.replaced(key, &sample);
                let trace = self.model.probe(&other);
                if trace.failure.is_none() && trace.accepted > 0 {
                    places.push(self.of(&other));
                }
            }
        }
        places.sort_by(|one, other| one.value.cmp(&other.value));
        let verdict = catch_unwind(AssertUnwindSafe(|| ascend(&places, ranks))).unwrap_or(false);
        VERDICTS.with_borrow_mut(|known| known.insert(shape, verdict));
        verdict
    }
}

/// Whether these keys ascend in their type's own order.
pub fn ascend<'a>(places: impl IntoIterator<Item = &'a Place>, ranks: Ranks) -> bool {
    ranks(&Vec::from_iter(places.into_iter().map(|place| &place.key))).into_iter().flatten().is_sorted()
}

/// Values on which the usual hand-written orders differ from the stored one.
fn samples(role: &Role) -> Vec<Tree> {
    let texts = |texts: &[&str]| texts.iter().map(|text| Tree::Text((*text).to_owned())).collect();
    match role {
        Role::Name(name) => texts(name.known),
        Role::Text(_) => texts(&[
            "a", "B", "b", "aa", "a/b", "a-b", "a9", "a10", "9", "10", "1.9", "1.10", "1.9.0", "1.10.0",
        ]),
        Role::Scalar(Tree::Bool(value)) => vec![Tree::Bool(!value)],
        Role::Scalar(Tree::F32(_)) => [-2.0, 0.5, 1.0_f32].map(|number| Tree::F32(number.to_bits())).into(),
        Role::Scalar(Tree::F64(_)) => [-2.0, 0.5, 1.0_f64].map(|number| Tree::F64(number.to_bits())).into(),
        Role::Scalar(Tree::Bytes(bytes)) => {
            [0, 1, 200].map(|byte| Tree::Bytes(vec![byte; bytes.len()])).into()
        }
        Role::Scalar(_) => {
            [0, 1, 2, 9, 10, 255, 256].map(Tree::Unsigned).into_iter().chain([Tree::Negative(-2)]).collect()
        }
        Role::Reversed => Vec::new(),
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
    } else if matches!(model.order, Order::AsWritten) {
        Meaning::Text
    } else {
        Meaning::Parsed
    }
}

fn of_text(part: &Part, text: &str, meaning: Meaning) -> Vec<Correction> {
    let known = match meaning {
        Meaning::Text => return Vec::new(),
        Meaning::Calendar { has_long_years } => {
            return of_calendar(part, text, has_long_years).unwrap_or_default();
        }
        Meaning::Number => decimal(text).map(|[sorted, _]| (sorted, Cause::Number)),
        Meaning::Time => instant(text).map(|sorted| (sorted, Cause::Time)),
        Meaning::Parsed => None,
    };
    let (sorted, cause) = known.unwrap_or_else(|| (text.to_owned(), Cause::Parsed));
    vec![Correction {
        bytes: part.bytes.clone(),
        sorted: part.stored(&ordered::element(&Tree::Text(sorted))),
        cause,
    }]
}

/// Such a text sorts rightly, except that `00.25Z` is below `00Z`, and that a year beyond 0 to 9999 has a sign.
fn of_calendar(part: &Part, text: &str, has_long_years: bool) -> Option<Vec<Correction>> {
    let mut corrections = Vec::new();
    let start = part.bytes.start + 1;
    let mut correct = |letters: Range<usize>, sorted: &str, cause| {
        let bytes = start + letters.start..start + letters.end;
        corrections.push(Correction { bytes, sorted: part.stored(sorted.as_bytes()), cause });
    };
    let (first, rest) = text.split_at_checked(1)?;
    let year_end = 1 + rest.find('-')?;
    if has_long_years {
        correct(0..1, if first == "+" { "~" } else { first }, Cause::Choice);
    }
    if ["+", "-"].contains(&first) {
        let year: i32 = text[..year_end].parse().ok()?;
        correct(1..year_end, &format!("{:010}", year.abs_diff(i32::MIN)), Cause::Digits);
    }
    if let Some(time) = text.strip_suffix('Z') {
        let seconds_end = year_end + "-01-01T00:00:00".len();
        let fraction = time.get(seconds_end..)?.trim_start_matches('.');
        correct(seconds_end..text.len(), &format!("{fraction:0<9}"), Cause::Digits);
    }
    Some(corrections)
}

fn reversed(key: &[u8], part: &Part, within: &[Correction]) -> Correction {
    let mut contents = corrected(key, part.bytes.clone(), within);
    // No contents may be the start of others, which would sort first both ways.
    contents.extend(part.stored(&[0]));
    let mut sorted = part.stored(&[ordered::TEXT]);
    sorted.extend(inverted(&contents));
    let stricter = [Cause::Parsed, Cause::Number, Cause::Time];
    let cause = stricter.into_iter().find(|cause| within.iter().any(|inner| inner.cause == *cause));
    Correction { bytes: part.bytes.clone(), sorted, cause: cause.unwrap_or(Cause::Reverse) }
}

/// Some bytes of a key, with the corrections that end within them.
fn corrected(key: &[u8], mut bytes: Range<usize>, corrections: &[Correction]) -> Vec<u8> {
    let mut value = Vec::new();
    for correction in corrections.iter().take_while(|correction| correction.bytes.end <= bytes.end) {
        value.extend(&key[bytes.start..correction.bytes.start]);
        value.extend(&correction.sorted);
        bytes.start = correction.bytes.end;
    }
    value.extend(&key[bytes]);
    value
}

thread_local! {
    /// Those of [`Places::agree_around`], by the address of the order and the number of parts.
    static VERDICTS: RefCell<BTreeMap<(usize, usize), bool>> = const { RefCell::new(BTreeMap::new()) };
}
