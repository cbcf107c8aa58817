//! What a thread has found out about types and signatures.
//!
//! Each thread has its own results. So a lookup takes no lock, and a simulation, which has a new thread, depends on no earlier one.

use std::any::TypeId;
use std::cell::RefCell;
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};
use std::thread::LocalKey;

use crate::hash::{hash, mix};

/// Results by type. Declare it with `thread_local!`.
#[derive(Debug, Default)]
pub struct Memo<V> {
    entries: RefCell<HashMap<Key, V, BuildHasherDefault<Mixer>>>,
}

/// A type, and a shape or the [`hash()`] of a signature.
pub type Key = (TypeId, u64);

impl<V> Memo<V> {
    /// An empty one.
    #[must_use]
    pub const fn new() -> Self {
        Self { entries: RefCell::new(HashMap::with_hasher(BuildHasherDefault::new())) }
    }
}

/// The result under this key, if the thread has one.
#[inline]
pub fn get<V: Clone>(memo: &'static LocalKey<Memo<V>>, key: Key) -> Option<V> {
    memo.try_with(|memo| memo.entries.borrow().get(&key).cloned()).ok()?
}

/// Keeps a result. A full memo is cleared first.
#[cold]
pub fn insert<V>(memo: &'static LocalKey<Memo<V>>, key: Key, value: V) {
    // A thread that is ending needs no results.
    let _ending = memo.try_with(|memo| {
        let mut entries = memo.entries.borrow_mut();
        if entries.len() >= ENTRIES_MAX {
            entries.clear();
        }
        entries.insert(key, value);
    });
}

/// The result under this key. `find` makes it if the thread has none.
#[inline]
pub fn get_or_insert<V: Clone>(memo: &'static LocalKey<Memo<V>>, key: Key, find: impl FnOnce() -> V) -> V {
    get(memo, key).unwrap_or_else(|| {
        let value = find();
        insert(memo, key, value.clone());
        value
    })
}

#[derive(Default)]
struct Mixer(u64);

impl Hasher for Mixer {
    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.write_u64(hash(bytes));
    }

    #[inline]
    fn write_u64(&mut self, number: u64) {
        self.0 = mix(self.0, number);
    }

    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }
}

/// More than the messages of a large program.
const ENTRIES_MAX: usize = 2_048;
