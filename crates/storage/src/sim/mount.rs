//! A simulated disk as one process sees it.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::sync::MutexGuard;

use super::content::Change;
use super::disk::State;
use super::volume::{HandleId, MountId};
use super::{Disk, Event};
use crate::error::MEDIUM_ERROR;
use crate::file_system::{File, FileSystem, Kind, Names, Open, Permissions, Space};

/// The connection of one simulated process to a [`Disk`]. Clones refer to the same process.
#[derive(Debug, Clone)]
pub struct Mount {
    disk: Disk,
    id: MountId,
}

/// Keeps a [`Mount`] current on this thread. Dropping it restores the previous one.
#[derive(Debug)]
#[must_use = "the thread uses the real disk again when this is dropped"]
pub struct Entered {
    previous: Option<Mount>,
    not_send: PhantomData<*const ()>,
}

thread_local! {
    static ENTERED: RefCell<Option<Mount>> = const { RefCell::new(None) };
}

impl Mount {
    pub(super) fn new(disk: Disk, id: MountId) -> Self {
        Self { disk, id }
    }

    /// Directs all file operations of this thread to the simulated disk. Drop nested guards in reverse order.
    pub fn enter(&self) -> Entered {
        Entered { previous: ENTERED.replace(Some(self.clone())), not_send: PhantomData }
    }

    /// Kills the process: its locks are released, and all its later operations fail, including those of destructors.
    ///
    /// What it wrote stays in the page cache, unsynced.
    pub fn cut_off(&self) {
        self.disk.state().cut_off(self.id);
    }

    /// Whether the process was killed, or its disk lost power or was wiped.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.access().is_err()
    }

    fn access(&self) -> io::Result<MutexGuard<'_, State>> {
        self.disk.access(self.id)
    }

    fn step(&self, step: Event<'_>) -> io::Result<MutexGuard<'_, State>> {
        self.disk.step(self.id, step)
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        ENTERED.set(self.previous.take());
    }
}

pub(crate) fn entered() -> Option<Mount> {
    ENTERED.with_borrow(Clone::clone)
}

impl FileSystem for Mount {
    fn kind(&self, path: &Path) -> io::Result<Kind> {
        self.access()?.volume.kind(path)
    }

    fn used_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(self.access()?.volume.content_at(path)?.used_bytes() as u64)
    }

    fn open(&self, path: &Path, mode: Open) -> io::Result<Box<dyn File>> {
        let creates = matches!(mode, Open::Create | Open::CreateNew) && self.kind(path).is_err();
        let mut state = if creates { self.step(Event::Create(path))? } else { self.access()? };
        let handle = state.volume.open(self.id, path, mode)?;
        Ok(Box::new(SimulatedFile { mount: self.clone(), handle, path: path.to_owned() }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.step(Event::CreateDir(path))?.volume.create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.step(Event::Rename { from, to })?.volume.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        // Removing a missing file is not a step.
        self.kind(path)?;
        self.step(Event::Remove(path))?.volume.remove(path)
    }

    fn list(&self, path: &Path) -> io::Result<Names> {
        Ok(Box::new(self.access()?.volume.list(path)?.into_iter().map(Ok)))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.step(Event::SyncDir(path))?.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.kind(path)?;
        Ok(self.access()?.space())
    }

    /// A simulated file would take that much memory.
    fn try_allocation(&self, _path: &Path, len: u64) -> io::Result<()> {
        self.access()?.check_growth(len)
    }
}

#[derive(Debug)]
struct SimulatedFile {
    mount: Mount,
    handle: HandleId,
    path: PathBuf,
}

impl SimulatedFile {
    fn copy(&self, state: &mut State, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if state.has_mandatory_locks && state.volume.is_locked_by_another(self.handle) {
            return Err(ErrorKind::ResourceBusy.into());
        }
        let (content, start) = (state.volume.content(self.handle), position(offset)?);
        let rest = content.bytes().get(start..).unwrap_or_default();
        let len = rest.len().min(buffer.len());
        if !content.is_readable(start..start + len) {
            return Err(io::Error::from_raw_os_error(MEDIUM_ERROR));
        }
        buffer[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }
}

impl File for SimulatedFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.mount.access()?.volume.content(self.handle).bytes().len() as u64)
    }

    fn used_bytes(&self) -> io::Result<u64> {
        Ok(self.mount.access()?.volume.content(self.handle).used_bytes() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.mount.access()?;
        state.reads.blocking += 1;
        self.copy(&mut state, offset, buffer)
    }

    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        let Ok(mut state) = self.mount.access() else { return false };
        let is_hit = !state.misses.draw() && self.copy(&mut state, offset, buffer).ok() == Some(buffer.len());
        state.reads.hits += u64::from(is_hit);
        state.reads.misses += u64::from(!is_hit);
        is_hit
    }

    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let change = Change::Write { offset: position(offset)?, bytes: bytes.to_vec() };
        self.mount.step(Event::Write { path: &self.path, offset, bytes })?.change(self.handle, change)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let change = Change::Resize(position(len)?);
        self.mount.step(Event::Resize { path: &self.path, len })?.change(self.handle, change)
    }

    fn set_len_sparsely(&self, len: u64) -> io::Result<()> {
        let mut state = self.mount.step(Event::Resize { path: &self.path, len })?;
        state.volume.content(self.handle).resize_sparsely(position(len)?);
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        self.mount.step(Event::Sync(&self.path))?.sync(self.handle)
    }

    fn evict(&self) -> io::Result<()> {
        self.mount.access()?.volume.content(self.handle).evict();
        Ok(())
    }

    fn try_lock(&self) -> io::Result<bool> {
        Ok(self.mount.access()?.volume.try_lock(self.handle))
    }

    fn unlock(&self) {
        self.mount.disk.state().volume.unlock(self.handle);
    }

    fn permissions(&self) -> io::Result<Permissions> {
        Ok(Permissions::PRIVATE)
    }

    fn make_private(&self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for SimulatedFile {
    fn drop(&mut self) {
        self.mount.disk.state().volume.close(self.handle);
    }
}

fn position(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(|_| ErrorKind::FileTooLarge.into())
}
