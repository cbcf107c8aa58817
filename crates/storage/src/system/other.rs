//! System calls on platforms other than Unix, with the standard library alone.

use std::fs::{File, Metadata, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crate::file_system::{Permissions, Space};

/// A file inherits the access rules of its directory.
pub(super) fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    options
}

pub(super) fn make_private(_file: &File) -> io::Result<()> {
    Ok(())
}

pub(super) fn share(_file: &File, _model: &Path) {}

pub(super) fn share_dir(_path: &Path, _model: &Path) {}

pub(super) fn is_sticky(_path: &Path) -> bool {
    false
}

pub(super) fn permissions(_metadata: &Metadata) -> Permissions {
    Permissions::PRIVATE
}

pub(super) fn inode(_metadata: &Metadata) -> Option<u64> {
    None
}

pub(super) fn used_bytes(metadata: &Metadata) -> u64 {
    metadata.len()
}

pub(super) fn bypass_cache(_options: &mut OpenOptions) {}

pub(super) fn read_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    at(file, offset, |mut file| file.read(buffer))
}

pub(super) fn read_cached_at(_file: &File, _offset: u64, _buffer: &mut [u8]) -> bool {
    false
}

pub(super) fn keep_access_time(_file: &File) {}

pub(super) fn write_all_at(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    at(file, offset, |mut file| file.write_all(bytes))
}

/// A directory cannot be opened here.
pub(super) fn sync_dir(_path: &Path) -> io::Result<()> {
    Ok(())
}

pub(super) fn space(_path: &Path) -> io::Result<Space> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(super) fn allocate(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

pub(super) fn evict(_file: &File) -> io::Result<()> {
    Ok(())
}

pub(super) fn has_no_locks(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported
}

pub(crate) fn needs_write_access(_error: &io::Error) -> bool {
    false
}

/// Threads share a file's cursor, so a seek and its transfer happen under one lock.
fn at<T>(mut file: &File, offset: u64, transfer: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
    static CURSOR: Mutex<()> = Mutex::new(());
    let _cursor = CURSOR.lock().unwrap_or_else(PoisonError::into_inner);
    file.seek(SeekFrom::Start(offset))?;
    transfer(file)
}
