//! An index of operations, with which a turn finds those that concern it without visiting the others.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// The names of operations, each under the keys that follow from its state. A name is `None` only in the bound of a search.
#[derive(Debug, PartialEq)]
pub(crate) struct Index<K>(BTreeSet<(K, Option<Arc<str>>)>);

impl<K> Default for Index<K> {
    fn default() -> Self {
        Self(BTreeSet::new())
    }
}

impl<K: Copy + Ord> Index<K> {
    pub(crate) fn insert<const N: usize>(&mut self, name: &Arc<str>, keys: [Option<K>; N]) {
        self.replace(name, [None; N], keys);
    }

    pub(crate) fn remove<const N: usize>(&mut self, name: &Arc<str>, keys: [Option<K>; N]) {
        self.replace(name, keys, [None; N]);
    }

    /// A key must always have the same position in these arrays.
    pub(crate) fn replace<const N: usize>(
        &mut self,
        name: &Arc<str>,
        old: [Option<K>; N],
        new: [Option<K>; N],
    ) {
        for (old, new) in old.into_iter().zip(new).filter(|(old, new)| old != new) {
            if let Some(key) = old {
                self.0.remove(&(key, Some(Arc::clone(name))));
            }
            if let Some(key) = new {
                self.0.insert((key, Some(Arc::clone(name))));
            }
        }
    }

    /// By key, and then by name.
    pub(crate) fn range(&self, keys: RangeInclusive<K>) -> impl Iterator<Item = (K, &Arc<str>)> {
        let (first, last) = keys.into_inner();
        let rows = self.0.range((first, None)..).take_while(move |(key, _)| *key <= last);
        visit(rows.filter_map(|(key, name)| Some((*key, name.as_ref()?))))
    }
}

/// Whether to compare the indexes of this many operations with a recomputation. That visits all of them, so a wide run is checked
/// only when most have ended.
pub(crate) fn is_audited(operations: usize) -> bool {
    cfg!(debug_assertions) && operations <= AUDITED_MAX
}

/// Each iteration over operations goes through this, so that a test can bound the work of a turn.
pub(crate) fn visit<I: Iterator>(operations: I) -> impl Iterator<Item = I::Item> {
    operations.inspect(|_| {
        if cfg!(debug_assertions) {
            VISITS.set(VISITS.get() + 1);
        }
    })
}

/// How many operations the runs on this thread have visited. Only a build with debug assertions counts them.
#[must_use]
pub fn visits() -> u64 {
    VISITS.get()
}

thread_local! {
    static VISITS: Cell<u64> = const { Cell::new(0) };
}

/// Well above the number from which a run spills its operations.
const AUDITED_MAX: usize = 48;
