//! Rejects an item that one variant of an untagged enum takes, although a later one has written it: `{x}` takes `{x, y}`, and `f64` an integer.
//!
//! [Trials](refusals) find that without `Serialize` or a stored fact. A thread remembers their result for each type and set of fields.

use std::any::TypeId;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};

use cbor4ii::core::dec::IgnoredAny;
use cbor4ii::core::types::Map;

use super::decoder::{Decoder, MAP, NEGATIVE, UNSIGNED};
use crate::assumptions::without_variant;
use crate::cbor::refusals::{self, Refusal};
use crate::cbor::{BREAK, Error, NULL, TRUE};
use crate::hash::{hash, mix};
use crate::learned::Reader;
use crate::memo::{self, Memo};

/// An item that was read as an untagged enum.
pub(super) struct Occurrence {
    /// The name of that type, or of an `Option` or another wrapper around it.
    pub(super) holder: &'static str,
    /// From its start to the end of the whole value.
    pub(super) bytes_to_end: usize,
    pub(super) bytes: usize,
}

/// Returns the name of an enum with *twins*: variants that read the same items, so that only their writer can tell them apart.
///
/// `read` reads any bytes as the type `whole`.
pub(super) fn check(
    whole: &str,
    cbor: &[u8],
    occurrences: &[Occurrence],
    read: &dyn Fn(&[u8]),
) -> Result<Option<&'static str>, Error> {
    thread_local! {
        static SURVEYS: Memo<Survey> = const { Memo::new() };
        static VERDICTS: Memo<Verdict> = const { Memo::new() };
    }
    let spent_bytes = Cell::new(0);
    let mut twins = None;
    for run in occurrences.chunk_by(|one, other| one.holder == other.holder) {
        let holder = run[0].holder;
        let trials =
            Trials { before: &cbor[..cbor.len() - run[0].bytes_to_end], read, spent_bytes: &spent_bytes };
        let of_type = mix(hash(whole.as_bytes()), hash(holder.as_bytes()));
        let survey = memo::get_or_insert(&SURVEYS, (TypeId::of::<()>(), of_type), || trials.survey());
        twins = twins.or(survey.has_twins.then_some(holder));
        for occurrence in run {
            let item = &cbor[cbor.len() - occurrence.bytes_to_end..][..occurrence.bytes];
            let entries = match item[0] >> 5 {
                MAP if survey.has_structs => entries(item),
                UNSIGNED | NEGATIVE if survey.hides_integer => None,
                _ => continue,
            };
            let fields = entries.iter().flatten().map(|[key, value]| mix(hash(key), class(value)));
            let key = (TypeId::of::<()>(), mix(of_type, fields.fold(class(item), u64::wrapping_add)));
            let verdict = if spent_bytes.get() < TRIAL_BYTES_MAX {
                Some(memo::get_or_insert(&VERDICTS, key, || trials.judge(item, entries.as_deref())))
            } else {
                memo::get(&VERDICTS, key)
            };
            match verdict {
                Some(Verdict::Misread) => return Err(Error::other_variant(holder)),
                Some(Verdict::Twin) => twins = Some(holder),
                Some(Verdict::Right) | None => {}
            }
        }
    }
    Ok(twins)
}

/// What holds for an enum, whatever its item.
#[derive(Clone, Copy)]
struct Survey {
    /// At least two.
    has_structs: bool,
    /// A float comes before an integer.
    hides_integer: bool,
    /// Other than structs.
    has_twins: bool,
}

#[derive(Clone, Copy)]
enum Verdict {
    Right,
    Twin,
    Misread,
}

/// The key and the value of an entry of a map.
type Entry<'a> = [&'a [u8]; 2];

struct Trials<'a> {
    /// The value up to the enum.
    before: &'a [u8],
    read: &'a dyn Fn(&[u8]),
    spent_bytes: &'a Cell<usize>,
}

