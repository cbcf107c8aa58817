//! The ranges of a map that are known to have no entry.
//!
//! A removed row stays in the layers until a checkpoint. Without this, each read of the first entry would pass all that were removed.

use std::collections::BTreeMap;

use bytes::Bytes;
use shards::rows::Span;

use crate::format::rows::{Page, after};

/// The end of each gap, by its start. No two touch.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<Bytes, Bytes>);

impl Gaps {
    /// Moves the start of a read past a gap.
    pub(super) fn skip(&self, span: &mut Span) {
        if span.is_reverse {
            let before = self.0.range::<Bytes, _>(..&span.until).next_back();
            if let Some((from, _)) = before.filter(|(_, until)| **until >= span.until) {
                span.until = from.clone();
            }
        } else if let Some((_, until)) = self.reaching(&span.from) {
            span.from = until;
        }
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        self.reaching(key).is_some_and(|(_, until)| until > key)
    }

    /// A read of `span` has found this page.
    pub(super) fn learn(&mut self, span: Span, page: &Page) {
        let first = page.rows.first().map(|(key, _)| if span.is_reverse { after(key) } else { key.clone() });
        let end = first.or_else(|| page.next.clone()).unwrap_or_else(|| span.end());
        if span.is_reverse { self.add(end, span.until) } else { self.add(span.from, end) }
    }

    pub(super) fn removed(&mut self, key: &Bytes) {
        if self.reaching(key).is_some() || (!self.0.is_empty() && self.0.contains_key(&after(key))) {
            self.add(key.clone(), after(key));
        }
    }

    pub(super) fn inserted(&mut self, key: &Bytes) {
        if let Some((from, until)) = self.reaching(key).filter(|(_, until)| until > key) {
            self.0.remove(&from);
            self.add(from, key.clone());
            self.add(after(key), until);
        }
    }

    /// The gap that has this key, or ends at it.
    fn reaching(&self, key: &Bytes) -> Option<(Bytes, Bytes)> {
        let (from, until) = self.0.range::<Bytes, _>(..=key).next_back()?;
        (until >= key).then(|| (from.clone(), until.clone()))
    }

    fn add(&mut self, mut from: Bytes, mut until: Bytes) {
        if from >= until {
            return;
        }
        while let Some((start, end)) = self.0.range::<Bytes, _>(..=&until).next_back()
            && *end >= from
        {
            let start = start.clone();
            until = until.max(end.clone());
            self.0.remove(&start);
            from = from.min(start);
        }
        self.0.insert(from, until);
        if self.0.len() > GAPS_MAX {
            // Queues are read at their two ends.
            let inner = self.0.keys().nth_back(1).expect("there are many").clone();
            self.0.remove(&inner);
        }
    }
}

/// Each key in memory may have this many for each of its maps.
const GAPS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn key(byte: u8) -> Bytes {
        Bytes::from(vec![byte])
    }

    /// The first entry of a span, and what the gaps learn from reading it.
    fn first(gaps: &mut Gaps, entries: &BTreeSet<Bytes>, mut span: Span) -> Option<Bytes> {
        gaps.skip(&mut span);
        let found = span.ordered(entries.iter()).find(|key| (&span.from..&span.until).contains(key)).cloned();
        let rows = Vec::from_iter(found.clone().map(|key| (key, Bytes::new())));
        gaps.learn(span, &Page { rows, next: None });
        found
    }

    #[test]
    fn a_read_at_either_end_begins_after_the_removed_entries() {
        let (mut gaps, mut entries) = (Gaps::default(), BTreeSet::from_iter((10..200).map(key)));
        for is_reverse in [false, true] {
            let mut all = Span { from: key(0), until: key(255), is_reverse };
            for _ in 0..80 {
                let taken = first(&mut gaps, &entries, all.clone()).unwrap();
                entries.remove(&taken);
                gaps.removed(&taken);
            }
            gaps.skip(&mut all);
            let expected = if is_reverse { (key(0), key(120)) } else { (after(&key(89)), key(255)) };
            assert_eq!((all.from, all.until), expected);
        }
    }

    proptest! {
        #[test]
        fn no_gap_hides_an_entry(steps in prop::collection::vec((0..4_u8, any::<u8>(), any::<u8>()), 0..600)) {
            let (mut gaps, mut entries) = (Gaps::default(), BTreeSet::new());
            for (action, one, other) in steps {
                let span = Span { from: key(one.min(other)), until: key(one.max(other)), is_reverse: action == 3 };
                match action {
                    0 if entries.insert(key(one)) => gaps.inserted(&key(one)),
                    1 if entries.remove(&key(one)) => gaps.removed(&key(one)),
                    _ => {
                        let expected = first(&mut Gaps::default(), &entries, span.clone());
                        prop_assert_eq!(first(&mut gaps, &entries, span), expected);
                    }
                }
                prop_assert!(gaps.0.len() <= GAPS_MAX);
                prop_assert!(entries.iter().all(|entry| !gaps.contains(entry)));
            }
        }
    }
}
