//! Which reads of a simulated disk are answered without waiting.

use super::random::Random;

/// What a [cached read](crate::ReadOnlyFile::read_cached) of a [`Disk`](super::Disk) finds.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum PageCache {
    /// The seed decides whether none, a few, many or all of the reads miss, and which ones.
    #[default]
    Seeded,
    /// No read misses.
    Warm,
    /// Every read misses.
    Cold,
}

/// How often the files of a [`Disk`](super::Disk) were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reads {
    /// The ordinary reads, which may wait for a real disk.
    pub blocking: u64,
    /// The [cached reads](crate::ReadOnlyFile::read_cached) that the page cache has answered.
    pub hits: u64,
    /// The other cached reads.
    pub misses: u64,
}

/// It has its own generator, so that reads do not change what a power loss destroys.
pub(super) struct Misses {
    pub(super) page_cache: PageCache,
    sixteenths: u64,
    random: Random,
}

impl Misses {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Random(!seed);
        let sixteenths = match random.below(8) {
            0..=1 => 0,
            2..=4 => 1,
            5..=6 => 4,
            _ => 16,
        };
        Self { page_cache: PageCache::default(), sixteenths, random }
    }

    /// Whether the next read misses.
    pub(super) fn draw(&mut self) -> bool {
        match self.page_cache {
            PageCache::Seeded => self.random.below(16) < self.sixteenths,
            PageCache::Warm => false,
            PageCache::Cold => true,
        }
    }
}
