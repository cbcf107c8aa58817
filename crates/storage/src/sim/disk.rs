//! A simulated disk and its faults.

use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::content::Change;
use super::images::images;
use super::page_cache::{Misses, PageCache, Reads};
use super::random::{Random, Survival};
use super::volume::{HandleId, MountId, Volume};
use super::{Mount, Recording};
use crate::file_system::Space;

/// The disk of one simulated machine. Clones refer to the same disk.
#[derive(Clone)]
pub struct Disk(Arc<Mutex<State>>);

/// How a [`Disk`] answers a sync of a file or directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum SyncMode {
    /// The changes become durable.
    #[default]
    Honest,
    /// The sync returns an error. Any unsynced write of the file may never become durable.
    Failing,
    /// The sync returns `Ok`, and the changes stay unsynced. No store survives this: it shows that a checker can fail.
    Lying,
}

/// What a power loss did to the unsynced writes, resizes and directory changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct PowerLoss {
    /// The changes that reached the disk whole.
    pub kept: usize,
    /// The writes that were torn.
    pub torn: usize,
    /// The changes that were lost.
    pub dropped: usize,
}

/// What an [observer](Disk::observe) sees: each step that a process attempts, and a scheduled power loss.
///
/// An open file is identified by the path with which it was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Event<'a> {
    /// A file is created.
    Create(&'a Path),
    /// A directory is created.
    CreateDir(&'a Path),
    /// Bytes are written to a file.
    Write {
        /// The file.
        path: &'a Path,
        /// The position of the first byte.
        offset: u64,
        /// The bytes. They can be secret.
        bytes: &'a [u8],
    },
    /// A file is truncated or extended.
    Resize {
        /// The file.
        path: &'a Path,
        /// The new length in bytes.
        len: u64,
    },
    /// A file is synced.
    Sync(&'a Path),
    /// A directory is synced.
    SyncDir(&'a Path),
    /// A file is renamed.
    Rename {
        /// The old path.
        from: &'a Path,
        /// The new path.
        to: &'a Path,
    },
    /// A file is removed.
    Remove(&'a Path),
    /// The power loss of [`Disk::lose_power_after`] has happened, in place of a step. All mounts are cut off.
    PowerLoss(PowerLoss),
}

pub(super) struct State {
    pub(super) volume: Volume,
    pub(super) random: Random,
    pub(super) misses: Misses,
    pub(super) reads: Reads,
    /// The mounts that are not cut off.
    mounts: BTreeSet<MountId>,
    last_mount: u64,
    steps: u64,
    /// The value of `steps` at which the power fails.
    power_loss_at: Option<u64>,
    /// The value of `steps` from which every step fails.
    failing_from: Option<u64>,
    /// The value of `steps` at which one step fails.
    failing_once_at: Option<u64>,
    capacity_bytes: Option<u64>,
    quota_bytes: Option<u64>,
    sync_mode: SyncMode,
    pub(super) has_mandatory_locks: bool,
    observer: Option<Arc<Observer>>,
    /// The volume before each step, while a [`Recording`] is in progress.
    pub(super) recorded: Option<Vec<Volume>>,
}

type Observer = dyn Fn(&Event<'_>) + Send + Sync;

impl Disk {
    /// An empty disk without faults. The seed decides what power losses and failed syncs destroy, and which reads miss the page cache.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::with(Volume::default(), seed)
    }

    /// Connects a new process to the disk.
    #[must_use]
    pub fn mount(&self) -> Mount {
        let mut state = self.state();
        state.last_mount += 1;
        let id = MountId(state.last_mount);
        state.mounts.insert(id);
        Mount::new(self.clone(), id)
    }

    /// Cuts off all mounts, and keeps, tears or drops each unsynced change. A scheduled power loss is cancelled.
    pub fn lose_power(&self) -> PowerLoss {
        self.state().lose_power()
    }

    /// Lets `steps` more steps pass, and loses power in place of the next one. `None` cancels that.
    pub fn lose_power_after(&self, steps: Option<u64>) {
        let mut state = self.state();
        state.power_loss_at = steps.map(|steps| state.steps.saturating_add(steps));
    }

    /// Lets `steps` more steps pass. Every later step returns an I/O error and has no effect. `None` repairs the disk.
    pub fn fail_after(&self, steps: Option<u64>) {
        let mut state = self.state();
        state.failing_from = steps.map(|steps| state.steps.saturating_add(steps));
    }

    /// Like [`fail_after`](Self::fail_after), but only one step fails.
    pub fn fail_once_after(&self, steps: u64) {
        let mut state = self.state();
        state.failing_once_at = Some(state.steps.saturating_add(steps));
    }

    /// Limits the total size of all files. Growth beyond the limit fails with `StorageFull`. `None` restores 4 GiB.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity_bytes = bytes;
    }

    /// Like [`set_capacity`](Self::set_capacity), but growth fails with `QuotaExceeded`, and the free space does not show the limit.
    pub fn set_quota(&self, bytes: Option<u64>) {
        self.state().quota_bytes = bytes;
    }

    /// Sets how all later syncs behave.
    pub fn set_sync_mode(&self, mode: SyncMode) {
        self.state().sync_mode = mode;
    }

    /// Sets what all later cached reads find.
    pub fn set_page_cache(&self, page_cache: PageCache) {
        self.state().misses.page_cache = page_cache;
    }

    /// Sets whether a locked file can be read only through the handle that has the lock, as on Windows and on SMB shares.
    pub fn set_mandatory_locks(&self, is_mandatory: bool) {
        self.state().has_mandatory_locks = is_mandatory;
    }

    /// Cuts off all mounts and deletes everything, as if the disk were replaced. Faults and the observer stay set.
    pub fn wipe(&self) {
        let mut state = self.state();
        state.mounts.clear();
        state.volume.wipe();
    }

    /// Damages a file: `edit` changes its bytes, and the result is durable. `edit` must not use this disk.
    ///
    /// # Errors
    ///
    /// If there is no such file.
    pub fn corrupt(&self, path: &Path, edit: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        self.state().volume.content_at(path).map(|content| content.corrupt(edit))
    }

    /// Sets the function that sees every [`Event`].
    ///
    /// It runs inside the file operation, on the same thread, while the disk is not locked. No method of `Disk` or
    /// [`Mount`] calls it. So it may use the disk, and may take a lock that is held around those methods.
    pub fn observe(&self, observer: impl Fn(&Event<'_>) + Send + Sync + 'static) {
        self.state().observer = Some(Arc::new(observer));
    }

    /// The number of steps that were attempted so far.
    #[must_use]
    pub fn steps(&self) -> u64 {
        self.state().steps
    }

    /// The reads so far.
    #[must_use]
    pub fn reads(&self) -> Reads {
        self.state().reads
    }

    /// The total size of all files.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.state().volume.used_bytes()
    }

    /// Up to `count` independent disks, each in a state that a power loss at this moment could leave.
    ///
    /// The first four keep all or none of the unsynced data, with all or none of the unsynced directory changes. The
    /// others are random. If nothing is unsynced, there is one image. Images have no faults set. This disk is unchanged.
    pub fn crash_images(&self, count: usize) -> impl Iterator<Item = Self> + use<> {
        let state = self.state();
        images(state.volume.clone(), state.random.0 ^ state.steps).take(count)
    }

    /// An independent copy of the disk, as a clean shutdown would leave it now. It has no faults set.
    #[must_use]
    pub fn copy(&self) -> Self {
        self.crash_images(1).next().expect("the first image keeps everything")
    }

    /// Starts to keep a copy of the disk for each step, in order to test a power loss at every one of them.
    pub fn record(&self) -> Recording {
        self.state().recorded = Some(Vec::new());
        Recording(self.clone())
    }

    pub(super) fn with(volume: Volume, seed: u64) -> Self {
        Self(Arc::new(Mutex::new(State {
            volume,
            random: Random(seed),
            misses: Misses::new(seed),
            reads: Reads::default(),
            mounts: BTreeSet::new(),
            last_mount: 0,
            steps: 0,
            has_mandatory_locks: false,
            power_loss_at: None,
            failing_from: None,
            failing_once_at: None,
            capacity_bytes: None,
            quota_bytes: None,
            sync_mode: SyncMode::default(),
            observer: None,
            recorded: None,
        })))
    }

    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The state, unless the mount is cut off.
    pub(super) fn access(&self, mount: MountId) -> io::Result<MutexGuard<'_, State>> {
        let state = self.state();
        if !state.mounts.contains(&mount) {
            return Err(io::Error::other("the simulated process has crashed"));
        }
        Ok(state)
    }

    /// Counts and reports a step, and injects the fault that is due. Returns the state if the step is to be executed.
    pub(super) fn step(&self, mount: MountId, step: Event<'_>) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.access(mount)?;
        let number = state.steps;
        state.steps += 1;
        let State { recorded, volume, .. } = &mut *state;
        if let Some(recorded) = recorded {
            recorded.push(volume.clone());
        }
        let event =
            if state.power_loss_at == Some(number) { Event::PowerLoss(state.lose_power()) } else { step };
        let observer = state.observer.clone();
        drop(state);
        if let Some(observer) = observer {
            observer(&event);
        }
        let state = self.access(mount)?;
        if state.failing_from.is_some_and(|first| number >= first) || state.failing_once_at == Some(number) {
            return Err(device_error());
        }
        Ok(state)
    }
}

impl State {
    pub(super) fn cut_off(&mut self, mount: MountId) {
        self.mounts.remove(&mount);
        self.volume.close_all(mount);
    }

    pub(super) fn change(&mut self, handle: HandleId, change: Change) -> io::Result<()> {
        let growth = self.volume.content(handle).growth(&change) as u64;
        self.check_growth(growth)?;
        self.volume.content(handle).change(change);
        Ok(())
    }

    pub(super) fn check_growth(&self, growth: u64) -> io::Result<()> {
        if growth > 0 && growth > self.space().available_bytes {
            return Err(ErrorKind::StorageFull.into());
        }
        if growth > 0 && self.quota_bytes.is_some_and(|quota| self.volume.used_bytes() + growth > quota) {
            return Err(ErrorKind::QuotaExceeded.into());
        }
        Ok(())
    }

    pub(super) fn sync(&mut self, handle: HandleId) -> io::Result<()> {
        let content = self.volume.content(handle);
        match self.sync_mode {
            SyncMode::Honest => content.sync(self.steps),
            SyncMode::Lying => {}
            SyncMode::Failing => {
                content.fail_sync(&mut self.random);
                return Err(device_error());
            }
        }
        Ok(())
    }

    pub(super) fn sync_dir(&mut self, path: &Path) -> io::Result<()> {
        match self.sync_mode {
            SyncMode::Honest => self.volume.sync_dir(path),
            SyncMode::Lying => Ok(()),
            SyncMode::Failing => Err(device_error()),
        }
    }

    pub(super) fn space(&self) -> Space {
        let total_bytes = self.capacity_bytes.unwrap_or(CAPACITY_BYTES_DEFAULT);
        Space {
            available_bytes: total_bytes.saturating_sub(self.volume.used_bytes()),
            total_bytes,
            available_inodes: 0,
            total_inodes: 0,
        }
    }

    fn lose_power(&mut self) -> PowerLoss {
        self.mounts.clear();
        self.power_loss_at = None;
        let (data, entries) = (Survival::draw(&mut self.random), Survival::draw(&mut self.random));
        self.volume.lose_power(data, entries, &mut self.random)
    }
}

impl fmt::Debug for Disk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Disk").finish_non_exhaustive()
    }
}

fn device_error() -> io::Error {
    io::Error::other("simulated I/O error")
}

/// Files live in memory, so a runaway store has to fail before the machine does.
const CAPACITY_BYTES_DEFAULT: u64 = 4 << 30;
