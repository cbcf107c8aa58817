//! Reads a range in the order of its values. It asks for pages in the stored order, and does no I/O itself.
//!
//! The unread rows are *pieces*: spans of stored keys, each with the values that it may hold. A row is returned when no piece can
//! hold an earlier one. The last row of a page shows how far its piece has got:
//!
//! | its first correction | the rest of the piece |
//! |---|---|
//! | none | follows that row |
//! | a choice, such as a variant | is split into the rest of that variant, and the other variants |
//! | any other | may hold any value with the same start, so rows wait in memory until that start changes |

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use shards::rows::{Page, Span};
use values::keys::place::{self, Cause, Place, Places};
use values::keys::{Class, KeyModel, Order, Ranks};

use super::selection::{Position, Selection, Wanted, narrow};
use crate::format::encoding::ordered;

pub(crate) struct Scan {
    selection: Selection,
    places: Places,
    method: Method,
    /// Each spelling of the lower bounds, and of the upper ones.
    bounds: [Vec<Place>; 2],
    wanted: Wanted,
    /// The one to read next is the last.
    pieces: Vec<Piece>,
    waiting: BTreeMap<Position, Bytes>,
    ready: VecDeque<(Bytes, Bytes)>,
    /// The end of the previous page.
    previous: Option<Place>,
    has_returned: bool,
    /// The wrapper for lack of which it has sorted rows in memory.
    pub(crate) missing_wrapper: Option<&'static str>,
}

pub(crate) enum Step {
    Row((Bytes, Bytes)),
    /// Pass a page of this span to [`Scan::add`]. It should have at least this many rows.
    Read(Span, usize),
    End,
}

#[derive(Clone, Copy)]
enum Method {
    AsStored,
    ByPlace,
    /// Places say nothing about this order, so all rows are read and sorted.
    ByRank(Ranks),
}

#[derive(Clone)]
struct Piece {
    keys: Span,
    /// The start that all its keys share.
    shared: Bytes,
    values: Span,
    unsorted: Unsorted,
}

/// The latest rows of a piece, which can be sorted only together because they have the same start.
#[derive(Clone, Default)]
struct Unsorted {
    start: Bytes,
    rows: usize,
    bytes: usize,
}

impl Scan {
    pub(crate) fn new(model: KeyModel, selection: Selection) -> Result<Self, String> {
        for prefix in &selection.prefixes {
            model.check_prefix(&prefix.from)?;
        }
        let mut scan = Self {
            selection,
            places: Places::new(model),
            method: Method::AsStored,
            bounds: Default::default(),
            wanted: Wanted { values: ordered::all(), passed: [None, None] },
            pieces: Vec::new(),
            waiting: BTreeMap::new(),
            ready: VecDeque::new(),
            previous: None,
            has_returned: false,
            missing_wrapper: None,
        };
        if model.class < Class::Traced || scan.selection.is_as_stored {
            scan.push(scan.piece(scan.selection.as_stored()));
        } else {
            scan.begin_by_place()?;
        }
        Ok(scan)
    }

    pub(crate) fn step(&mut self) -> Step {
        if let Some(row) = self.ready.pop_front() {
            self.has_returned = true;
            return Step::Row(row);
        }
        self.pieces.last().map_or(Step::End, |next| Step::Read(next.keys.clone(), next.unsorted.rows))
    }

    /// Takes the page that [`step`](Self::step) has asked for. The scan is of no use after an error.
    pub(crate) fn add(&mut self, page: Page) -> Result<(), String> {
        let mut piece = self.pieces.pop().expect("a page was asked for");
        piece.keys.advance(page.next);
        match self.method {
            Method::AsStored => {
                self.ready = page.rows.into();
                self.push(piece);
            }
            Method::ByPlace => self.add_by_place(piece, page.rows)?,
            Method::ByRank(ranks) => self.add_by_rank(piece, page.rows, ranks)?,
        }
        self.release();
        Ok(())
    }

