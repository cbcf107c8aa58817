//! System calls on Unix.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use rustix::io::Errno;

use crate::file_system::{Permissions, Space};

pub(super) fn private(options: &mut OpenOptions) -> &mut OpenOptions {
    options.mode(PRIVATE)
}

pub(super) fn make_private(file: &File) -> io::Result<()> {
    file.set_permissions(fs::Permissions::from_mode(PRIVATE))
}

/// Each step may be refused, to this user or by a file system without owners. The file then stays more private.
pub(super) fn share(file: &File, model: &Path) {
    let (Ok(own), Ok(model)) = (file.metadata(), fs::metadata(model)) else { return };
    let mut added = shared_bits(model.mode()) & if own.is_dir() { 0o077 } else { 0o044 };
    let has_group = added != 0 && (own.gid() == model.gid() || fchown(file, None, Some(model.gid())).is_ok());
    if !has_group && added & 0o007 == 0 {
        added = 0;
    }
    let set_mode = |mode| file.set_permissions(fs::Permissions::from_mode(mode));
    let mode = own.mode() & 0o7777;
    // A sandbox may forbid the setgid bit, even one that the directory has inherited.
    if mode | added != mode && set_mode(mode | added).is_err() {
        drop(set_mode((mode | added) & !SETGID));
    }
    if own.uid() == ROOT && model.uid() != ROOT {
        drop(fchown(file, Some(model.uid()), None));
    }
}

pub(super) fn share_dir(path: &Path, model: &Path) {
    // Another user may have put a link in its place.
    let flags = OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Ok(directory) = rustix::fs::open(path, flags, Mode::empty()) {
        share(&directory.into(), model);
    }
}

/// The bits of a directory's group and of others that show a decision. The usual 0755 is only a default.
fn shared_bits(mode: u32) -> u32 {
    let (group, others) = ((mode >> 3) & 0o7, mode & 0o7);
    if others == 0o7 {
        mode & 0o077
    } else if group != others || mode & SETGID != 0 {
        mode & 0o070
    } else {
        0
    }
}

pub(super) fn is_sticky(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|metadata| metadata.mode() & STICKY != 0)
}

pub(super) fn permissions(metadata: &Metadata) -> Permissions {
    Permissions { owner: metadata.uid(), mode: metadata.mode() & 0o7777 }
}

#[expect(clippy::unnecessary_wraps, reason = "other platforms have none")]
pub(super) fn inode(metadata: &Metadata) -> Option<u64> {
    Some(metadata.ino())
}

pub(super) fn used_bytes(metadata: &Metadata) -> u64 {
    metadata.blocks().saturating_mul(512)
}

#[cfg(target_os = "linux")]
pub(super) fn bypass_cache(options: &mut OpenOptions) {
    options.custom_flags(OFlags::DIRECT.bits().cast_signed());
}

/// There is no portable flag for this.
#[cfg(not(target_os = "linux"))]
pub(super) fn bypass_cache(_options: &mut OpenOptions) {}

pub(super) fn read_at(file: &File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    file.read_at(buffer, offset)
}

/// The kernel returns only the part that is cached. Old kernels, sandboxes and some file systems reject the flag.
#[cfg(target_os = "linux")]
pub(super) fn read_cached_at(file: &File, offset: u64, buffer: &mut [u8]) -> bool {
    let (len, flags) = (buffer.len(), rustix::io::ReadWriteFlags::NOWAIT);
    // The highest offset would mean the file's cursor.
    offset != u64::MAX
        && rustix::io::preadv2(file, &mut [io::IoSliceMut::new(buffer)], offset, flags) == Ok(len)
}

/// There is no portable call for this.
#[cfg(not(target_os = "linux"))]
pub(super) fn read_cached_at(_file: &File, _offset: u64, _buffer: &mut [u8]) -> bool {
    false
}

/// Only the file's owner may set the flag.
#[cfg(target_os = "linux")]
pub(super) fn keep_access_time(file: &File) {
    let _may_be_refused = rustix::fs::fcntl_setfl(file, OFlags::NOATIME);
}

/// There is no portable flag for this.
#[cfg(not(target_os = "linux"))]
pub(super) fn keep_access_time(_file: &File) {}

pub(super) fn write_all_at(file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
    file.write_all_at(bytes, offset)
}

pub(super) fn sync_dir(path: &Path) -> io::Result<()> {
    match File::open(path).and_then(|directory| directory.sync_all()) {
        Err(error) if is_any(&error, &NO_DIRECTORY_SYNC) => Ok(()),
        synced => synced,
    }
}

pub(super) fn space(path: &Path) -> io::Result<Space> {
    let volume = rustix::fs::statvfs(path)?;
    if volume.f_blocks == 0 || volume.f_frsize == 0 {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system reports no size"));
    }
    Ok(Space {
        available_bytes: volume.f_bavail.saturating_mul(volume.f_frsize),
        total_bytes: volume.f_blocks.saturating_mul(volume.f_frsize),
        available_inodes: volume.f_favail,
        total_inodes: volume.f_files,
    })
}

#[cfg(target_os = "linux")]
pub(super) fn allocate(file: &File, offset: u64, len: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), offset, len) {
        // Network file systems, and some that compress.
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
        allocated => Ok(allocated?),
    }
}

/// Here a full disk fails the write of a page.
#[cfg(not(target_os = "linux"))]
pub(super) fn allocate(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

#[cfg(target_os = "linux")]
pub(super) fn evict(file: &File) -> io::Result<()> {
    match rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed) {
        // Some sandboxes do not implement the call.
        Err(Errno::NOSYS | Errno::PERM) => Ok(()),
        evicted => Ok(evicted?),
    }
}

/// There is no portable call for this.
#[cfg(not(target_os = "linux"))]
pub(super) fn evict(_file: &File) -> io::Result<()> {
    Ok(())
}

/// NFS without a lock manager returns `ENOLCK`.
pub(super) fn has_no_locks(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::Unsupported
        || is_any(error, &[Errno::NOSYS, Errno::OPNOTSUPP, Errno::NOLCK])
}

/// NFS grants an exclusive lock only on a file that is open for writing.
pub(crate) fn needs_write_access(error: &io::Error) -> bool {
    is_any(error, &[Errno::BADF])
}

fn is_any(error: &io::Error, errnos: &[Errno]) -> bool {
    Errno::from_io_error(error).is_some_and(|errno| errnos.contains(&errno))
}

const PRIVATE: u32 = 0o600;
const SETGID: u32 = 0o2000;
const STICKY: u32 = 0o1000;
const ROOT: u32 = 0;

/// How a file system reports that it does not sync directories, or not for this user. PostgreSQL ignores the first four.
const NO_DIRECTORY_SYNC: [Errno; 6] =
    [Errno::ACCESS, Errno::BADF, Errno::INVAL, Errno::ISDIR, Errno::NOSYS, Errno::OPNOTSUPP];
