//! A hybrid logical clock, which orders the entries of all shards for the [archive](crate::Archive).
//!
//! A *stamp* is above every stamp that its process has made or heard, and at least the time of day in microseconds. Requests and
//! replies carry stamps. So whatever an entry depends on has a lower stamp, and all entries up to a stamp form a state that a power
//! failure could have left. A wrong clock only mislabels that state.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::clock::Clock;

/// The stamps of one process. All are 0 until its store has an archive.
#[derive(Debug, Default)]
pub(crate) struct Stamps {
    latest: AtomicU64,
    written: AtomicU64,
}

impl Stamps {
    pub(crate) fn latest(&self) -> u64 {
        self.latest.load(Ordering::SeqCst)
    }

    /// The latest known stamp of an entry with data, in any shard. No restore reaches it until every shard has archived as much.
    pub(crate) fn written(&self) -> u64 {
        self.written.load(Ordering::SeqCst)
    }

    pub(crate) fn hear(&self, stamp: u64) {
        if (self.latest() + 1..=STAMP_MAX).contains(&stamp) {
            self.latest.fetch_max(stamp, Ordering::SeqCst);
        }
    }

    pub(crate) fn hear_written(&self, stamp: u64) {
        if stamp <= STAMP_MAX {
            self.hear(stamp);
            self.written.fetch_max(stamp, Ordering::SeqCst);
        }
    }

    /// The stamp of a new entry. `None` if the store uses none.
    pub(crate) fn next(&self, clock: &Clock, has_data: bool) -> Option<u64> {
        if self.latest() == 0 {
            return None;
        }
        self.hear(clock.now().earliest_ms.saturating_mul(1_000));
        let stamp = self.latest.fetch_add(1, Ordering::SeqCst) + 1;
        if has_data {
            self.hear_written(stamp);
        }
        Some(stamp)
    }

    /// They were those of another store.
    pub(crate) fn forget(&self) {
        self.latest.store(0, Ordering::SeqCst);
        self.written.store(0, Ordering::SeqCst);
    }
}

/// Beyond the year 9000, and far from an overflow.
const STAMP_MAX: u64 = 230_000_000_000_000_000;
