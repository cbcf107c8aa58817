//! Finds a number that serde rounds in a flattened, tagged or untagged part, for a type that may not be `Serialize`.
//!
//! A [trial](refusals) replaces one item with a stand-in, and the item's *readers* say what they expect. They are the same for all items
//! in one *place*, which is a hash of the fields and tags that lead there. So a thread needs one trial for each place.
//!
//! A value may have as many places as items, as a flattened map or a tree has. It is then searched in [excerpts](Excerpt), whose trials are short.

use std::any::TypeId;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

use super::decoder::{Decoder, LIST, MAP, TEXT};
use super::excerpt::{Excerpt, Item, Required, has_suspect, parts_of};
use crate::assumptions::{Wording, expects_id_or_time};
use crate::cbor::TRUE;
use crate::cbor::numbers::Number;
use crate::cbor::refusals::{self, Refusals, STAND_IN};
use crate::hash::{hash, mix};
use crate::learned::Reader;
use crate::memo::{self, Memo};

/// A type that has read a value.
pub(super) struct Type<'a> {
    /// That of a whole value. It tells the type from all others.
    pub(super) place: u64,
    /// It has discarded an error, so the first reader of an item may not have got it.
    pub(super) has_recovered: bool,
    /// Reads any bytes as this type. Returns whether they fit, and how many it has read.
    pub(super) read: &'a dyn Fn(&[u8]) -> (bool, usize),
}

