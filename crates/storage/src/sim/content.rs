//! The bytes of one simulated file, in the page cache and on the disk.

use std::collections::BTreeSet;
use std::ops::Range;

use super::PowerLoss;
use super::random::{Random, Survival};

#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    /// What a process reads.
    cached: Vec<u8>,
    /// What is certain to survive a power loss.
    durable: Vec<u8>,
    unsynced: Vec<Change>,
    /// The blocks that take no space, because they were added sparsely and never written.
    holes: BTreeSet<usize>,
    /// The sectors whose reads fail until they are written again.
    unreadable: BTreeSet<usize>,
    last_write: Option<SyncedWrite>,
}

#[derive(Debug, Clone)]
pub(super) struct SyncedWrite {
    pub(super) range: Range<usize>,
    pub(super) synced_at_step: u64,
}

#[derive(Debug, Clone)]
pub(super) enum Change {
    Resize(usize),
    Write { offset: usize, bytes: Vec<u8> },
}

impl Content {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.cached
    }

    pub(super) fn used_bytes(&self) -> usize {
        self.cached.len() - self.holes.len() * BLOCK_BYTES
    }

    /// The additional space that a change takes.
    pub(super) fn growth(&self, change: &Change) -> usize {
        let filled = self.holes.range(change.blocks()).count();
        change.len_after(self.cached.len()).saturating_sub(self.cached.len()) + filled * BLOCK_BYTES
    }

    pub(super) fn resize_sparsely(&mut self, len: usize) {
        self.holes.extend(self.cached.len().div_ceil(BLOCK_BYTES)..len / BLOCK_BYTES);
        self.change(Change::Resize(len));
    }

    pub(super) fn change(&mut self, change: Change) {
        change.blocks().for_each(|block| _ = self.holes.remove(&block));
        self.unreadable.retain(|sector| !change.replaces(sector * SECTOR_BYTES));
        change.apply(&mut self.cached);
        self.unsynced.push(change);
        self.trim_holes();
    }

    fn trim_holes(&mut self) {
        self.holes.split_off(&(self.cached.len() / BLOCK_BYTES));
    }

    pub(super) fn sync(&mut self, step: u64) {
        for change in self.unsynced.drain(..) {
            change.apply(&mut self.durable);
            if let Change::Write { offset, bytes } = change {
                self.last_write =
                    Some(SyncedWrite { range: offset..offset + bytes.len(), synced_at_step: step });
            }
        }
    }

    pub(super) fn last_write(&self) -> Option<&SyncedWrite> {
        self.last_write.as_ref()
    }

    /// Inverts the bits that are set in `masks`, as far as the file reaches.
    pub(super) fn flip(&mut self, offset: usize, masks: &[u8]) {
        for file in [&mut self.cached, &mut self.durable] {
            file.iter_mut().skip(offset).zip(masks).for_each(|(byte, mask)| *byte ^= mask);
        }
    }

    pub(super) fn make_unreadable(&mut self, offset: usize) {
        self.unreadable.insert(offset / SECTOR_BYTES);
    }

    pub(super) fn is_readable(&self, bytes: Range<usize>) -> bool {
        self.unreadable.range(bytes.start / SECTOR_BYTES..bytes.end.div_ceil(SECTOR_BYTES)).next().is_none()
    }

    /// Some writes reach the disk, and the others are forgotten. All stay in the cache.
    pub(super) fn fail_sync(&mut self, random: &mut Random) {
        self.settle(Survival::draw(random), random, &mut PowerLoss::default());
        // The length is metadata, which the file system's journal commits separately.
        resize(&mut self.durable, self.cached.len());
    }

    pub(super) fn evict(&mut self) {
        self.cached.clone_from(&self.durable);
        self.unsynced.iter().for_each(|change| change.apply(&mut self.cached));
        self.trim_holes();
    }

    pub(super) fn lose_power(&mut self, survival: Survival, random: &mut Random, loss: &mut PowerLoss) {
        self.settle(survival, random, loss);
        self.evict();
    }

    /// Changes the bytes on the medium, behind the back of the file system.
    pub(super) fn corrupt(&mut self, edit: impl FnOnce(&mut Vec<u8>)) {
        edit(&mut self.cached);
        self.durable.clone_from(&self.cached);
        self.unsynced.clear();
        self.holes.clear();
    }

    /// Keeps, tears or drops each unsynced change.
    fn settle(&mut self, survival: Survival, random: &mut Random, loss: &mut PowerLoss) {
        for change in self.unsynced.drain(..) {
            if survival.keeps(random) {
                change.apply(&mut self.durable);
                loss.kept += 1;
            } else if let Change::Write { offset, bytes } = &change
                && survival.tears(random)
            {
                tear(&mut self.durable, *offset, bytes, random);
                loss.torn += 1;
            } else {
                loss.dropped += 1;
            }
        }
    }
}

impl Change {
    /// The blocks that it writes to.
    fn blocks(&self) -> Range<usize> {
        match self {
            Self::Resize(_) => 0..0,
            Self::Write { offset, bytes } => {
                offset / BLOCK_BYTES..offset.saturating_add(bytes.len()).div_ceil(BLOCK_BYTES)
            }
        }
    }

    /// Whether it overwrites or removes the byte at this position.
    fn replaces(&self, position: usize) -> bool {
        match self {
            Self::Resize(len) => *len <= position,
            Self::Write { offset, bytes } => position.checked_sub(*offset).is_some_and(|at| at < bytes.len()),
        }
    }

    /// The length of a file of `len` bytes after this change.
    fn len_after(&self, len: usize) -> usize {
        match self {
            Self::Resize(len) => *len,
            Self::Write { offset, bytes } => len.max(offset.saturating_add(bytes.len())),
        }
    }

    fn apply(&self, file: &mut Vec<u8>) {
        match self {
            Self::Resize(len) => resize(file, *len),
            Self::Write { offset, bytes } => write(file, *offset, bytes),
        }
    }
}

/// Writes a random subset of the sectors that a write touches.
fn tear(file: &mut Vec<u8>, mut offset: usize, mut bytes: &[u8], random: &mut Random) {
    while !bytes.is_empty() {
        let (sector, rest) = bytes.split_at(bytes.len().min(SECTOR_BYTES - offset % SECTOR_BYTES));
        if random.below(2) == 0 {
            write(file, offset, sector);
        }
        (offset, bytes) = (offset + sector.len(), rest);
    }
}

fn write(file: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    resize(file, file.len().max(offset + bytes.len()));
    file[offset..][..bytes.len()].copy_from_slice(bytes);
}

/// Without optimisation `Vec::resize` writes one byte at a time, which would dominate a test.
fn resize(file: &mut Vec<u8>, len: usize) {
    file.truncate(len);
    file.append(&mut vec![0; len - file.len()]);
}

/// The unit that a disk writes atomically.
pub(super) const SECTOR_BYTES: usize = 512;
/// The unit in which a file system allocates space.
const BLOCK_BYTES: usize = 4_096;