    fn begin_by_place(&mut self) -> Result<(), String> {
        self.method = Method::ByPlace;
        self.wanted = self.selection.wanted(|key| self.places.of(key).value);
        for (side, keys) in self.selection.bounds().into_iter().enumerate() {
            for key in keys {
                let spellings = self.spellings(&key)?;
                self.bounds[side].extend(spellings);
            }
        }
        let mut starts = Vec::new();
        for range in self.selection.ranges.clone() {
            starts.extend(self.shared_start(&range)?);
        }
        self.begin(starts)?;
        self.verify(&[]).map(drop)
    }

    /// The spellings of the corrected start that both bounds have, and so all keys between them.
    fn shared_start(&mut self, range: &Span) -> Result<Option<Vec<Span>>, String> {
        let bound = |side: usize, key: &Bytes| self.bounds[side].iter().find(|bound| bound.key == key);
        let Some((from, until)) = bound(0, &range.from).zip(bound(1, &range.until)) else { return Ok(None) };
        let shared = from.corrections.iter().zip(&until.corrections).take_while(|(one, other)| {
            // These two have many texts for one value.
            one == other
                && one.bytes.end <= from.shared(until)
                && ![Cause::Number, Cause::Time].contains(&one.cause)
        });
        let Some(last) = shared.count().checked_sub(1) else { return Ok(None) };
        let start = |place: &Place| Some(starting_with(&place.key[..place.corrections.get(last)?.bytes.end]));
        Ok(self.spellings(&range.from)?.iter().map(start).collect())
    }

    fn spellings(&mut self, key: &Bytes) -> Result<Vec<Place>, String> {
        let others = self.places.model.other_spellings(key)?;
        Ok(others.iter().chain([key]).map(|key| self.places.of(key)).collect())
    }

    /// Makes the first pieces. A key must have one spelling of each of these starts, and of each prefix.
    fn begin(&mut self, mut starts: Vec<Vec<Span>>) -> Result<(), String> {
        for prefix in &self.selection.prefixes {
            let others =
                self.places.model.other_spellings(&ordered::joined(&prefix.from, &[ordered::END]))?;
            let others = others.iter().map(|key| ordered::with_elements(&key[..key.len() - 1]));
            starts.push(others.chain([prefix.clone()]).collect());
        }
        let mut spans = vec![ordered::all()];
        for spellings in starts {
            let mut common = Vec::new();
            for (span, spelling) in
                spans.iter().flat_map(|span| spellings.iter().map(move |other| (span, other)))
            {
                let mut span = span.clone();
                narrow(&mut span, spelling);
                if !span.is_empty() && !common.contains(&span) {
                    common.push(span);
                }
            }
            spans = common;
        }
        for keys in spans {
            self.push(Piece { shared: keys.from.clone(), ..self.piece(keys) });
        }
        Ok(())
    }

    fn piece(&self, keys: Span) -> Piece {
        let is_reverse = self.selection.is_reverse;
        Piece {
            keys: Span { is_reverse, ..keys },
            shared: Bytes::new(),
            values: Span { is_reverse, ..self.wanted.values.clone() },
            unsorted: Unsorted::default(),
        }
    }

    /// Keeps the part of a piece that may lie within the bounds.
    fn push(&mut self, mut piece: Piece) {
        let around = |bound: &Place| match bound.beyond(piece.shared.len()).next() {
            _ if !bound.key.starts_with(&piece.shared) => ordered::all(),
            Some(correction) => starting_with(&bound.key[..correction.bytes.start]),
            None => Span::new(bound.key.clone(), bound.key.clone()),
        };
        // The spellings of a bound differ only from a correction on, so those with this start give the same span.
        let from = self.bounds[0].iter().map(|bound| around(bound).from).max();
        let until = self.bounds[1].iter().map(|bound| around(bound).until).min();
        piece.keys.narrow(from.unwrap_or_default(), until.unwrap_or(ordered::all().until));
        if !piece.keys.is_empty() && !piece.values.is_empty() {
            let later = self.pieces.partition_point(|other| match self.selection.is_reverse {
                true => other.values.until <= piece.values.until,
                false => other.values.from >= piece.values.from,
            });
            self.pieces.insert(later, piece);
        }
    }

