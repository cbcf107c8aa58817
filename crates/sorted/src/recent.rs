//! A bounded cache of what was used recently.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// It has two generations. A use moves a value to the young one. When that has half the limit, the old one is dropped.
///
/// No value is loaded or dropped under its lock, because that may open or close a file.
pub(crate) struct Recent<K, V> {
    generations: Mutex<Generations<K, V>>,
    weight_max: usize,
}

struct Generations<K, V> {
    young: BTreeMap<K, (V, usize)>,
    old: BTreeMap<K, (V, usize)>,
    young_weight: usize,
}

impl<K: Ord, V: Clone> Recent<K, V> {
    pub(crate) fn new(weight_max: usize) -> Self {
        let generations = Generations { young: BTreeMap::new(), old: BTreeMap::new(), young_weight: 0 };
        Self { generations: Mutex::new(generations), weight_max }
    }

    /// `load` returns the value with its weight.
    pub(crate) fn get<E>(&self, key: K, load: impl FnOnce() -> Result<(V, usize), E>) -> Result<V, E> {
        let mut generations = self.lock();
        if let Some((value, _)) = generations.young.get(&key) {
            return Ok(value.clone());
        }
        let old = generations.old.remove(&key);
        drop(generations);
        let (value, weight) = old.map_or_else(load, Ok)?;
        let mut generations = self.lock();
        let mut evicted = BTreeMap::new();
        if generations.young_weight + weight > self.weight_max / 2 {
            let young = std::mem::take(&mut generations.young);
            (evicted, generations.young_weight) = (std::mem::replace(&mut generations.old, young), 0);
        }
        generations.young_weight += weight;
        let replaced = generations.young.insert(key, (value.clone(), weight));
        drop(generations);
        drop((evicted, replaced));
        Ok(value)
    }

    /// It does not count as a use, and so evicts nothing.
    pub(crate) fn peek(&self, key: &K) -> Option<V> {
        let generations = self.lock();
        generations.young.get(key).or_else(|| generations.old.get(key)).map(|(value, _)| value.clone())
    }

    /// Drops the values with these keys.
    pub(crate) fn forget(&self, is_forgotten: impl Fn(&K) -> bool) {
        let mut generations = self.lock();
        let mut forgotten = Vec::from_iter(generations.young.extract_if(.., |key, _| is_forgotten(key)));
        forgotten.extend(generations.old.extract_if(.., |key, _| is_forgotten(key)));
        drop(generations);
        drop(forgotten);
    }

    fn lock(&self) -> MutexGuard<'_, Generations<K, V>> {
        self.generations.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, LazyLock};

    use super::*;

    #[test]
    fn it_keeps_what_is_used_and_stays_within_its_limit() {
        let (recent, value, mut loads) = (Recent::new(8), Arc::new(()), Vec::new());
        for key in (1..100).flat_map(|other| [0, other]) {
            let load = || {
                loads.push(key);
                Ok::<_, ()>((Arc::clone(&value), 1))
            };
            recent.get(key, load).unwrap();
            assert!(Arc::strong_count(&value) <= 1 + 8);
        }
        assert_eq!(loads, Vec::from_iter(0..100));
        recent.forget(|_| true);
        assert_eq!(Arc::strong_count(&value), 1);
    }

    #[test]
    fn no_value_is_dropped_under_the_lock() {
        struct Probe;
        impl Drop for Probe {
            fn drop(&mut self) {
                assert!(RECENT.generations.try_lock().is_ok());
            }
        }
        static RECENT: LazyLock<Recent<u8, Arc<Probe>>> = LazyLock::new(|| Recent::new(4));
        let load = || Ok::<_, ()>((Arc::new(Probe), 1));
        // Another reader loads the same key meanwhile.
        RECENT.get(0, || RECENT.get(0, load).and_then(|_| load())).unwrap();
        for key in 1..9 {
            RECENT.get(key, load).unwrap();
        }
        RECENT.forget(|key| *key == 8);
        assert!(RECENT.peek(&7).is_some() && RECENT.peek(&8).is_none());
    }
}
