//! A quota, which the free space of a volume does not show. The store looks for it by allocating space ahead of its growth,
//! and then treats it as the size of its volume. The journal cannot give up a write, so it must not be the first to find out.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use netkernel::host;
use storage::Space;
use tokio::time::Instant;

use super::{Broken, Disk, space};
use crate::sync::locked;

#[derive(Clone, Copy)]
pub(super) struct Quota {
    /// The most that the folder can take.
    bytes: u64,
    confirmed: Instant,
}

impl Quota {
    /// Lowers the space of the folder's volume to what the quota leaves. It blocks.
    pub(super) fn limit(self, space: &mut Space, folder: &Path) {
        space.available_bytes = space.available_bytes.min(self.left_bytes(folder));
        space.total_bytes = space.total_bytes.min(self.bytes);
    }

    fn left_bytes(self, folder: &Path) -> u64 {
        self.bytes.saturating_sub(storage::used_bytes_in(folder).unwrap_or(0))
    }
}

impl Disk {
    /// Finds a quota that the next checkpoints could meet. It does nothing until the rows have used half of the room last found.
    pub(super) fn look_for_quota(&self) -> Result<(), Broken> {
        let unsaved_bytes = self.unsaved.load(Ordering::Relaxed) as u64;
        let rows_bytes = self.room.usage().rows_bytes().0 + unsaved_bytes;
        // Room for merges, and for a journal whose log grows fourfold.
        let wanted_bytes = (4 * rows_bytes + 32 * unsaved_bytes).min(AHEAD_BYTES_MAX);
        let is_due = wanted_bytes >= AHEAD_BYTES_MIN
            && rows_bytes + wanted_bytes / 2 > self.room_until_bytes.load(Ordering::Relaxed);
        if !is_due || locked(&self.quota).is_some() {
            return Ok(());
        }
        // No merge or checkpoint may write meanwhile.
        let (_merges, contents) = (locked(&self.merges), locked(&self.contents));
        self.health.check()?;
        let _excluded = self.room.exclude_measurements();
        let Ok(space) = space::of(&self.path, None) else { return Ok(()) };
        let wanted_bytes = wanted_bytes.min(space.available_bytes / 2);
        let left_bytes = allocatable_bytes(&contents.tables.folder, wanted_bytes)
            .map_err(|error| self.health.fail_rows(&error))?;
        self.freed(left_bytes, space.available_bytes);
        if left_bytes == wanted_bytes {
            self.room_until_bytes.store(rows_bytes + wanted_bytes, Ordering::Relaxed);
        } else if let Ok(used_bytes) = storage::used_bytes_in(&self.path) {
            let quota = Some(Quota { bytes: used_bytes + left_bytes, confirmed: Instant::now() });
            *locked(&self.quota) = quota;
            self.room.measured(space::of(&self.path, quota).ok(), unsaved_bytes);
            self.room.changed.notify_one();
        }
        Ok(())
    }

    /// A write has found no room, and its files, which had `removed_bytes`, are removed.
    pub(super) fn ran_out_of_room(&self, error: &sorted::Error, removed_bytes: u64) {
        if matches!(error, sorted::Error::File(file) if file.source.kind() == ErrorKind::QuotaExceeded)
            && let Ok(used_bytes) = storage::used_bytes_in(&self.path)
        {
            *locked(&self.quota) =
                Some(Quota { bytes: used_bytes + removed_bytes, confirmed: Instant::now() });
        }
        self.room.changed.notify_one();
    }

    /// Forgets a quota that was raised. Only an allocation shows that, and no merge or checkpoint may write meanwhile.
    pub(super) fn confirm_quota(&self, folder: &sorted::Folder) -> Result<(), Broken> {
        let quota = *locked(&self.quota);
        let Some(quota) = quota.filter(|quota| quota.confirmed.elapsed() >= CONFIRMED_EVERY) else {
            return Ok(());
        };
        let _excluded = self.room.exclude_measurements();
        let is_raised = folder
            .has_room(host::random(), quota.left_bytes(&self.path) + RAISE_BYTES_MIN)
            .map_err(|error| self.health.fail_rows(&error))?;
        *locked(&self.quota) = (!is_raised).then_some(Quota { confirmed: Instant::now(), ..quota });
        self.room.changed.notify_one();
        Ok(())
    }
}

/// How much of `wanted_bytes` the folder can still take, rounded down to a 64th of them.
fn allocatable_bytes(folder: &sorted::Folder, wanted_bytes: u64) -> Result<u64, sorted::Error> {
    if folder.has_room(host::random(), wanted_bytes)? {
        return Ok(wanted_bytes);
    }
    (1..=6).try_fold(0, |found_bytes, halvings| {
        let bytes = found_bytes + (wanted_bytes >> halvings);
        Ok(if folder.has_room(host::random(), bytes)? { bytes } else { found_bytes })
    })
}

/// A store that needs less is smaller than its own empty files.
const AHEAD_BYTES_MIN: u64 = 4 << 20;
/// What a volume keeps free.
const AHEAD_BYTES_MAX: u64 = 256 << 20;
const CONFIRMED_EVERY: Duration = Duration::from_secs(60);
/// The write that has failed may have had nearly room for itself. This is twice the largest, which is a checkpoint.
const RAISE_BYTES_MIN: u64 = 32 << 20;