    fn add_by_place(&mut self, mut piece: Piece, rows: Vec<(Bytes, Bytes)>) -> Result<(), String> {
        let mut places = Vec::from_iter(rows.iter().map(|(key, _)| self.places.of(key)));
        if !self.verify(&places)? {
            return Ok(());
        }
        for (place, (key, value)) in places.iter().zip(rows) {
            self.count(&mut piece, place, value.len())?;
            let position = (place.value.clone(), key);
            if self.wanted.has(&position) {
                self.waiting.insert(position, value);
            }
        }
        self.previous = places.last().cloned().or(self.previous.take());
        match places.pop() {
            Some(last) => self.continue_after(piece, &last),
            None => self.push(piece),
        }
        Ok(())
    }

    /// Limits the rows that have to be read before the first of them is known.
    fn count(&mut self, piece: &mut Piece, row: &Place, value_bytes: usize) -> Result<(), String> {
        let Some(correction) = row.beyond(piece.shared.len()).find(|next| next.cause != Cause::Choice) else {
            piece.unsorted = Unsorted::default();
            return Ok(());
        };
        if correction.cause != Cause::Digits {
            self.missing_wrapper = correction.cause.wrapper().or(self.missing_wrapper);
        }
        let start = row.key.slice(..correction.bytes.start);
        if start != piece.unsorted.start {
            piece.unsorted = Unsorted { start, ..Unsorted::default() };
        }
        match piece.unsorted.add(row.key.len() + value_bytes) {
            true => Ok(()),
            false => Err(self.refusal(TOO_MANY, correction.cause.wrapper())),
        }
    }

    /// See the table above.
    fn continue_after(&mut self, mut piece: Piece, last: &Place) {
        narrow(&mut piece.values, &starting_with(&last.value_of_first(piece.shared.len())));
        for correction in last.beyond(piece.shared.len()) {
            let alike = starting_with(&last.value_of_first(correction.bytes.start));
            skip_to(&mut piece.values, if self.selection.is_reverse { alike.until } else { alike.from });
            if correction.cause != Cause::Choice {
                return self.push(piece);
            }
            let chosen = Span {
                is_reverse: piece.keys.is_reverse,
                ..starting_with(&last.key[..correction.bytes.end])
            };
            let mut others = Piece { unsorted: Unsorted::default(), ..piece.clone() };
            skip_to(&mut others.keys, chosen.end());
            self.push(others);
            narrow(&mut piece.keys, &chosen);
            narrow(&mut piece.values, &starting_with(&last.value_of_first(correction.bytes.end)));
            piece.shared = chosen.from;
        }
        let next = piece.values.after(&last.value);
        skip_to(&mut piece.values, next);
        self.push(piece);
    }

    /// Makes the rows ready that precede all pieces.
    fn release(&mut self) {
        let is_reverse = self.selection.is_reverse;
        while let Some(row) = if is_reverse { self.waiting.last_entry() } else { self.waiting.first_entry() }
        {
            let (value, _) = row.key();
            let precedes = |next: &Piece| {
                if is_reverse { *value >= next.values.until } else { *value < next.values.from }
            };
            if !self.pieces.last().is_none_or(precedes) {
                return;
            }
            let ((_, key), value) = row.remove_entry();
            self.ready.push_back((key, value));
        }
    }

    /// Checks the places of a page and of the bounds against the type's order. `false` if the scan has begun again by rank.
    fn verify(&mut self, page: &[Place]) -> Result<bool, String> {
        let mut seen = Vec::from_iter(page.iter().chain(&self.previous).chain(self.bounds.iter().flatten()));
        seen.sort_by_key(|place| &place.value);
        match self.places.model.order {
            Order::Own(ranks) => {
                let agrees = seen.last().is_none_or(|place| self.places.agree_around(&place.key, ranks));
                if agrees && place::ascend(seen, ranks) {
                    return Ok(true);
                }
                if self.has_returned {
                    return Err(self.refusal("are not stored in their order", None));
                }
                self.begin_by_rank(ranks).map(|()| false)
            }
            Order::Unknown | Order::AsWritten => {
                let is_parsed = |place: &Place, other| {
                    let differs = place.shared(other);
                    place
                        .corrections
                        .iter()
                        .any(|one| one.cause == Cause::Parsed && one.bytes.contains(&differs))
                };
                match seen.windows(2).any(|pair| is_parsed(pair[0], pair[1]) || is_parsed(pair[1], pair[0])) {
                    true => {
                        Err(self.refusal(PARSED, None) + ", and to sort them in memory, `by_partial_ord`")
                    }
                    false => Ok(true),
                }
            }
        }
    }

