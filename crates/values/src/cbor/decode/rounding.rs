//! Finds a number that serde rounds in a flattened, tagged or untagged part, for a type that may not be `Serialize`.
//!
//! A [trial](refusals) replaces one item with a stand-in, and the item's *readers* say what they expect. They are the same for all items
//! in one *place*, which is a hash of the fields and tags that lead there. So a thread needs one trial for each place.

use std::any::TypeId;
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use cbor4ii::core::dec::IgnoredAny;

use super::decoder::{Decoder, LIST, MAP, TEXT};
use crate::assumptions::Wording;
use crate::cbor::BREAK;
use crate::cbor::numbers::Number;
use crate::cbor::refusals::{self, Refusals, STAND_IN};
use crate::hash::{hash, mix};
use crate::learned::Reader;
use crate::memo::{self, Memo};

/// A value that its type has read.
pub(super) struct Search<'a> {
    pub(super) cbor: &'a [u8],
    /// Where the items begin that some reader would round, in ascending order.
    pub(super) suspects: Vec<usize>,
    /// The type has discarded an error, so the first reader of an item may not have got it.
    pub(super) has_recovered: bool,
    /// Reads any bytes as that type. Returns whether they fit, and how many it has read.
    pub(super) read: &'a dyn Fn(&[u8]) -> (bool, usize),
    pub(super) spent_bytes: usize,
}

type Item = Range<usize>;

impl Search<'_> {
    /// `of_type` tells the type from all others.
    pub(super) fn finds_rounded(&mut self, of_type: u64) -> bool {
        let mut pending = vec![(0..self.cbor.len(), of_type)];
        while let Some((item, place)) = pending.pop() {
            let next = self.suspects.partition_point(|start| *start < item.start);
            if !self.suspects.get(next).is_some_and(|start| item.contains(start)) {
                continue;
            }
            match self.parts(&item, place) {
                Some(parts) => pending.extend(parts.into_iter().rev()),
                None if self.is_rounded(&item, place) => return true,
                None => {}
            }
        }
        false
    }

    /// The elements of a list, or the keys and values of a map, with their places. `None` for a scalar.
    fn parts(&mut self, item: &Item, place: u64) -> Option<Vec<(Item, u64)>> {
        let mut decoder = Decoder::new(&self.cbor[item.clone()]);
        let major = decoder.major().filter(|major| [LIST, MAP].contains(major))?;
        decoder.entries(major, None).ok()?;
        let parts = Vec::from_iter(std::iter::from_fn(|| {
            let start = item.end - decoder.rest.len();
            decoder.major().filter(|_| decoder.rest != [BREAK])?;
            decoder.item::<IgnoredAny>("any type").ok()?;
            Some(start..item.end - decoder.rest.len())
        }));
        let readers = self.readers(item, place);
        if !readers.is_empty() && readers.iter().all(|reader| Reader::of(reader) == Some(Reader::AnyJson)) {
            return Some(Vec::new());
        }
        let is_collection = !readers.is_empty()
            && readers.iter().all(|reader| Wording::of(reader).is_some_and(Wording::is_collection));
        let mut place = mix(place, major.into());
        if major == MAP && !is_collection {
            place = self.with_variant(&parts, place);
        }
        let step = |position: usize| match (major, is_collection) {
            (LIST, true) => 0,
            (LIST, false) => position as u64,
            (_, false) if position % 2 == 1 => hash(&self.cbor[parts[position - 1].clone()]),
            _ => position as u64 % 2,
        };
        Some(
            parts
                .iter()
                .enumerate()
                .map(|(position, part)| (part.clone(), mix(place, step(position))))
                .collect(),
        )
    }

    /// Adds what may choose the variant of a struct: its tags, and the fields of an untagged one.
    fn with_variant(&mut self, parts: &[Item], mut place: u64) -> u64 {
        for [key, value] in parts.as_chunks::<2>().0 {
            let field = mix(place, hash(&self.cbor[key.clone()]));
            let major = self.cbor[value.start] >> 5;
            if major == TEXT && self.readers(value, field).iter().all(|reader| reads_tag(reader)) {
                place = mix(field, hash(&self.cbor[value.clone()]));
            } else if self.has_recovered {
                place = mix(field, major.into());
            }
        }
        place
    }

    fn is_rounded(&mut self, item: &Item, place: u64) -> bool {
        let bytes = &self.cbor[item.clone()];
        let number = (bytes[0] >> 5 != TEXT).then(|| Decoder::new(bytes).number().ok()).flatten();
        let readers = self.readers(item, place);
        if readers.iter().find_map(|reader| rounds(reader, number)) != Some(true) {
            return false;
        }
        // Only a trial of this very item rejects it.
        let Some((fits, trial)) = self.trial(item) else { return false };
        let errors = refusals::watch(|| (self.read)(self.cbor)).1.count;
        self.spent_bytes += self.cbor.len();
        if fits && trial.count <= errors {
            return false;
        }
        // Each reader before the one that has got the item belongs to a variant that has failed.
        let possible = trial.readers.iter().take(errors + 1);
        let verdicts = Vec::from_iter(possible.filter_map(|reader| rounds(reader, number)));
        !verdicts.is_empty() && !verdicts.contains(&false)
    }

    fn readers(&mut self, item: &Item, place: u64) -> Rc<[String]> {
        thread_local!(static READERS: Memo<Rc<[String]>> = const { Memo::new() });
        let key = (TypeId::of::<()>(), place);
        if let Some(readers) = memo::get(&READERS, key) {
            return readers;
        }
        let Some((_, trial)) = self.trial(item) else { return Rc::default() };
        let readers = Rc::from(trial.readers);
        memo::insert(&READERS, key, Rc::clone(&readers));
        readers
    }

    /// With whether the value still fits. `None` beyond the limit.
    fn trial(&mut self, item: &Item) -> Option<(bool, Refusals)> {
        if self.spent_bytes >= TRIAL_BYTES_MAX {
            return None;
        }
        let cbor = [&self.cbor[..item.start], STAND_IN, &self.cbor[item.end..]].concat();
        // A type may unwrap an error.
        let (outcome, refusals) = refusals::watch(|| catch_unwind(AssertUnwindSafe(|| (self.read)(&cbor))));
        let (fits, bytes) = outcome.unwrap_or((false, cbor.len()));
        self.spent_bytes += bytes;
        Some((fits, refusals))
    }
}

/// `None` if the reader rejects the item. Without a `number` that is a text which is too long for a `Decimal`.
fn rounds(reader: &str, number: Option<Number>) -> Option<bool> {
    match Reader::of(reader) {
        Some(Reader::Number("f32")) => Some(number?.to_f32().is_none()),
        Some(Reader::Number("f64")) => Some(number?.to_f64().is_none()),
        Some(Reader::Decimal) => Some(number.is_none_or(|number| number.for_decimal().is_none())),
        Some(reader) if reader.is_integer() => matches!(number, Some(Number::Integer(_))).then_some(false),
        Some(Reader::String) if number.is_some() => None,
        _ if Wording::of(reader).is_some_and(Wording::rejects_numbers) => None,
        _ => Some(false),
    }
}

fn reads_tag(reader: &str) -> bool {
    Reader::of(reader) == Some(Reader::VariantName) || Wording::of(reader) == Some(Wording::Enum)
}

/// Otherwise a flattened map with thousands of keys would take quadratic time.
const TRIAL_BYTES_MAX: usize = 8 << 20;
