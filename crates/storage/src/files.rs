//! Crash-safe operations on whole files and directories.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use crate::error::{FileError, failed, is_no_room};
use crate::file_system::{File, Kind, Open, Permissions, Space, current};

/// Whether a file or directory exists at `path`. Like [`Path::exists`], it returns `false` if that cannot be determined.
#[must_use]
pub fn exists(path: &Path) -> bool {
    current().kind(path).is_ok()
}

/// A number that a file keeps through renames and restarts, and that no copy of it has. A snapshot of its volume has the same.
///
/// `None` if the file is missing, or if the disk has no such numbers, as a simulated one does not.
#[must_use]
pub fn identity(path: &Path) -> Option<u128> {
    current().identity(path)
}

/// Reads a whole file.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `NotFound` if the file does not exist.
pub fn read(path: &Path) -> Result<Vec<u8>, FileError> {
    let read = || {
        let file = current().open(path, Open::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        let len = fill(&*file, 0, &mut bytes)?;
        bytes.truncate(len);
        Ok(bytes)
    };
    read().map_err(failed("read", path))
}

/// Reads the start of a regular file into `buffer`, and returns the number of bytes read and the file's permissions.
///
/// The content is copied nowhere else, so the caller can wipe a secret. Returns `None` for a directory, pipe or device,
/// without opening it: opening a pipe would block.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `NotFound` if the file does not exist.
pub fn read_regular(path: &Path, buffer: &mut [u8]) -> Result<Option<(usize, Permissions)>, FileError> {
    let mut read = || {
        if current().kind(path)? != Kind::File {
            return Ok(None);
        }
        let file = current().open(path, Open::Read)?;
        Ok(Some((fill(&*file, 0, buffer)?, file.permissions()?)))
    };
    read().map_err(failed("read", path))
}

/// Creates a directory and its missing ancestors, and syncs each into its parent.
///
/// Without that sync, a power loss can remove a new directory together with all the synced files in it.
///
/// # Errors
///
/// [`FileError`]. Some of the directories may have been created. It is safe to retry.
pub fn create_dir_all(path: &Path) -> Result<(), FileError> {
    let is_directory = |path: &Path| {
        path.as_os_str().is_empty() || current().kind(path).is_ok_and(|kind| kind == Kind::Directory)
    };
    let missing: Vec<&Path> = path.ancestors().take_while(|ancestor| !is_directory(ancestor)).collect();
    // An earlier call may have been killed after it created the deepest existing directory, and before it synced it.
    // That cannot have happened in a parent that is closed to this process.
    if let Some(existing) = path.ancestors().nth(missing.len())
        && let Err(error) = sync_parent(existing)
        && !matches!(error.source.kind(), ErrorKind::ReadOnlyFilesystem | ErrorKind::PermissionDenied)
    {
        return Err(error);
    }
    for directory in missing.into_iter().rev() {
        match current().create_dir(directory) {
            // Another thread or process was faster.
            Err(_) if is_directory(directory) => {}
            created => created.map_err(failed("create", directory))?,
        }
        sync_parent(directory)?;
    }
    Ok(())
}

/// Creates a file that must not exist yet.
///
/// A crash during the call can leave a partial file. Use [`replace`] if readers cannot detect that.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `AlreadyExists` if the file exists; that file is unchanged. After any other
/// error the new file is removed, if the disk still allows it.
pub fn write_new(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    write_and_sync(path, bytes, None)?;
    sync_parent(path).inspect_err(|_| discard(path))
}

/// Atomically creates or replaces a file. After a crash it has either the old content or the new.
///
/// The content is first written to a temporary file, whose name is that of `path` followed by `.new`. Concurrent calls
/// for one path must be prevented, for example with [`try_lock`].
///
/// # Errors
///
/// [`FileError`]. The file has either the old content or the new.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), FileError> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(".new");
    let temporary = PathBuf::from(temporary);
    // A leftover is removed and not reused: it may have other permissions, or be a link to another file.
    discard(&temporary);
    write_and_sync(&temporary, bytes, None)?;
    rename(&temporary, path).inspect_err(|_| discard(&temporary))
}

/// Creates or resizes a file that only sets `len` bytes of its volume aside. It is not synced: call this again after a restart.
///
/// Only Linux allocates the space. Elsewhere the file may be sparse.
///
/// # Errors
///
/// [`FileError`]. If there is [no room](crate::is_no_room), none of the space is taken.
pub fn allocate(path: &Path, len: u64) -> Result<(), FileError> {
    current().open(path, Open::Create).and_then(|file| file.set_len(len)).map_err(failed("allocate", path))
}

