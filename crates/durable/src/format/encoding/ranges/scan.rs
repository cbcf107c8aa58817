//! Reads a range in the order of its values. It asks for pages in the stored order, and does no I/O itself.
//!
//! The unread rows are *pieces*: spans of stored keys, each with the values that it may hold. A row is returned when no piece can
//! hold an earlier one. The last row of a page shows how far its piece has got. If it has no correction, the rest of the piece follows
//! it. If it has one, such as a variant, the piece is split into the rest of that variant and the other variants.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use shards::rows::{Page, Span};
use values::keys::place::{Place, Places};
use values::keys::{Class, KeyModel};

use super::selection::{Position, Selection, Wanted, narrow};
use crate::format::encoding::ordered::{self, starting_with};

pub(crate) struct Scan {
    selection: Selection,
    places: Places,
    /// Whether its rows come in the order of their bytes.
    is_as_stored: bool,
    /// Each spelling of the lower bounds, and of the upper ones.
    bounds: [Vec<Place>; 2],
    wanted: Wanted,
    /// The one to read next is the last.
    pieces: Vec<Piece>,
    waiting: BTreeMap<Position, Bytes>,
    ready: VecDeque<(Bytes, Bytes)>,
}

pub(crate) enum Step {
    Row((Bytes, Bytes)),
    /// Pass a page of this span to [`Scan::add`].
    Read(Span),
    End,
}

#[derive(Clone)]
struct Piece {
    keys: Span,
    /// The start that all its keys share.
    shared: Bytes,
    values: Span,
}

impl Scan {
    pub(crate) fn new(model: KeyModel, selection: Selection) -> Result<Self, String> {
        for prefix in &selection.prefixes {
            model.check_prefix(&prefix.from)?;
        }
        let is_sorted = matches!(model.class, Class::Plain | Class::Converting);
        let mut scan = Self {
            is_as_stored: is_sorted || selection.is_as_stored,
            selection,
            places: Places::new(model),
            bounds: Default::default(),
            wanted: Wanted { values: ordered::all(), passed: [None, None] },
            pieces: Vec::new(),
            waiting: BTreeMap::new(),
            ready: VecDeque::new(),
        };
        if is_sorted {
            scan.push(scan.piece(scan.selection.as_stored()));
        } else if scan.is_as_stored {
            scan.begin_as_stored()?;
        } else {
            scan.begin_by_place()?;
        }
        Ok(scan)
    }

    /// The spans that have exactly the selected rows, before any is read. `None` if only their values tell which are selected.
    pub(crate) fn exact_spans(&self) -> Option<Vec<Span>> {
        let is_exact = self.is_as_stored || self.bounds.iter().all(Vec::is_empty);
        is_exact.then(|| self.pieces.iter().map(|piece| piece.keys.clone()).collect())
    }

    pub(crate) fn step(&mut self) -> Step {
        if let Some(row) = self.ready.pop_front() {
            return Step::Row(row);
        }
        self.pieces.last().map_or(Step::End, |next| Step::Read(next.keys.clone()))
    }

    /// Takes the page that [`step`](Self::step) has asked for. The scan is of no use after an error.
    pub(crate) fn add(&mut self, page: Page) -> Result<(), String> {
        let mut piece = self.pieces.pop().expect("a page was asked for");
        piece.keys.advance(page.next);
        if self.is_as_stored {
            self.ready = page.rows.into();
            self.push(piece);
        } else {
            self.add_by_place(piece, page.rows)?;
            self.release();
        }
        Ok(())
    }

    /// A prefix selects its rows under all their aliases, in any order of reading.
    fn begin_as_stored(&mut self) -> Result<(), String> {
        let mut spans = self.spans(vec![vec![self.selection.stored_bounds()]])?;
        spans.sort_by(|one, other| one.from.cmp(&other.from));
        if !self.selection.is_reverse {
            spans.reverse();
        }
        for keys in spans {
            let keys = self.with_text(keys)?;
            self.push(self.piece(keys));
        }
        Ok(())
    }

    fn begin_by_place(&mut self) -> Result<(), String> {
        // A prefix that needs a wrapper may select no row that would show it.
        for prefix in &self.selection.prefixes {
            self.places.of(&ordered::joined(&prefix.from, &[ordered::END]))?;
        }
        self.wanted = self.selection.wanted(|key| Ok(self.places.of(key)?.value))?;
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
        for keys in self.spans(starts)? {
            let shared = keys.from.clone();
            let keys = self.with_text(keys)?;
            self.push(Piece { shared, ..self.piece(keys) });
        }
        Ok(())
    }

