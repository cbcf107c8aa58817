//! Which rows a range asks for, as stored keys and as values.

use bytes::Bytes;
use shards::rows::Span;
use values::stored::Tree;

use crate::format::encoding::ordered;
use crate::format::rows::after;

/// The rows that a program asks for. They meet all of its conditions.
#[derive(Clone, Default)]
pub(crate) struct Selection {
    /// From [`ordered::range`].
    pub(crate) ranges: Vec<Span>,
    /// From [`ordered::prefix`].
    pub(crate) prefixes: Vec<Span>,
    /// How the element after the longest prefix begins. From [`ordered::text_start`].
    pub(crate) text: Option<Vec<u8>>,
    pub(crate) is_reverse: bool,
    /// Keys compare as their bytes do.
    pub(crate) is_as_stored: bool,
    /// The last rows that were returned from the low end and from the high end.
    pub(super) passed: [Option<Bytes>; 2],
}

/// A value, and the stored key. A variant and its alias have one value.
pub(super) type Position = (Bytes, Bytes);

/// A [`Selection`] in terms of values.
pub(super) struct Wanted {
    pub(super) values: Span,
    pub(super) passed: [Option<Position>; 2],
}

impl Selection {
    pub(crate) fn of_range(span: Span) -> Self {
        Self { ranges: vec![span], ..Self::default() }
    }

    pub(crate) fn of_prefix(span: Span) -> Self {
        Self { prefixes: vec![span], ..Self::default() }
    }

    pub(crate) fn in_stored_order(self) -> Self {
        Self { is_as_stored: true, ..self }
    }

    /// Leaves the rows that follow this one in the current direction.
    pub(crate) fn pass(&mut self, row: Bytes) {
        self.passed[usize::from(self.is_reverse)] = Some(row);
    }

    /// Whether the result depends on how this build writes keys.
    pub(crate) fn has_bounds(&self) -> bool {
        self.ranges.iter().chain(&self.prefixes).any(|span| *span != ordered::all())
    }

    /// Its rows, if keys compare as their bytes do.
    pub(crate) fn as_stored(&self) -> Span {
        let mut keys = self.stored_bounds();
        for span in &self.prefixes {
            narrow(&mut keys, span);
        }
        if let Some(text) = &self.text {
            narrow(&mut keys, &ordered::starting_with(&ordered::joined(self.longest_prefix(), text)));
        }
        keys
    }

    pub(super) fn longest_prefix(&self) -> &[u8] {
        self.prefixes
            .iter()
            .map(|prefix| &prefix.from[..])
            .max_by_key(|prefix| prefix.len())
            .unwrap_or_default()
    }

    /// Whether a key like this one has a text where the selection looks for one. A `None`, or the end of a short list, may stand for any type.
    pub(crate) fn text_fits(&self, example: &[u8]) -> bool {
        let elements = |key: &[u8]| ordered::split(key).map_or_default(|(elements, _)| elements);
        let position = elements(&ordered::joined(self.longest_prefix(), &[ordered::END])).len();
        self.text.is_none()
            || matches!(elements(example).get(position), None | Some(Tree::Text(_) | Tree::Null))
    }

    /// Like [`as_stored`](Self::as_stored), without its prefixes.
    pub(super) fn stored_bounds(&self) -> Span {
        let mut keys = ordered::all();
        for span in &self.ranges {
            narrow(&mut keys, span);
        }
        let [low, high] = &self.passed;
        keys.narrow(low.as_deref().map_or_default(after), high.clone().unwrap_or(ordered::all().until));
        keys
    }

    /// The keys of the lower bounds, and of the upper ones.
    pub(super) fn bounds(&self) -> [Vec<Bytes>; 2] {
        let [low, high] = &self.passed;
        let from = self.ranges.iter().map(|range| range.from.clone()).chain(low.clone());
        let until = self.ranges.iter().map(|range| range.until.clone()).chain(high.as_deref().map(after));
        [
            from.filter(|key| !key.is_empty()).collect(),
            until.filter(|key| *key != ordered::all().until).collect(),
        ]
    }

    pub(super) fn wanted(
        &self,
        mut value_of: impl FnMut(&Bytes) -> Result<Bytes, String>,
    ) -> Result<Wanted, String> {
        let mut values = ordered::all();
        let [from, until] = self.bounds();
        for key in &from {
            values.from = values.from.max(value_of(key)?);
        }
        for key in &until {
            values.until = values.until.min(value_of(key)?);
        }
        let mut passed = [None, None];
        for (position, key) in passed.iter_mut().zip(&self.passed) {
            if let Some(key) = key {
                *position = Some((value_of(key)?, key.clone()));
            }
        }
        Ok(Wanted { values, passed })
    }
}

impl Wanted {
    pub(super) fn has(&self, position: &Position) -> bool {
        let [low, high] = &self.passed;
        (&self.values.from..&self.values.until).contains(&&position.0)
            && low.as_ref().is_none_or(|low| position > low)
            && high.as_ref().is_none_or(|high| position < high)
    }
}

pub(super) fn narrow(span: &mut Span, other: &Span) {
    span.narrow(other.from.clone(), other.until.clone());
}
