//! The directory of a running process: it does not move with the working directory, and does not come back empty.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::error::{FileError, failed};
use crate::file_system::current;
use crate::files::{create_dir_all, entries, exists};

/// A directory that is created when it is first needed, and never again. Clones refer to the same one.
///
/// If it was deleted or unmounted, a new one would hide that its files are gone.
///
/// ```
/// # let temporary = tempfile::tempdir()?;
/// let tables = storage::Directory::new(&temporary.path().join("tables"));
/// tables.create()?;
/// std::fs::remove_dir(tables.path())?;
/// assert!(tables.create().is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone)]
pub struct Directory {
    path: PathBuf,
    /// The deepest part of the path that existed at first.
    found: PathBuf,
    created: Arc<OnceLock<()>>,
}

impl Directory {
    /// Makes the path [`absolute`], and notes how much of it exists. It creates nothing.
    #[must_use]
    pub fn new(path: &Path) -> Self {
        let path = absolute(path);
        let found = path.ancestors().find(|ancestor| exists(ancestor)).unwrap_or(Path::new(".")).to_owned();
        Self { path, found, created: Arc::default() }
    }

    /// Its absolute path.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that no part of the path has vanished.
    ///
    /// # Errors
    ///
    /// [`FileError`], which names that part.
    pub fn check(&self) -> Result<(), FileError> {
        let known = if self.created.get().is_some() { &self.path } else { &self.found };
        match current().kind(known) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                Err(failed("use", known)(io::Error::other("the directory has vanished")))
            }
            _ => Ok(()),
        }
    }

    /// Like [`create_dir_all`], after a [`check`](Self::check).
    ///
    /// # Errors
    ///
    /// [`FileError`]. It is safe to retry.
    pub fn create(&self) -> Result<(), FileError> {
        self.check()?;
        create_dir_all(&self.path)?;
        self.created.get_or_init(|| ());
        Ok(())
    }
}

/// The same place, by a path that does not depend on the working directory. Use it for each path that is kept for later.
///
/// Links are not resolved, and nothing needs to exist. A process without a working directory gets the path back.
#[must_use]
pub fn absolute(path: &Path) -> PathBuf {
    current().absolute(path)
}

/// The space that a file takes on its volume. It counts blocks, so it may be more or less than the file's length.
///
/// # Errors
///
/// [`FileError`]. Its source has the kind `NotFound` if the file does not exist.
pub fn used_bytes(path: &Path) -> Result<u64, FileError> {
    current().used_bytes(path).map_err(failed("measure", path))
}

/// The sum of [`used_bytes`] for the files of a directory, without those in its subdirectories.
///
/// # Errors
///
/// [`FileError`] if it cannot be listed.
pub fn used_bytes_in(directory: &Path) -> Result<u64, FileError> {
    // A file may be removed meanwhile.
    entries(directory)?.map(|name| Ok(used_bytes(&directory.join(name?)).unwrap_or(0))).sum()
}