impl Type<'_> {
    /// `suspects` has the starts of the items that some reader would round, in ascending order.
    pub(super) fn rounds_any(&self, cbor: &[u8], suspects: &[usize]) -> bool {
        let bytes_left = Cell::new(WHOLE_TRIAL_BYTES_MAX);
        if let Ok(rounded) = Search::new(self, cbor, suspects, &bytes_left).next_rounded() {
            return rounded.is_some();
        }
        bytes_left.set(cbor.len().saturating_mul(EXCERPT_READINGS_MAX).max(EXCERPT_TRIAL_BYTES_MIN));
        // An error at the limit would make a stored value unreadable for the build that wrote it.
        self.rounds_in_excerpts(cbor, suspects, &bytes_left).unwrap_or(false)
    }

    /// Halves the suspects until few are left, and cuts the value down to each half.
    fn rounds_in_excerpts(
        &self,
        cbor: &[u8],
        suspects: &[usize],
        bytes_left: &Cell<usize>,
    ) -> Result<bool, Exhausted> {
        let mut whole = Search::new(self, cbor, suspects, bytes_left);
        let mut required = Required::new();
        // Each with the position of its first suspect among all. The next one is the last.
        let mut pending = vec![(Excerpt { cbor: cbor.to_vec(), suspects: suspects.to_vec() }, 0)];
        while let Some((longer, first)) = pending.pop() {
            let errors = self.watch(&longer.cbor, bytes_left)?.1.count;
            let fits =
                |cbor: &[u8]| self.watch(cbor, bytes_left).map(|(fits, trial)| fits && trial.count <= errors);
            let count = longer.suspects.len().div_ceil(2);
            let earlier = pending.len();
            for (half, first) in longer.suspects.chunks(count).zip([first, first + count]) {
                let excerpt = Excerpt::of(&longer.cbor, half, &fits, &mut required)?;
                if half.len() > EXCERPT_SUSPECTS_MAX {
                    pending.insert(earlier, (excerpt, first));
                    continue;
                }
                let mut search = Search::new(self, &excerpt.cbor, &excerpt.suspects, bytes_left);
                while let Some(item) = search.next_rounded()? {
                    // A shorter list may fit another variant of an untagged enum, so only the whole value is rejected.
                    let position = excerpt.suspects.partition_point(|start| *start < item.start);
                    // The mark of a `Some` may lie between the starts of the item and its suspect.
                    let start = suspects[first + position] - (excerpt.suspects[position] - item.start);
                    if whole.is_rounded(&(start..start + item.len()))? {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }

    /// Whether the bytes fit, and the errors that `read` has built.
    fn watch(&self, cbor: &[u8], bytes_left: &Cell<usize>) -> Result<(bool, Refusals), Exhausted> {
        if bytes_left.get() == 0 {
            return Err(Exhausted);
        }
        // A type may unwrap an error.
        let (outcome, refusals) = refusals::watch(|| catch_unwind(AssertUnwindSafe(|| (self.read)(cbor))));
        let (fits, bytes) = outcome.unwrap_or((false, cbor.len()));
        bytes_left.update(|left| left.saturating_sub(bytes));
        Ok((fits, refusals))
    }
}

struct Search<'a> {
    of_type: &'a Type<'a>,
    cbor: &'a [u8],
    suspects: &'a [usize],
    /// The items that are left, with their places. The next one is the last.
    pending: Vec<(Item, u64)>,
    /// How many its trials may still read.
    bytes_left: &'a Cell<usize>,
}

/// A field of a map that may be its tag.
struct Text {
    /// The hash of its name.
    key: u64,
    item: Item,
    /// A trial has shown that it is data in this map.
    is_tried: bool,
}

/// A search has no bytes left for a trial that it needs.
#[derive(Debug)]
struct Exhausted;

impl<'a> Search<'a> {
    fn new(
        of_type: &'a Type<'a>,
        cbor: &'a [u8],
        suspects: &'a [usize],
        bytes_left: &'a Cell<usize>,
    ) -> Self {
        Self { of_type, cbor, suspects, pending: vec![(0..cbor.len(), of_type.place)], bytes_left }
    }

    fn next_rounded(&mut self) -> Result<Option<Item>, Exhausted> {
        while let Some((item, place)) = self.pending.pop() {
            if !has_suspect(self.suspects, &item) {
                continue;
            }
            if let Some(parts) = parts_of(self.cbor, &item) {
                let parts = self.placed(&item, &parts, place)?;
                self.pending.extend(parts.into_iter().rev());
            } else if self.may_be_rounded(&item, place)? && self.is_rounded(&item)? {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// The parts of a list or a map, with their places.
    fn placed(&mut self, item: &Item, parts: &[Item], place: u64) -> Result<Vec<(Item, u64)>, Exhausted> {
        let readers = self.readers(item, place)?;
        if !readers.is_empty() && readers.iter().all(|reader| Reader::of(reader) == Some(Reader::AnyJson)) {
            return Ok(Vec::new());
        }
        let is_collection = !readers.is_empty()
            && readers.iter().all(|reader| Wording::of(reader).is_some_and(Wording::is_collection));
        let major = self.cbor[item.start] >> 5;
        let mut place = mix(place, major.into());
        if major == MAP && !is_collection {
            place = self.with_variant(parts, place)?;
        }
        let step = |position: usize| match (major, is_collection) {
            (LIST, true) => 0,
            (LIST, false) => position as u64,
            (_, false) if position % 2 == 1 => hash(&self.cbor[parts[position - 1].clone()]),
            _ => position as u64 % 2,
        };
        Ok(parts
            .iter()
            .enumerate()
            .map(|(position, part)| (part.clone(), mix(place, step(position))))
            .collect())
    }

    /// Adds what may choose the variant of a struct: its tags, and the fields of an untagged one.
    fn with_variant(&mut self, parts: &[Item], mut place: u64) -> Result<u64, Exhausted> {
        let mut texts = Vec::new();
        for [key, value] in parts.as_chunks::<2>().0 {
            let key = hash(&self.cbor[key.clone()]);
            let major = self.cbor[value.start] >> 5;
            if self.of_type.has_recovered {
                place = mix(mix(place, key), major.into());
            }
            if major == TEXT {
                texts.push(Text { key, item: value.clone(), is_tried: false });
            }
        }
        while let Some(position) = self.next_tag(&mut texts, place)? {
            let tag = texts.remove(position);
            place = mix(mix(place, tag.key), hash(&self.cbor[tag.item]));
        }
        Ok(place)
    }

    /// The position of a further tag among the texts of a map. `place` has its other tags.
    ///
    /// An id of one variant may be a nested tag in another. So a text is remembered as data only in the place that has all tags.
    fn next_tag(&mut self, texts: &mut [Text], place: u64) -> Result<Option<usize>, Exhausted> {
        thread_local!(static TAGS: Memo<bool> = const { Memo::new() });
        let field = |text: &Text| (TypeId::of::<()>(), mix(place, text.key));
        if let Some(position) = texts.iter().position(|text| memo::get(&TAGS, field(text)) == Some(true)) {
            return Ok(Some(position));
        }
        for (position, text) in texts.iter_mut().enumerate() {
            if text.is_tried || memo::get(&TAGS, field(text)).is_some() {
                continue;
            }
            if self.may_be_tag(&text.item)? {
                memo::insert(&TAGS, field(text), true);
                return Ok(Some(position));
            }
            text.is_tried = true;
        }
        for text in texts.iter().filter(|text| text.is_tried) {
            memo::insert(&TAGS, field(text), false);
        }
        Ok(None)
    }

    /// Whether another text in this place may choose another variant. In doubt it may, which only costs time.
    fn may_be_tag(&mut self, text: &Item) -> Result<bool, Exhausted> {
        let (fits_bytes, with_bytes) = self.trial(text, STAND_IN)?;
        if !with_bytes.readers.is_empty() {
            return Ok(with_bytes.readers.iter().all(|reader| reads_tag(reader)));
        }
        if with_bytes.has_unknown_variant {
            return Ok(true);
        }
        // An id, a time or a tag may parse bytes, and then says only of a boolean what it expects.
        let (fits, trial) = self.trial(text, &[TRUE])?;
        // Unless its error ends the reading, a text that an id rejects leads to the next variant of an untagged enum.
        let ends_reading = |count| !fits && count == trial.count;
        let is_id_or_time = trial
            .of_boolean
            .is_some_and(|(reader, count)| expects_id_or_time(&reader) && ends_reading(count));
        // After a discarded error, another map in this place may have a variant that reads the text.
        let is_unread =
            !self.of_type.has_recovered && fits_bytes && fits && with_bytes.count + trial.count == 0;
        Ok(!is_id_or_time && !is_unread)
    }

    fn may_be_rounded(&mut self, item: &Item, place: u64) -> Result<bool, Exhausted> {
        let number = self.number(item);
        Ok(self.readers(item, place)?.iter().find_map(|reader| rounds(reader, number)) == Some(true))
    }

    /// Only a trial of this very item rejects it.
    fn is_rounded(&mut self, item: &Item) -> Result<bool, Exhausted> {
        let number = self.number(item);
        let (fits, trial) = self.trial(item, STAND_IN)?;
        let errors = self.read(self.cbor)?.1.count;
        if fits && trial.count <= errors {
            return Ok(false);
        }
        // Each reader before the one that has got the item belongs to a variant that has failed.
        let possible = trial.readers.iter().take(errors + 1);
        let verdicts = Vec::from_iter(possible.filter_map(|reader| rounds(reader, number)));
        Ok(!verdicts.is_empty() && !verdicts.contains(&false))
    }

    fn number(&self, item: &Item) -> Option<Number> {
        let bytes = &self.cbor[item.clone()];
        (bytes[0] >> 5 != TEXT).then(|| Decoder::new(bytes).number().ok()).flatten()
    }

    fn readers(&mut self, item: &Item, place: u64) -> Result<Rc<[String]>, Exhausted> {
        thread_local!(static READERS: Memo<Rc<[String]>> = const { Memo::new() });
        let key = (TypeId::of::<()>(), place);
        if let Some(readers) = memo::get(&READERS, key) {
            return Ok(readers);
        }
        let readers = Rc::from(self.trial(item, STAND_IN)?.1.readers);
        memo::insert(&READERS, key, Rc::clone(&readers));
        Ok(readers)
    }

    /// With whether the value still fits.
    fn trial(&mut self, item: &Item, stand_in: &[u8]) -> Result<(bool, Refusals), Exhausted> {
        self.read(&[&self.cbor[..item.start], stand_in, &self.cbor[item.end..]].concat())
    }

    fn read(&mut self, cbor: &[u8]) -> Result<(bool, Refusals), Exhausted> {
        self.of_type.watch(cbor, self.bytes_left)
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

/// Beyond it, a search starts again in excerpts. Otherwise a flattened map with thousands of keys would take quadratic time.
const WHOLE_TRIAL_BYTES_MAX: usize = 8 << 20;
/// With fewer, cutting an excerpt costs more than it saves.
const EXCERPT_SUSPECTS_MAX: usize = 8;
/// How many times the length of a value its excerpts may read. Only those that stay long need more, and would take quadratic time.
const EXCERPT_READINGS_MAX: usize = 1_024;
/// They may always read this much, so that they get further than the trials of the whole value.
const EXCERPT_TRIAL_BYTES_MIN: usize = 4 * WHOLE_TRIAL_BYTES_MAX;

#[cfg(test)]
mod tests;
