//! Damage to a file: its bytes change without an error, or cannot be read.

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::Disk;
use super::content::{Content, SECTOR_BYTES};
use super::disk::State;
use super::random::Random;

/// How much of a file is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Damage {
    /// One bit flips.
    Bit,
    /// Every byte of a 512-byte sector changes.
    Sector,
    /// Reads of a sector fail with an I/O error, until it is written again.
    Unreadable,
}

/// Where a file is damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Place {
    /// At this byte.
    Offset(u64),
    /// In a random sector that is not all zeros.
    Random,
    /// At a random byte of the last write that was synced, such as the last record of a log.
    LastWrite,
}

impl Disk {
    /// Damages a file, on the medium and in the page cache. Unsynced writes stay unsynced.
    ///
    /// If `path` is a directory, one of its files is damaged: for [`Place::LastWrite`] the file that was synced last, and otherwise a
    /// random one. Returns the file and the offset, or `None` if there is no such place.
    #[must_use = "nothing is damaged if there is no such place"]
    pub fn damage(&self, path: &Path, damage: Damage, place: Place) -> Option<(PathBuf, u64)> {
        let State { volume, random, .. } = &mut *self.state();
        let mut files = match volume.content_at(path) {
            Ok(_) => vec![path.to_owned()],
            Err(_) => volume.list(path).ok()?.iter().map(|name| path.join(name)).collect(),
        };
        files.retain(|file| volume.content_at(file).is_ok_and(|content| !place.ranges(content).is_empty()));
        let file = match place {
            Place::LastWrite => files.into_iter().max_by_key(|file| {
                volume.content_at(file).ok().and_then(|content| Some(content.last_write()?.synced_at_step))
            }),
            _ => pick(&files, random),
        }?;
        let content = volume.content_at(&file).ok()?;
        let range = pick(&place.ranges(content), random)?;
        let offset = range.start + random.below(range.len() as u64) as usize;
        match damage {
            Damage::Bit => content.flip(offset, &[1 << random.below(8)]),
            Damage::Unreadable => content.make_unreadable(offset),
            Damage::Sector => {
                let masks: Vec<u8> = (0..SECTOR_BYTES).map(|_| 1 + random.below(255) as u8).collect();
                content.flip(offset - offset % SECTOR_BYTES, &masks);
            }
        }
        Some((file, offset as u64))
    }
}

impl Place {
    /// The parts of a file that it may stand for. None of them is empty.
    fn ranges(self, content: &Content) -> Vec<Range<usize>> {
        let bytes = content.bytes();
        let ranges = match self {
            Self::Offset(offset) => {
                Vec::from_iter(usize::try_from(offset).ok().map(|at| at..at.saturating_add(1)))
            }
            Self::LastWrite => Vec::from_iter(content.last_write().map(|write| write.range.clone())),
            Self::Random => (bytes.chunks(SECTOR_BYTES).zip((0..).step_by(SECTOR_BYTES)))
                .filter(|(sector, _)| **sector != [0; SECTOR_BYTES][..sector.len()])
                .map(|(sector, start)| start..start + sector.len())
                .collect(),
        };
        ranges.into_iter().filter(|range| !range.is_empty() && range.end <= bytes.len()).collect()
    }
}

fn pick<T: Clone>(choices: &[T], random: &mut Random) -> Option<T> {
    choices.get(random.below(choices.len().max(1) as u64) as usize).cloned()
}
