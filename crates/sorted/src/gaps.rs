//! Spans in which a stack has many tombstones and no row. A scan jumps over them.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use crate::layers::after;

/// No row has a key in `from..until`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Gap {
    pub(crate) from: Bytes,
    pub(crate) until: Bytes,
    /// About how many a jump saves. The gaps that save least are forgotten first.
    pub(crate) tombstones: usize,
}

/// By their first key. They do not overlap.
#[derive(Clone, Default)]
pub(crate) struct Gaps(BTreeMap<Bytes, Gap>);

impl Gaps {
    pub(crate) fn covering(&self, key: &[u8]) -> Option<&Gap> {
        let (_, gap) = self.0.range::<[u8], _>((Bound::Unbounded, Bound::Included(key))).next_back()?;
        (key < &gap.until[..]).then_some(gap)
    }

    pub(crate) fn insert(&mut self, mut gap: Gap) {
        self.0.retain(|_, other| {
            let touches = other.from <= gap.until && gap.from <= other.until;
            if touches {
                gap.absorb(other);
            }
            !touches
        });
        self.keep(gap);
    }

    /// A row with this key now exists.
    pub(crate) fn split(&mut self, key: &[u8]) {
        let Some(Gap { from, until, tombstones }) = self.covering(key).cloned() else { return };
        self.0.remove(&from);
        let tombstones = tombstones / 2;
        self.keep(Gap { from, until: Bytes::copy_from_slice(key), tombstones });
        self.keep(Gap { from: after(key), until, tombstones });
    }

    fn keep(&mut self, gap: Gap) {
        if gap.from < gap.until && gap.tombstones > 0 {
            self.0.insert(gap.from.clone(), gap);
        }
        if self.0.len() > GAPS_MAX {
            let least = self.0.values().min_by_key(|gap| gap.tombstones).map(|gap| gap.from.clone());
            self.0.remove(&least.expect("there are many"));
        }
    }
}

impl Gap {
    /// Extends it over a gap that it touches.
    pub(crate) fn absorb(&mut self, other: &Self) {
        self.from = self.from.clone().min(other.from.clone());
        self.until = self.until.clone().max(other.until.clone());
        self.tombstones = self.tombstones.max(other.tombstones);
    }
}

const GAPS_MAX: usize = 256;
