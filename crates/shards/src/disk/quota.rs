//! A quota, which the free space of a volume does not show. The store learns it from the first write that meets it, and then
//! treats it as the size of its volume.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use netkernel::host;
use storage::Space;
use tokio::time::Instant;

use super::{Broken, Disk};
use crate::sync::locked;

#[derive(Clone, Copy)]
pub(super) struct Quota {
    /// What the folder took when a write failed.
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
        let is_raised = folder
            .has_room(host::random(), quota.left_bytes(&self.path) + RAISE_BYTES_MIN)
            .map_err(|error| self.health.fail_rows(&error))?;
        *locked(&self.quota) = (!is_raised).then_some(Quota { confirmed: Instant::now(), ..quota });
        self.room.changed.notify_one();
        Ok(())
    }
}

const CONFIRMED_EVERY: Duration = Duration::from_secs(60);
/// The write that has failed may have had nearly room for itself. This is twice the largest, which is a checkpoint.
const RAISE_BYTES_MIN: u64 = 32 << 20;