/// Whether a new file at `path` can be [allocated](allocate) with `len` bytes. That also shows a quota, which [`free_space`] does not.
///
/// It takes the space for a moment.
///
/// # Errors
///
/// [`FileError`]. The file may remain, also after a crash.
pub fn has_room(path: &Path, len: u64) -> Result<bool, FileError> {
    match current().try_allocation(path, len) {
        Err(error) if is_no_room(&error) => Ok(false),
        allocated => allocated.map(|()| true).map_err(failed("allocate", path)),
    }
}

/// Removes a file, durably.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `NotFound` if the file does not exist.
pub fn remove(path: &Path) -> Result<(), FileError> {
    current().remove(path).map_err(failed("remove", path))?;
    sync_parent(path)
}

/// Removes those of the files that exist, durably, with one sync of each directory.
///
/// # Errors
///
/// [`FileError`]. Any of the files may remain.
pub fn remove_files(paths: &[PathBuf]) -> Result<(), FileError> {
    let mut changed = BTreeMap::new();
    for path in paths {
        match current().remove(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            removed => removed.map_err(failed("remove", path))?,
        }
        changed.insert(path.parent(), path);
    }
    changed.into_values().try_for_each(|path| sync_parent(path))
}

/// The sorted names of a directory's entries. Names that are not UTF-8 are left out.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `NotFound` if the directory does not exist.
pub fn list(path: &Path) -> Result<Vec<String>, FileError> {
    let mut names = entries(path)?.collect::<Result<Vec<_>, _>>()?;
    names.sort();
    Ok(names)
}

/// Like [`list`], in any order and in constant memory.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `NotFound` if the directory does not exist.
pub fn entries(path: &Path) -> Result<impl Iterator<Item = Result<String, FileError>>, FileError> {
    let names = current().list(path).map_err(failed("list", path))?;
    Ok(names.filter_map(move |name| match name {
        Ok(name) => name.into_string().ok().map(Ok),
        Err(error) => Some(Err(failed("list", path)(error))),
    }))
}

/// An exclusive lock on a file. It is released when this value is dropped or the process ends.
#[derive(Debug)]
#[must_use = "dropping the lock releases it"]
pub struct FileLock {
    _file: Box<dyn File>,
}

/// Locks a file, and creates it if it is missing. Returns `None` if the file is already locked, by any process.
///
/// On a file system without locks this logs a warning and succeeds.
///
/// # Errors
///
/// [`FileError`] if the file cannot be created or locked.
pub fn try_lock(path: &Path) -> Result<Option<FileLock>, FileError> {
    let lock = || {
        let writable = || current().open(path, Open::Create);
        drop(writable()?);
        // A file that is open for writing would prevent remounting the volume read-only under a running node.
        let mut file = current().open(path, Open::Read)?;
        let locked = match file.try_lock() {
            Err(error) if crate::system::needs_write_access(&error) => {
                file = writable()?;
                file.try_lock()
            }
            locked => locked,
        };
        Ok(locked?.then_some(FileLock { _file: file }))
    };
    lock().map_err(failed("lock", path))
}

/// The available and total space of the volume that contains `path`.
///
/// # Errors
///
/// [`FileError`] if `path` does not exist. The source has the kind `Unsupported` on platforms other than Unix, and on a file
/// system that reports no size, such as ramfs.
pub fn free_space(path: &Path) -> Result<Space, FileError> {
    current().space(path).map_err(failed("measure the volume of", path))
}

/// Renames a file within its directory, durably. It replaces a file that has the new name.
///
/// # Errors
///
/// [`FileError`]. The file has either name.
pub fn rename(from: &Path, to: &Path) -> Result<(), FileError> {
    current().rename(from, to).map_err(failed("replace", to))?;
    sync_parent(to)
}

/// Makes the directory entry of `path` durable.
pub(crate) fn sync_parent(path: &Path) -> Result<(), FileError> {
    let Some(parent) = path.parent() else { return Ok(()) };
    let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
    current().sync_dir(parent).map_err(failed("synchronise", parent))
}

/// Reads until the buffer is full or the file ends, and returns the number of bytes read.
pub(crate) fn fill(file: &dyn File, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < buffer.len() {
        match file.read_at(offset + filled as u64, &mut buffer[filled..]) {
            Ok(0) => break,
            Ok(len) => filled += len,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}

/// Removes a file that nobody needs. A failure is ignored: the caller has a better error, or its next step fails too.
pub(crate) fn discard(path: &Path) {
    drop(current().remove(path));
}

pub(crate) fn write_and_sync(path: &Path, bytes: &[u8], shared_like: Option<&Path>) -> Result<(), FileError> {
    let file = current().open(path, Open::CreateNew).map_err(failed("create", path))?;
    if let Some(model) = shared_like {
        file.share(model);
    }
    file.write_all_at(0, bytes)
        .map_err(failed("write", path))
        .and_then(|()| file.sync().map_err(failed("synchronise", path)))
        .inspect_err(|_| discard(path))
}
