//! Files that are too large for memory: written once, a part at a time, and then only read.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::{FileError, MEDIUM_ERROR, failed};
use crate::file_system::{File, Open, current};
use crate::files::{discard, fill};

/// Writes the next part of a file, and syncs it. The part at offset 0 creates the file, which must not exist yet.
///
/// The file is not kept open, and has no blocks behind its end. Its name survives a power loss only after [`sync_dir`].
///
/// # Errors
///
/// [`FileError`]. If the file cannot be opened, it is unchanged. After any other error it is removed, if the disk still allows it.
pub fn write_part(path: &Path, offset: u64, bytes: &[u8]) -> Result<(), FileError> {
    let (attempt, mode) = if offset == 0 { ("create", Open::CreateNew) } else { ("open", Open::Write) };
    let file = current().open(path, mode).map_err(failed(attempt, path))?;
    file.prepare_append(offset + bytes.len() as u64)
        .and_then(|()| file.write_all_at(offset, bytes))
        .map_err(failed("write", path))
        .and_then(|()| file.sync().map_err(failed("synchronise", path)))
        .inspect_err(|_| discard(path))
}

/// Makes the names in a directory durable.
///
/// # Errors
///
/// [`FileError`]. A power loss may undo any change of its entries since the last sync.
pub fn sync_dir(path: &Path) -> Result<(), FileError> {
    current().sync_dir(path).map_err(failed("synchronise", path))
}

/// Reads `len` bytes, or fewer at the end of the file. On Linux it reads past the page cache, if the file system allows that.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `NotFound` if the file does not exist.
pub fn read_uncached(path: &Path, offset: u64, len: usize) -> Result<Vec<u8>, FileError> {
    match current().open(path, Open::Uncached).and_then(|file| read_aligned(&*file, offset, len)) {
        Err(error) if error.raw_os_error() != Some(MEDIUM_ERROR) => {
            ReadOnlyFile::open(path)?.read(offset, len)
        }
        read => read.map_err(failed("read", path)),
    }
}

/// A read past the page cache needs an offset, a length and a buffer that are multiples of a page.
fn read_aligned(file: &dyn File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let skipped = usize::try_from(offset % PAGE_BYTES as u64).map_err(io::Error::other)?;
    let aligned_len = (skipped + len).next_multiple_of(PAGE_BYTES);
    let mut memory = vec![0; aligned_len + PAGE_BYTES];
    let start = memory.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
    let (buffer, mut filled) = (&mut memory[start..start + aligned_len], 0);
    // A part of a page is the end of the file.
    while filled < aligned_len && filled.is_multiple_of(PAGE_BYTES) {
        match file.read_at(offset - skipped as u64 + filled as u64, &mut buffer[filled..]) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(buffer.get(skipped..filled.min(skipped + len)).unwrap_or_default().to_vec())
}

/// An open file, which several threads can read at once.
#[derive(Debug)]
pub struct ReadOnlyFile {
    path: PathBuf,
    file: Box<dyn File>,
}

impl ReadOnlyFile {
    /// Opens a file.
    ///
    /// # Errors
    ///
    /// [`FileError`]. Its source has the kind `NotFound` if the file does not exist.
    pub fn open(path: &Path) -> Result<Self, FileError> {
        let file = current().open(path, Open::Read).map_err(failed("open", path))?;
        // Updating it is a write to the file system's journal, for which even a cached read would wait.
        file.keep_access_time();
        Ok(Self { file, path: path.to_owned() })
    }

    /// Its length in bytes.
    ///
    /// # Errors
    ///
    /// [`FileError`] if the operating system does not report it.
    pub fn size(&self) -> Result<u64, FileError> {
        self.file.len().map_err(failed("read", &self.path))
    }

    /// Reads `len` bytes, or fewer at the end of the file.
    ///
    /// # Errors
    ///
    /// [`FileError`]
    pub fn read(&self, offset: u64, len: usize) -> Result<Vec<u8>, FileError> {
        let mut bytes = vec![0; len];
        let filled = fill(&*self.file, offset, &mut bytes).map_err(failed("read", &self.path))?;
        bytes.truncate(filled);
        Ok(bytes)
    }

    /// Reads exactly `len` bytes if the page cache has them all. It does not wait for the disk, but may start to read them ahead.
    ///
    /// `None` means that only [`read`](Self::read) can tell the bytes, the end of the file or the error. It is the only result on
    /// other systems than Linux, and on file systems without `RWF_NOWAIT`.
    #[must_use]
    pub fn read_cached(&self, offset: u64, len: usize) -> Option<Vec<u8>> {
        let mut bytes = vec![0; len];
        self.file.read_cached_at(offset, &mut bytes).then_some(bytes)
    }

    /// Drops the file from the page cache where the platform can, so that later reads show what is on the disk.
    ///
    /// # Errors
    ///
    /// [`FileError`]
    pub fn evict(&self) -> Result<(), FileError> {
        self.file.evict().map_err(failed("evict", &self.path))
    }
}

const PAGE_BYTES: usize = 4_096;