impl Trials<'_> {
    /// Why each variant rejects an item. A last refusal is that of the whole value.
    fn refusals(&self, item: &[u8]) -> Vec<Refusal> {
        let cbor = [self.before, item, &[MALFORMED]].concat();
        self.spent_bytes.set(self.spent_bytes.get().saturating_add(cbor.len()));
        // A type may unwrap an error.
        refusals::watch(|| catch_unwind(AssertUnwindSafe(|| (self.read)(&cbor)))).1.of_enum
    }

    /// The same for a map of these entries and one that no struct accepts.
    fn refusals_of_map(&self, entries: &[u8]) -> Vec<Refusal> {
        self.refusals(&[&[OPEN_MAP], entries, &[TRUE, NULL, BREAK]].concat())
    }

    fn survey(&self) -> Survey {
        let refusals = self.refusals_of_map(&[]);
        let mut seen = BTreeSet::new();
        let mut types = refusals.iter().filter_map(expected).map(without_variant);
        Survey {
            has_structs: refusals.iter().filter(|refusal| **refusal == Refusal::NoName).count() > 1,
            hides_integer: (0..refusals.len()).any(|variant| hides_integer(&refusals, variant)),
            has_twins: !types.all(|expected| seen.insert(expected)),
        }
    }

    /// An item without `entries` is an integer.
    fn judge(&self, item: &[u8], entries: Option<&[Entry<'_>]>) -> Verdict {
        let chosen = self.refusals(item).len().saturating_sub(1);
        match entries {
            Some(entries) => self.judge_struct(entries, chosen),
            None if hides_integer(&self.refusals_of_map(&[]), chosen) => Verdict::Misread,
            None => Verdict::Right,
        }
    }

    /// Repeats each field in turn. A variant that knows it reports a duplicate, and any other gets to the last entry.
    fn judge_struct(&self, entries: &[Entry<'_>], chosen: usize) -> Verdict {
        let all = entries.as_flattened().concat();
        let refusals = self.refusals_of_map(&all);
        let mut rivals =
            Vec::from_iter((chosen + 1..refusals.len()).filter(|later| refusals[*later] == Refusal::NoName));
        let mut drops_field = false;
        for [key, value] in entries {
            if rivals.is_empty() {
                break;
            }
            let refusals = self.refusals_of_map(&[&all[..], key, value].concat());
            rivals.retain(|rival| refusals.get(*rival) == Some(&Refusal::Duplicate));
            drops_field |= refusals.get(chosen) == Some(&Refusal::NoName);
        }
        match (rivals.is_empty(), drops_field) {
            (true, _) => Verdict::Right,
            (false, true) => Verdict::Misread,
            (false, false) => Verdict::Twin,
        }
    }
}

fn expected(refusal: &Refusal) -> Option<&str> {
    if let Refusal::NoMap(expected) = refusal { Some(expected) } else { None }
}

/// Whether this variant is a float, and a later one an integer.
fn hides_integer(refusals: &[Refusal], variant: usize) -> bool {
    let reader = |refusal| expected(refusal).and_then(Reader::of);
    matches!(refusals.get(variant).and_then(reader), Some(Reader::Number("f32" | "f64")))
        && refusals[variant..].iter().filter_map(reader).any(Reader::is_integer)
}

fn entries(map: &[u8]) -> Option<Vec<Entry<'_>>> {
    let mut decoder = Decoder::new(map);
    Map::len(&mut decoder).ok()?;
    let mut item = || {
        let start = Some(decoder.rest).filter(|rest| !matches!(rest, [] | [BREAK]))?;
        decoder.item::<IgnoredAny>("any type").ok()?;
        Some(&start[..start.len() - decoder.rest.len()])
    };
    Some(std::iter::from_fn(|| Some([item()?, item()?])).collect())
}

/// The type of an item, and the width of an integer.
fn class(item: &[u8]) -> u64 {
    let head = item[0];
    let is_wide = head >> 5 <= NEGATIVE && head & 0x1F >= 24;
    u64::from(if is_wide || head >= NULL { head } else { head & 0xE0 })
}

const OPEN_MAP: u8 = 0xBF;
/// No item begins with it, so a trial ends after its enum.
const MALFORMED: u8 = 0x1C;
/// Otherwise a value with thousands of different sets of keys could take quadratic time.
const TRIAL_BYTES_MAX: usize = 8 << 20;