    /// The spellings of the corrected start that both bounds have, and so all keys between them.
    fn shared_start(&mut self, range: &Span) -> Result<Option<Vec<Span>>, String> {
        let bound = |side: usize, key: &Bytes| self.bounds[side].iter().find(|bound| bound.key == key);
        let Some((from, until)) = bound(0, &range.from).zip(bound(1, &range.until)) else { return Ok(None) };
        let pairs = from.corrections.iter().zip(&until.corrections);
        let shared = pairs.take_while(|(one, other)| one == other && one.bytes.end <= from.shared(until));
        let Some(last) = shared.count().checked_sub(1) else { return Ok(None) };
        let start = |place: &Place| Some(starting_with(&place.key[..place.corrections.get(last)?.bytes.end]));
        Ok(self.spellings(&range.from)?.iter().map(start).collect())
    }

    fn spellings(&mut self, key: &Bytes) -> Result<Vec<Place>, String> {
        self.places.model.spellings(key)?.iter().map(|key| self.places.of(key)).collect()
    }

    /// The keys that have one spelling of each of these starts, and of each prefix.
    fn spans(&self, mut starts: Vec<Vec<Span>>) -> Result<Vec<Span>, String> {
        for prefix in &self.selection.prefixes {
            let spellings = self.places.model.spellings(&ordered::joined(&prefix.from, &[ordered::END]))?;
            starts.push(spellings.iter().map(|key| ordered::with_elements(&key[..key.len() - 1])).collect());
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
        Ok(spans)
    }

    /// The part of one of those spans that has the selected text after its spelling of the prefix.
    fn with_text(&self, mut keys: Span) -> Result<Span, String> {
        let Some(text) = &self.selection.text else { return Ok(keys) };
        let spellings = match self.selection.longest_prefix() {
            [] => vec![Bytes::from_static(&[ordered::END])],
            prefix => self.places.model.spellings(&ordered::joined(prefix, &[ordered::END]))?,
        };
        let mut spellings = spellings.iter().map(|key| &key[..key.len() - 1]);
        let prefix =
            spellings.find(|prefix| keys.from.starts_with(prefix)).expect("each span has one spelling");
        narrow(&mut keys, &starting_with(&ordered::joined(prefix, text)));
        Ok(keys)
    }

    fn piece(&self, keys: Span) -> Piece {
        let is_reverse = self.selection.is_reverse;
        Piece {
            keys: Span { is_reverse, ..keys },
            shared: Bytes::new(),
            values: Span { is_reverse, ..self.wanted.values.clone() },
        }
    }

    /// Keeps the part of a piece that may lie within the bounds.
    fn push(&mut self, mut piece: Piece) {
        let around = |bound: &Place| match bound.beyond(piece.shared.len()).next() {
            _ if !bound.key.starts_with(&piece.shared) => ordered::all(),
            Some(correction) => {
                let [lowest, highest] = bound.rivals(correction);
                Span::new(starting_with(&lowest).from, starting_with(&highest).until)
            }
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

    fn add_by_place(&mut self, piece: Piece, rows: Vec<(Bytes, Bytes)>) -> Result<(), String> {
        let mut last = None;
        for (key, value) in rows {
            let position = (last.insert(self.places.of(&key)?).value.clone(), key);
            if self.wanted.has(&position) {
                self.waiting.insert(position, value);
            }
        }
        match last {
            Some(last) => self.continue_after(piece, &last),
            None => self.push(piece),
        }
        Ok(())
    }

    /// Splits the rest of a piece at each correction of the last row that was read.
    fn continue_after(&mut self, mut piece: Piece, last: &Place) {
        narrow(&mut piece.values, &starting_with(&last.value_of_first(piece.shared.len())));
        for correction in last.beyond(piece.shared.len()) {
            let alike = starting_with(&last.value_of_first(correction.bytes.start));
            skip_to(&mut piece.values, if self.selection.is_reverse { alike.until } else { alike.from });
            let chosen = Span {
                is_reverse: piece.keys.is_reverse,
                ..starting_with(&last.key[..correction.bytes.end])
            };
            let mut others = piece.clone();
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
}

/// Like [`Span::advance`], but it never goes back.
fn skip_to(span: &mut Span, next: Bytes) {
    let before = span.clone();
    span.advance(Some(next));
    narrow(span, &before);
}
