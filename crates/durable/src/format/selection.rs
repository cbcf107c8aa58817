//! The rows that an export reads.

use bytes::Bytes;
use keyed::Key;
use shards::rows::Span;

use super::rows::{Row, end_of};

/// The kinds and keys of an export.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The kinds whose states it has.
    pub kinds: Vec<String>,
    /// Those among them whose collections it has too.
    pub with_rows: Vec<String>,
    /// Only the keys that begin with this.
    pub prefix: String,
}

impl Selection {
    pub(crate) fn has_state_of(&self, key: &Key) -> bool {
        self.is_among(&self.kinds, key)
    }

    pub(crate) fn has_rows_of(&self, key: &Key) -> bool {
        self.is_among(&self.with_rows, key)
    }

    fn is_among(&self, kinds: &[String], key: &Key) -> bool {
        kinds.iter().any(|kind| kind == key.kind()) && key.name().starts_with(&self.prefix)
    }

    /// Where the rows are whose key follows their letter at once, as that of a state does.
    pub(crate) fn plain_spans(&self, row: Row) -> Vec<Span> {
        self.kinds.iter().map(|kind| self.span(row.prefix(), kind)).collect()
    }

    /// Where the elements are, in order. Their rows begin with the length of their key, so a kind has a span for each length.
    pub(crate) fn element_spans(&self) -> Vec<Span> {
        let mut spans = Vec::new();
        for length in 0..=KEY_BYTES_MAX {
            let start = [Row::Element.prefix(), &length.to_be_bytes()].concat();
            spans.extend(self.with_rows.iter().map(|kind| self.span(&start, kind)));
        }
        spans.sort_by(|one, other| one.from.cmp(&other.from));
        spans
    }

    fn span(&self, start: &[u8], kind: &str) -> Span {
        let from = Bytes::from([start, kind.as_bytes(), b"/", self.prefix.as_bytes()].concat());
        Span::new(from.clone(), end_of(&from))
    }
}

/// With its kind.
pub(crate) const KEY_BYTES_MAX: u16 = 320;
