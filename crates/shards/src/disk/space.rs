//! What a [`Disk`] does about its space: it measures the volume, and renews its databases.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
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
        let (room, unsaved_bytes) = (Arc::clone(&self.room), self.unsaved.load(Ordering::Relaxed) as u64);
        let measure = move || {
            let _excluded = room.exclude_measurements();
            match of(&folder, quota) {
                Err(error) if error.source.kind() == ErrorKind::NotFound => return Ok(Err(error)),
                space => room.measured(space.ok(), unsaved_bytes),
            }
            Ok(Ok(()))
        };
        self.health.blocking(measure).await?.map_err(|error| self.health.fail(vanished(&error.path)))?;
        if self.room.is_low() && self.may_have_aside.swap(false, Ordering::Relaxed) {
            let folder = self.path.clone();
            let remove = move || aside::remove(&folder);
            netkernel::host::blocking(remove).await.map_err(|error| self.health.fail(error))?;
            self.room.changed.notify_one();
        }
        Ok(())
    }

    /// Removes the replaced files that have no reader. It blocks.
    pub(super) fn remove_replaced(&self) -> Result<(), Broken> {
        let mut contents = locked(&self.contents);
        let (folder, mut replaced) = (contents.tables.folder.clone(), contents.tables.begin_removal());
        // Removing a large file takes long.
        drop(contents);
        let replaced_bytes = tables::used_bytes(&replaced);
        let before = (replaced_bytes > 0).then(|| of(&self.path, None));
        folder.remove_unread(&mut replaced).map_err(|error| self.health.fail_rows(&error))?;
        let freed_bytes = replaced_bytes.saturating_sub(tables::used_bytes(&replaced));
        let mut contents = locked(&self.contents);
        let _excluded = self.room.exclude_measurements();
        if let Some(Ok(before)) = before {
            self.freed(freed_bytes, before.available_bytes + freed_bytes);
        }
        contents.tables.end_removal(replaced);
        self.room.set_files(contents.tables.usage());
        Ok(())
    }

    /// See [`Room::freed`](super::room::Room::freed). It blocks.
    pub(super) fn freed(&self, bytes: u64, expected_bytes: u64) {
        if bytes > 0
            && let Ok(space) = of(&self.path, None)
        {
            self.room.freed(bytes, expected_bytes, space.available_bytes);
        }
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
