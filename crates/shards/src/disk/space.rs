//! What a [`Disk`] does about its space: it measures the volume, and renews its databases.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

use storage::{FileError, Space};

use super::health::describe;
use super::open::{STATE, vanished};
use super::quota::Quota;
use super::{Broken, Disk, aside, tables};
use crate::sync::locked;

impl Disk {
    /// Measures the volume, and gives up damaged files if space is low. It keeps no file locked, so it may outlast the node.
    ///
    /// It fails if the files have vanished. Those that are open would go on taking writes.
    pub(crate) async fn measure(&self) -> Result<(), Broken> {
        let (folder, quota) = (self.path.clone(), *locked(&self.quota));
        let space = match self.health.blocking(move || Ok(of(&folder, quota))).await? {
            Err(error) if error.source.kind() == ErrorKind::NotFound => {
                return Err(self.health.fail(vanished(&error.path)));
            }
            space => space.ok(),
        };
        self.room.measured(space, self.unsaved.load(Ordering::Relaxed) as u64);
        if self.room.is_low() && self.may_have_aside.swap(false, Ordering::Relaxed) {
            let folder = self.path.clone();
            let remove = move || aside::remove(&folder);
            netkernel::host::blocking(remove).await.map_err(|error| self.health.fail(error))?;
            self.room.changed.notify_one();
        }
        Ok(())
    }

    /// The space that deleting a table frees.
    pub(crate) fn table_bytes(&self, table: u64) -> u64 {
        locked(&self.contents).tables.find(table).map_or(0, |listed| tables::used_bytes(listed.stack.files()))
    }

    /// Replaces the journal and `state.redb`, which keep old bytes in their free space. False if a lagging replica or a full disk
    /// has prevented that.
    pub(crate) fn renew_databases(&self) -> Result<bool, Broken> {
        let Some(scrubber) = self.journal.renew()? else { return Ok(false) };
        self.scrub.follow_journal(scrubber);
        let file = &mut locked(&self.contents).file;
        self.health.check()?;
        if let Err(error) = file.rewrite(|_| Ok(()))? {
            tracing::warn!(error = describe(&error), "the durable store keeps its file state.redb");
            return Ok(false);
        }
        self.scrub.follow_state(file.scrubber()?);
        Ok(true)
    }
}

/// The space for a folder that has a state. It blocks.
pub(super) fn of(folder: &Path, quota: Option<Quota>) -> Result<Space, FileError> {
    let mut space = storage::free_space(&folder.join(STATE))?;
    if let Some(quota) = quota {
        quota.limit(&mut space, folder);
    }
    Ok(space)
}
