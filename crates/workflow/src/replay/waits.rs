//! The operations that a function waits for, indexed by what can happen to them next.
//!
//! Only [`Waits::update`] changes one, so the index cannot miss a change. An operation that waits for the server is under no key,
//! unless it is in a stream.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use super::index::{Index, visit};
use super::wait::{Stage, Wait};

#[derive(Default)]
pub(super) struct Waits {
    by_name: BTreeMap<Arc<str>, (Arc<str>, Wait)>,
    index: Index<Key>,
    /// How many are [open](Wait::is_open).
    open: usize,
}

/// The order matters, because the replay searches ranges.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    /// The next rest offers it a number, or withdraws an offer.
    Offered,
    Running,
    /// The server is about to store it, or the function is about to drop it.
    Passing,
    /// It is parked, and still counts as inherited from an earlier execution.
    Inherited,
    /// It is undecided, and not parked.
    Due,
    Gated(u64),
    /// It is open, and has a result at this place.
    Answered(usize),
    /// It is open, and in a stream.
    InStream,
}

impl Waits {
    pub(super) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(super) fn open(&self) -> usize {
        self.open
    }

    pub(super) fn get(&self, name: &str) -> Option<&Wait> {
        self.by_name.get(name).map(|(_, wait)| wait)
    }

    /// All of them, by name.
    pub(super) fn values(&self) -> impl Iterator<Item = &Wait> {
        visit(self.by_name.values().map(|(_, wait)| wait))
    }

    /// By key, and then by name.
    pub(super) fn under(&self, keys: RangeInclusive<Key>) -> impl Iterator<Item = &Wait> {
        self.index.range(keys).map(|(_, name)| &self.by_name[name].1)
    }

    /// Its name must be free.
    pub(super) fn insert(&mut self, wait: Wait) {
        let name = Arc::from(wait.id.name.as_str());
        self.index.insert(&name, keys(&wait));
        self.open += usize::from(wait.is_open());
        self.by_name.insert(Arc::clone(&name), (name, wait));
    }

    pub(super) fn remove(&mut self, name: &str) -> Option<Wait> {
        let (name, wait) = self.by_name.remove(name)?;
        self.index.remove(&name, keys(&wait));
        self.open -= usize::from(wait.is_open());
        Some(wait)
    }

    /// `None` if no operation has this name.
    pub(super) fn update<T>(&mut self, name: &str, change: impl FnOnce(&mut Wait) -> T) -> Option<T> {
        let (name, wait) = self.by_name.get_mut(name)?;
        let old_keys = keys(wait);
        let was_open = wait.is_open();
        let result = change(wait);
        self.index.replace(name, old_keys, keys(wait));
        self.open = self.open + usize::from(wait.is_open()) - usize::from(was_open);
        Some(result)
    }

    /// Once for each, in the order of their names. That order decides which is woken or stored first.
    pub(super) fn update_under(&mut self, keys: RangeInclusive<Key>, mut change: impl FnMut(&mut Wait)) {
        let mut names = Vec::from_iter(self.index.range(keys).map(|(_, name)| Arc::clone(name)));
        names.sort_unstable();
        names.dedup();
        for name in names {
            self.update(&name, &mut change);
        }
    }

    pub(super) fn update_all(&mut self, mut change: impl FnMut(&mut Wait)) {
        for name in Vec::from_iter(visit(self.by_name.keys().cloned())) {
            self.update(&name, &mut change);
        }
    }

    /// Panics unless each operation `is_current`, and the index equals a recomputation.
    pub(super) fn audit(&self, is_current: impl Fn(&Wait) -> bool) {
        let mut index = Index::default();
        let mut open = 0;
        for (name, wait) in self.by_name.values() {
            assert!(is_current(wait), "`{name}` has missed a change of the journal or of the server");
            index.insert(name, keys(wait));
            open += usize::from(wait.is_open());
        }
        assert_eq!((&self.index, self.open), (&index, open), "the index has missed a change");
    }
}

fn keys(wait: &Wait) -> [Option<Key>; 4] {
    let of_stage = match wait.stage {
        Stage::New | Stage::Asked | Stage::Done(_) => Some(Key::Offered),
        Stage::Running | Stage::Reported => Some(Key::Running),
        Stage::Announcing | Stage::Taken => Some(Key::Passing),
        Stage::Undecided => (!wait.news.is_parked).then_some(Key::Due),
        Stage::Gated(turn) => Some(Key::Gated(turn)),
        Stage::Shelved | Stage::Allowed | Stage::Unwatched => None,
    };
    [
        of_stage,
        (wait.id.past.is_inherited && wait.news.is_parked).then_some(Key::Inherited),
        wait.news.result.filter(|_| wait.is_open()).map(Key::Answered),
        (wait.is_in_stream && wait.is_open()).then_some(Key::InStream),
    ]
}
