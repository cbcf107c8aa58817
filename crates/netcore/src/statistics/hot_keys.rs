//! The most frequent keys of the last seconds, in constant memory.
//!
//! The algorithm is Space-Saving (Metwally, Agrawal and El Abbadi, 2005), over two consecutive windows.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Sample;

/// A key that had many operations in the last five to ten seconds.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct HotKey {
    /// The key.
    pub key: String,
    /// An estimate of its operations per second.
    pub per_second: f64,
    /// The messages that waited for it at its last sample, if that is known.
    pub backlog: Option<usize>,
}

#[derive(Debug, Default)]
pub(super) struct HotKeys {
    /// When the current window began. `None` until there is a sample in either.
    since: Option<Instant>,
    current: Vec<Entry>,
    previous: Vec<Entry>,
}

#[derive(Debug, Default)]
struct Entry {
    key: String,
    /// With the rank of the entry that it has replaced. The lowest is replaced next.
    rank: u64,
    /// Operations and samples since the key has this entry.
    count: u64,
    samples: u64,
    backlog: Option<usize>,
}

impl HotKeys {
    pub(super) fn add(&mut self, Sample { at, weight }: Sample, key: &str, backlog: Option<usize>) {
        self.advance(at);
        self.since.get_or_insert(at);
        let entries = &mut self.current;
        let index = entries.iter().position(|entry| entry.key == key).unwrap_or_else(|| {
            if entries.len() < ENTRIES_MAX {
                entries.push(Entry::default());
            }
            let lowest =
                (0..entries.len()).min_by_key(|index| entries[*index].rank).expect("there is an entry");
            let entry = &mut entries[lowest];
            key.clone_into(&mut entry.key);
            (entry.count, entry.samples) = (0, 0);
            lowest
        });
        let entry = &mut entries[index];
        entry.rank += u64::from(weight);
        entry.count += u64::from(weight);
        entry.samples += 1;
        entry.backlog = backlog;
    }

    /// The hottest first.
    pub(super) fn read(&mut self, now: Instant) -> Vec<HotKey> {
        self.advance(now);
        let Some(since) = self.since else { return Vec::new() };
        let before = if self.previous.is_empty() { Duration::ZERO } else { WINDOW };
        let seconds = (before + now.saturating_duration_since(since)).as_secs_f64().max(1.0);
        // One sample of a busy kind may hit any key, and would make it look hot.
        let is_significant = |entry: &&Entry| entry.samples == entry.count || entry.samples >= SAMPLES_MIN;
        let mut keys = BTreeMap::new();
        for entry in self.previous.iter().chain(&self.current).filter(is_significant) {
            let new = || HotKey { key: entry.key.clone(), per_second: 0.0, backlog: None };
            let hot = keys.entry(&entry.key).or_insert_with(new);
            hot.per_second += entry.count as f64 / seconds;
            hot.backlog = entry.backlog;
        }
        let mut keys: Vec<_> = keys.into_values().collect();
        keys.sort_by(|one, other| other.per_second.total_cmp(&one.per_second));
        keys
    }

    fn advance(&mut self, now: Instant) {
        let Some(since) = self.since.filter(|since| now >= *since + WINDOW) else { return };
        if now >= since + 2 * WINDOW || self.current.is_empty() {
            *self = Self::default();
        } else {
            (self.since, self.previous) = (Some(since + WINDOW), std::mem::take(&mut self.current));
        }
    }
}

/// A key with more than one in so many operations is certain to have an entry.
const ENTRIES_MAX: usize = 32;
const WINDOW: Duration = Duration::from_secs(5);
const SAMPLES_MIN: u64 = 3;
