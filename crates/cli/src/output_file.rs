//! The files that commands write. A file gets its name only when it is complete and synced.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use tempfile::{Builder, TempDir, TempPath};

/// A file that is being written. On Unix only its owner can read it.
///
/// Dropping it leaves nothing. On Linux a killed process leaves nothing either. Elsewhere it leaves a hidden temporary file.
#[derive(Debug)]
pub(crate) struct OutputFile {
    file: File,
    /// `None` while the file has no name at all.
    temporary: Option<TempPath>,
    target: PathBuf,
    may_replace: bool,
}

impl OutputFile {
    /// A file that must not exist, now or when it is finished.
    pub(crate) fn new(path: &Path) -> io::Result<Self> {
        if fs::symlink_metadata(path).is_ok() {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "the file exists"));
        }
        Self::create(path.to_owned(), false)
    }

    /// A file that replaces the one that `path` names, through any symbolic links.
    pub(crate) fn replacing(path: &Path) -> io::Result<Self> {
        if fs::symlink_metadata(path).is_err() {
            return Self::create(path.to_owned(), true);
        }
        // Renaming onto a device or a socket would destroy it.
        if !fs::metadata(path)?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        if matches!(File::open(path).map(|file| file.try_lock()), Ok(Err(TryLockError::WouldBlock))) {
            return Err(io::Error::other("another process has locked it, as a node does with its data"));
        }
        Self::create(fs::canonicalize(path)?, true)
    }

    fn create(target: PathBuf, may_replace: bool) -> io::Result<Self> {
        // `dir/` and `dir/..` would fail only at the end, after all the work.
        let name = target.file_name().map(OsStr::as_encoded_bytes);
        if !name.is_some_and(|name| target.as_os_str().as_encoded_bytes().ends_with(name)) {
            return Err(io::Error::other("it is not the name of a file"));
        }
        let (file, temporary) = match unnamed::create(directory(&target)) {
            Some(file) => (file, None),
            None => {
                let (file, path) =
                    Builder::new().prefix(PREFIX).tempfile_in(directory(&target))?.into_parts();
                (file, Some(path))
            }
        };
        Ok(Self { file, temporary, target, may_replace })
    }

    /// It is open for reading and writing.
    pub(crate) fn as_file(&self) -> &File {
        &self.file
    }

    /// Syncs the file, and gives it its name. It blocks.
    pub(crate) fn finish(self) -> io::Result<()> {
        let Self { file, temporary, target, may_replace } = self;
        file.sync_all()?;
        let link =
            || Builder::new().prefix(PREFIX).make_in(directory(&target), |path| unnamed::link(&file, path));
        let temporary = match temporary {
            Some(temporary) => temporary,
            None => link()?.into_temp_path(),
        };
        if may_replace {
            temporary.persist(&target)?;
        } else if let Err(failed) = temporary.persist_noclobber(&target) {
            if fs::symlink_metadata(&target).is_ok() {
                return Err(failed.error);
            }
            // FAT and some network file systems have only the plain rename.
            failed.path.persist(&target)?;
        }
        sync_directory(&target)
    }
}

/// A new folder that is being filled. Dropping it leaves nothing, and a killed process leaves a hidden one.
#[derive(Debug)]
pub(crate) struct OutputFolder {
    temporary: TempDir,
    target: PathBuf,
}

impl OutputFolder {
    pub(crate) fn new(path: &Path) -> io::Result<Self> {
        if fs::symlink_metadata(path).is_ok() {
            return Err(io::Error::new(ErrorKind::AlreadyExists, "it exists"));
        }
        Ok(Self {
            temporary: Builder::new().prefix(PREFIX).tempdir_in(directory(path))?,
            target: path.to_owned(),
        })
    }

    /// Where its files are written.
    pub(crate) fn path(&self) -> &Path {
        self.temporary.path()
    }

    /// Gives it its name. Its files must be finished. It blocks.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        fs::rename(self.temporary.path(), &self.target)?;
        self.temporary.disable_cleanup(true);
        sync_directory(&self.target)
    }
}

/// Makes the name of a new file or folder durable.
fn sync_directory(target: &Path) -> io::Result<()> {
    if cfg!(unix)
        && let Err(error) = File::open(directory(target)).and_then(|directory| directory.sync_all())
        // A directory may be closed to reading, and some file systems cannot sync one.
        && !matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidInput | ErrorKind::Unsupported)
    {
        return Err(io::Error::other(format!(
            "it may not survive a power loss: cannot sync its directory: {error}"
        )));
    }
    Ok(())
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// `O_TMPFILE`, as in open(2).
#[cfg(target_os = "linux")]
mod unnamed {
    use std::fs::File;
    use std::io;
    use std::os::fd::AsRawFd;
    use std::path::{Path, PathBuf};

    use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat, open};

    /// `None` if the file system cannot do this, or `/proc` is not mounted.
    pub(super) fn create(directory: &Path) -> Option<File> {
        let file = open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR | Mode::WUSR);
        file.ok().map(File::from).filter(|file| in_proc(file).exists())
    }

    pub(super) fn link(file: &File, path: &Path) -> io::Result<()> {
        Ok(linkat(CWD, in_proc(file), CWD, path, AtFlags::SYMLINK_FOLLOW)?)
    }

    fn in_proc(file: &File) -> PathBuf {
        format!("/proc/self/fd/{}", file.as_raw_fd()).into()
    }
}

#[cfg(not(target_os = "linux"))]
mod unnamed {
    use std::fs::File;
    use std::io;
    use std::path::Path;

    pub(super) fn create(_: &Path) -> Option<File> {
        None
    }

    pub(super) fn link(_: &File, _: &Path) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

const PREFIX: &str = ".clusterluck-partial-";

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn written(file: io::Result<OutputFile>, text: &str) -> OutputFile {
        let file = file.unwrap();
        file.as_file().write_all(text.as_bytes()).unwrap();
        file
    }

    #[test]
    fn only_a_finished_file_has_its_name() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let file = written(OutputFile::new(&path), "first");
        assert!(!path.exists());
        file.finish().unwrap();
        drop(written(OutputFile::replacing(&path), "abandoned"));
        assert_eq!(fs::read_to_string(&path).unwrap(), "first");
        written(OutputFile::replacing(&path), "second").finish().unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_new_file_does_not_replace_one_that_appeared_meanwhile() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let [first, second] = ["first", "second"].map(|text| written(OutputFile::new(&path), text));
        first.finish().unwrap();
        assert_eq!(second.finish().unwrap_err().kind(), ErrorKind::AlreadyExists);
        assert_eq!(fs::read_to_string(&path).unwrap(), "first");
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn the_name_of_a_directory_is_rejected_before_any_work() {
        let folder = tempfile::tempdir().unwrap();
        assert!(OutputFile::new(&folder.path().join("missing/")).is_err());
        assert!(OutputFile::replacing(folder.path()).is_err());
    }
}