    fn begin_by_rank(&mut self, ranks: Ranks) -> Result<(), String> {
        self.method = Method::ByRank(ranks);
        self.bounds = Default::default();
        self.wanted.values = ordered::all();
        self.pieces.clear();
        self.waiting.clear();
        // A tuple compares its first elements first, whatever the order of the others is.
        let plain = self.places.model.plain_elements();
        let start = |range: &Span| {
            let pairs = ordered::split(&range.from)?.0.into_iter().zip(ordered::split(&range.until)?.0);
            let shared = pairs.take(plain).map_while(|(one, other)| (one == other).then_some(one));
            Some(vec![ordered::prefix(&Vec::from_iter(shared)).ok()?])
        };
        self.begin(self.selection.ranges.iter().filter_map(start).collect())
    }

    fn add_by_rank(
        &mut self,
        mut piece: Piece,
        rows: Vec<(Bytes, Bytes)>,
        ranks: Ranks,
    ) -> Result<(), String> {
        for (key, value) in rows {
            if !piece.unsorted.add(key.len() + value.len()) {
                return Err(self.refusal(TOO_MANY, None));
            }
            self.waiting.insert((Bytes::new(), key), value);
        }
        self.push(piece);
        if !self.pieces.is_empty() {
            return Ok(());
        }
        let rows = std::mem::take(&mut self.waiting);
        let bounds = self.selection.bounds();
        let edges = bounds.iter().flatten().chain(self.selection.passed.iter().flatten());
        let keys = Vec::from_iter(rows.keys().map(|(_, key)| key).chain(edges));
        let ranked = BTreeMap::from_iter(keys.iter().copied().zip(ranks(&keys)));
        let value_of = |key: &Bytes| {
            let rank = ranked[key].unwrap_or(keys.len());
            ordered::joined(&rank.to_be_bytes(), ordered::rest(key).unwrap_or_default())
        };
        let wanted = self.selection.wanted(value_of);
        let placed = rows.iter().map(|((_, key), value)| ((value_of(key), key.clone()), value.clone()));
        self.waiting = placed.filter(|(position, _)| wanted.has(position)).collect();
        Ok(())
    }

    fn refusal(&self, problem: &str, wrapper: Option<&str>) -> String {
        let remedy = wrapper
            .map_or_else(|| "a tuple of integers or strings".to_owned(), |wrapper| format!("`{wrapper}`"));
        format!(
            "keys of the type `{}` {problem}: use {remedy} in a new index, or in a new map that `drain` fills; \
             if the order does not matter, read them `in_stored_order`",
            self.places.model.name
        )
    }
}

impl Unsorted {
    /// Adds a row, and returns whether all can still be sorted.
    fn add(&mut self, bytes: usize) -> bool {
        self.rows += 1;
        self.bytes += bytes;
        self.rows <= SORTED_ROWS_MAX && self.bytes <= SORTED_BYTES_MAX
    }
}

/// Like [`Span::advance`], but it never goes back.
fn skip_to(span: &mut Span, next: Bytes) {
    let before = span.clone();
    span.advance(Some(next));
    narrow(span, &before);
}

/// All keys with these first bytes, which may end within an element.
fn starting_with(start: &[u8]) -> Span {
    let Some(last) = start.iter().rposition(|byte| *byte < u8::MAX) else { return ordered::all() };
    Span::new(Bytes::copy_from_slice(start), ordered::joined(&start[..last], &[start[last] + 1]))
}

const PARSED: &str = "are stored as text, whose order may not be theirs";
const TOO_MANY: &str = "may not be stored in their order, and are too many to sort in memory";
/// Reading and sorting this much takes some tens of milliseconds.
const SORTED_ROWS_MAX: usize = 10_000;
const SORTED_BYTES_MAX: usize = 16 << 20;
