//! The real disk.

#[cfg_attr(unix, path = "unix.rs")]
#[cfg_attr(not(unix), path = "other.rs")]
mod platform;

use std::fs::{self, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use crate::file_system::{File, FileSystem, Kind, Names, Open, Permissions, Space};

pub(crate) use platform::needs_write_access;

/// Reports each later sync of the real disk to `observer`, with its duration and whether it succeeded. The first observer of a
/// process stays. It runs on the thread that has synced.
pub fn observe_syncs(observer: fn(Duration, bool)) {
    OBSERVER.get_or_init(|| observer);
}

static OBSERVER: OnceLock<fn(Duration, bool)> = OnceLock::new();

#[expect(clippy::disallowed_methods, reason = "the real disk takes real time")]
fn observed(sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let started = Instant::now();
    let outcome = sync();
    if let Some(observer) = OBSERVER.get() {
        observer(started.elapsed(), outcome.is_ok());
    }
    outcome
}

pub(crate) struct System;

impl FileSystem for System {
    fn absolute(&self, path: &Path) -> PathBuf {
        // The empty path is the working directory.
        std::path::absolute(Path::new(".").join(path)).unwrap_or_else(|_| path.to_owned())
    }

    fn kind(&self, path: &Path) -> io::Result<Kind> {
        Ok(match fs::metadata(path)? {
            metadata if metadata.is_file() => Kind::File,
            metadata if metadata.is_dir() => Kind::Directory,
            _ => Kind::Other,
        })
    }

    fn used_bytes(&self, path: &Path) -> io::Result<u64> {
        Ok(platform::used_bytes(&fs::metadata(path)?))
    }

    fn open(&self, path: &Path, mode: Open) -> io::Result<Box<dyn File>> {
        let mut options = OpenOptions::new();
        options.read(true).write(!matches!(mode, Open::Read | Open::Uncached));
        if matches!(mode, Open::Uncached) {
            platform::bypass_cache(&mut options);
        }
        options.create(mode == Open::Create).create_new(mode == Open::CreateNew);
        let file = platform::private(&mut options).open(path)?;
        Ok(Box::new(SystemFile { file, path: path.to_owned() }))
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn list(&self, path: &Path) -> io::Result<Names> {
        Ok(Box::new(fs::read_dir(path)?.map(|entry| Ok(entry?.file_name()))))
    }

    fn share_dir(&self, path: &Path, model: &Path) {
        platform::share_dir(path, model);
    }

    fn identity(&self, path: &Path) -> Option<u128> {
        let metadata = fs::metadata(path).ok()?;
        // Inodes are reused, and some file systems renumber them at each mount. But Apple's copies keep the creation time.
        let birth = metadata.created().ok().filter(|_| !cfg!(target_vendor = "apple"));
        let since_1970 = birth.and_then(|birth| birth.duration_since(std::time::UNIX_EPOCH).ok());
        since_1970
            .map(|time| time.as_nanos())
            .filter(|time| *time > 0)
            .or_else(|| platform::inode(&metadata).map(u128::from))
    }

    fn is_sticky(&self, path: &Path) -> bool {
        platform::is_sticky(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        observed(|| platform::sync_dir(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        platform::space(path)
    }
}

#[derive(Debug)]
struct SystemFile {
    file: fs::File,
    /// For the log.
    path: PathBuf,
}

impl File for SystemFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn used_bytes(&self) -> io::Result<u64> {
        Ok(platform::used_bytes(&self.file.metadata()?))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        platform::read_at(&self.file, offset, buffer)
    }

    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool {
        platform::read_cached_at(&self.file, offset, buffer)
    }

    fn keep_access_time(&self) {
        platform::keep_access_time(&self.file);
    }

    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        platform::write_all_at(&self.file, offset, bytes)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let before = self.len()?;
        if len > before
            && let Err(error) = platform::allocate(&self.file, before, len - before)
        {
            // A failed allocation may have taken part of the space.
            self.file.set_len(before)?;
            return Err(error);
        }
        self.file.set_len(len)
    }

    fn set_len_sparsely(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    /// A write behind the end makes XFS allocate as much again as the file has, and the volume then looks that much fuller.
    fn prepare_append(&self, end: u64) -> io::Result<()> {
        self.file.set_len(end.max(self.len()?))
    }

    fn sync(&self) -> io::Result<()> {
        observed(|| self.file.sync_data())
    }

    fn evict(&self) -> io::Result<()> {
        platform::evict(&self.file)
    }

    fn try_lock(&self) -> io::Result<bool> {
        lock_outcome(self.file.try_lock(), &self.path)
    }

    fn unlock(&self) {
        drop(self.file.unlock());
    }

    fn permissions(&self) -> io::Result<Permissions> {
        Ok(platform::permissions(&self.file.metadata()?))
    }

    fn share(&self, model: &Path) {
        platform::share(&self.file, model);
    }

    fn make_private(&self) -> io::Result<()> {
        platform::make_private(&self.file)
    }
}

impl Drop for SystemFile {
    /// Closing is not enough to release a lock: a child process shares all open files between `fork` and `exec`.
    fn drop(&mut self) {
        self.unlock();
    }
}

fn lock_outcome(result: Result<(), TryLockError>, path: &Path) -> io::Result<bool> {
    match result {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) if platform::has_no_locks(&error) => {
            tracing::warn!(
                path = path.display().to_string(),
                error = error.to_string(),
                "this file system has no locks: a second process that uses the file will not be detected"
            );
            Ok(true)
        }
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(all(test, unix))]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn a_file_system_without_locks_is_usable() {
        let outcome = |errno: Errno| lock_outcome(Err(TryLockError::Error(errno.into())), Path::new("lock"));
        for errno in [Errno::NOSYS, Errno::OPNOTSUPP, Errno::NOLCK] {
            assert!(outcome(errno).unwrap(), "{errno}");
        }
        assert!(!needs_write_access(&outcome(Errno::IO).unwrap_err()));
        assert!(needs_write_access(&outcome(Errno::BADF).unwrap_err()));
    }

    /// `/proc` rejects the sync, like some network file systems.
    #[cfg(target_os = "linux")]
    #[test]
    fn a_directory_that_cannot_be_synced_is_no_error() {
        let rejected = fs::File::open("/proc/self").and_then(|directory| directory.sync_all());
        assert_eq!(rejected.map_err(|error| error.kind()), Err(io::ErrorKind::InvalidInput));
        System.sync_dir(Path::new("/proc/self")).unwrap();
        System.sync_dir(Path::new("/proc/self/missing")).unwrap_err();
    }
}
