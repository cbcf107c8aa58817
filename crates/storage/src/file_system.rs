//! The system calls that the real and the simulated disk both implement. All crash safety is built above them.

use std::ffi::OsString;
use std::fmt::Debug;
use std::io;
use std::path::{Path, PathBuf};

/// The size of a volume, from [`free_space`](crate::free_space).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Space {
    /// The bytes that a process without privileges can still write.
    pub available_bytes: u64,
    /// The capacity of the volume.
    pub total_bytes: u64,
    /// The files that a process without privileges can still create.
    pub available_inodes: u64,
    /// The files that the volume can hold, or 0 if it reports no limit.
    pub total_inodes: u64,
}

/// The owner and mode of a file. Platforms without Unix permissions report user 0 and mode 0600.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Permissions {
    /// The owner's user id.
    pub owner: u32,
    /// The permission bits, such as `0o600`.
    pub mode: u32,
}

impl Permissions {
    #[cfg(any(feature = "sim", not(unix)))]
    pub(crate) const PRIVATE: Self = Self { owner: 0, mode: 0o600 };
}

/// A change of a directory is durable only after [`sync_dir`](Self::sync_dir) of that directory.
pub(crate) trait FileSystem {
    /// Only the real disk has a working directory.
    fn absolute(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    fn kind(&self, path: &Path) -> io::Result<Kind>;

    fn used_bytes(&self, path: &Path) -> io::Result<u64>;

    fn open(&self, path: &Path, mode: Open) -> io::Result<Box<dyn File>>;

    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// Atomically replaces `to`. Both paths are in the same directory.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove(&self, path: &Path) -> io::Result<()>;

    /// The names of the entries of a directory, in any order.
    fn list(&self, path: &Path) -> io::Result<Names>;

    /// Opens a directory to the users who share `model`, if this disk has users.
    fn share_dir(&self, _path: &Path, _model: &Path) {}

    /// A number that a file keeps for life and that no copy of it has, if this disk has one.
    fn identity(&self, _path: &Path) -> Option<u128> {
        None
    }

    /// Whether all users keep their own files in this directory, as in `/tmp`.
    fn is_sticky(&self, _path: &Path) -> bool {
        false
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    fn space(&self, path: &Path) -> io::Result<Space>;

    /// Allocates a new file, and removes it again.
    fn try_allocation(&self, path: &Path, len: u64) -> io::Result<()> {
        let allocated = self.open(path, Open::Create)?.set_len(len);
        self.remove(path).and(allocated)
    }
}

pub(crate) type Names = Box<dyn Iterator<Item = io::Result<OsString>>>;

/// An open file. A write is durable only after [`sync`](Self::sync).
#[cfg_attr(not(feature = "redb"), expect(dead_code, reason = "only databases are sparse"))]
pub(crate) trait File: Send + Sync + Debug {
    fn len(&self) -> io::Result<u64>;

    /// The space that the file takes on its volume.
    fn used_bytes(&self) -> io::Result<u64>;

    /// Returns the number of bytes read, which is 0 only at the end of the file.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize>;

    /// Fills the buffer from the page cache, without waiting for the disk. Returns `false` if it cannot, whatever the reason.
    fn read_cached_at(&self, offset: u64, buffer: &mut [u8]) -> bool;

    /// Stops reads from updating the access time, if this disk has one and allows that.
    fn keep_access_time(&self) {}

    fn write_all_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Allocates the added space at once where the platform can. A full disk then fails here, and not in a later write.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Like [`set_len`](Self::set_len), but the added range takes no space until it is written.
    fn set_len_sparsely(&self, len: u64) -> io::Result<()>;

    /// Prepares a write that ends at `end`, so that the disk sets no blocks aside behind it.
    fn prepare_append(&self, _end: u64) -> io::Result<()> {
        Ok(())
    }

    fn sync(&self) -> io::Result<()>;

    /// Evicts the file's clean pages from the page cache, so that later reads show what is on the disk.
    fn evict(&self) -> io::Result<()>;

    /// Takes an exclusive lock until the file is dropped. Returns `false` if another open file has the lock.
    fn try_lock(&self) -> io::Result<bool>;

    /// Releases the lock, if this handle has it.
    fn unlock(&self);

    fn permissions(&self) -> io::Result<Permissions>;

    /// Lets the users who share the directory `model` read it, if this disk has users.
    fn share(&self, _model: &Path) {}

    /// Sets mode 0600.
    fn make_private(&self) -> io::Result<()>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    File,
    Directory,
    /// A pipe, socket or device.
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Open {
    /// An existing file, for reading.
    Read,
    /// Like `Read`, past the page cache where the platform can. Offsets, lengths and buffers must be aligned to 4 KiB.
    Uncached,
    /// An existing file, for reading and writing.
    Write,
    /// For reading and writing. A missing file is created.
    Create,
    /// For reading and writing. The file must not exist.
    CreateNew,
}

/// The simulated disk that this thread has entered, or else the real one.
pub(crate) fn current() -> Box<dyn FileSystem> {
    #[cfg(feature = "sim")]
    if let Some(mount) = crate::sim::entered() {
        return Box::new(mount);
    }
    Box::new(crate::system::System)
}
