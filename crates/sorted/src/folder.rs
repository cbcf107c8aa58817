//! The directory of some files, with the memory and the descriptors that they share.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use storage::{FileError, ReadOnlyFile};

use crate::block::Block;
use crate::error::Error;
use crate::file::SortedFile;
use crate::recent::Recent;
use crate::writer::Writer;

/// A directory with sorted files. It may have other files too. Clones share its caches.
#[derive(Clone)]
pub struct Folder(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    path: PathBuf,
    pub(crate) limits: Limits,
    descriptors: Recent<u64, Arc<ReadOnlyFile>>,
    /// Both are by file and offset.
    pub(crate) indexes: Recent<(u64, u64), Arc<Block>>,
    pub(crate) filters: Recent<(u64, u64), Bytes>,
}

/// Sizes that decide speed and memory. A file can be read with other limits than it was written with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// How many bytes of rows share a checksum, and are read together. Default 4 KiB.
    pub block_bytes: usize,
    /// How many such blocks share an index and a filter. Default 128.
    pub index_blocks: usize,
    /// How much is written between two syncs, and how much one [step](crate::Merge::step) of a merge reads. Default 2 MiB.
    ///
    /// The syncs of other files on the disk wait behind this much.
    pub step_bytes: usize,
    /// The memory for indexes and filters. Default 32 MiB.
    pub cache_bytes: usize,
    /// How many files stay open. Default 64.
    pub open_files: usize,
    /// After how many tombstones in a row a scan tries to jump. Default 64.
    pub jump_after: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            block_bytes: 4 << 10,
            index_blocks: 128,
            step_bytes: 2 << 20,
            cache_bytes: 32 << 20,
            open_files: 64,
            jump_after: 64,
        }
    }
}

impl Folder {
    /// The directory must exist. Nothing is read yet.
    #[must_use]
    pub fn new(path: &Path, limits: Limits) -> Self {
        Self(Arc::new(Shared {
            path: storage::absolute(path),
            limits,
            descriptors: Recent::new(limits.open_files),
            indexes: Recent::new(limits.cache_bytes / 2),
            filters: Recent::new(limits.cache_bytes / 2),
        }))
    }

    /// Begins a file. Use no id twice, not even that of a removed file: a random one will do.
    pub fn create(&self, id: u64) -> Writer {
        Writer::new(self.clone(), id)
    }

    /// Opens a file. It reads only the footer, unless a read of that file has failed before.
    ///
    /// # Errors
    ///
    /// [`Error::Damaged`], also if it is missing, or [`Error::File`].
    pub fn open(&self, id: u64) -> Result<Arc<SortedFile>, Error> {
        let file = SortedFile::open(self.clone(), id)?;
        let suspicion = self.named(id, SUSPECT);
        if storage::exists(&suspicion) {
            self.descriptor(id)?.evict()?;
            let mut offset = 0;
            while offset < file.size() {
                offset = file.verify(offset, self.0.limits.step_bytes)?;
            }
            storage::remove(&suspicion)?;
        }
        Ok(Arc::new(file))
    }

    /// Makes the names of the finished files durable.
    ///
    /// # Errors
    ///
    /// [`Error::File`]. A power loss may remove any file that was finished since the last sync.
    pub fn sync(&self) -> Result<(), Error> {
        Ok(self.opening(|| storage::sync_dir(&self.0.path))?)
    }

    /// Whether a file of this size can be allocated now. That also shows a quota, which the free space does not.
    ///
    /// It takes the space for a moment, under an id that no file has had.
    ///
    /// # Errors
    ///
    /// [`Error::File`]. The file may remain, until [`remove_unlisted`](Self::remove_unlisted).
    pub fn has_room(&self, id: u64, bytes: u64) -> Result<bool, Error> {
        Ok(self.opening(|| storage::has_room(&self.path_of(id), bytes))?)
    }

    /// Removes those of the files that nothing else refers to, such as a stack or a scan. The others stay in `files`.
    ///
    /// # Errors
    ///
    /// [`Error::File`]. Any of the unread files may remain, until [`remove_unlisted`](Self::remove_unlisted).
    pub fn remove_unread(&self, files: &mut Vec<Arc<SortedFile>>) -> Result<(), Error> {
        let mut unread = Vec::new();
        for file in std::mem::take(files) {
            match Arc::try_unwrap(file) {
                Ok(file) => unread.push(file.id()),
                Err(file) => files.push(file),
            }
        }
        self.remove(&unread)
    }

    /// Removes all other sorted files, such as those that a crash has left. No file may be in the making.
    ///
    /// # Errors
    ///
    /// [`Error::File`]. Any of them may remain.
    pub fn remove_unlisted(&self, is_listed: impl Fn(u64) -> bool) -> Result<(), Error> {
        let names = storage::list(&self.0.path)?;
        self.remove(&Vec::from_iter(names.iter().filter_map(|name| id_of(name)).filter(|id| !is_listed(*id))))
    }

    pub(crate) fn remove(&self, ids: &[u64]) -> Result<(), Error> {
        // An open file would keep its space.
        self.0.descriptors.forget(|id| ids.contains(id));
        let paths = ids.iter().flat_map(|id| [SORTED, SUSPECT].map(|extension| self.named(*id, extension)));
        Ok(storage::remove_files(&Vec::from_iter(paths))?)
    }

    pub(crate) fn path_of(&self, id: u64) -> PathBuf {
        self.named(id, SORTED)
    }

    pub(crate) fn descriptor(&self, id: u64) -> Result<Arc<ReadOnlyFile>, FileError> {
        self.0.descriptors.get(id, || {
            let path = self.path_of(id);
            Ok((Arc::new(self.opening(|| ReadOnlyFile::open(&path))?), 1))
        })
    }

    /// Unlike [`descriptor`](Self::descriptor), it neither opens a file nor evicts another.
    pub(crate) fn open_descriptor(&self, id: u64) -> Option<Arc<ReadOnlyFile>> {
        self.0.descriptors.peek(&id)
    }

    /// If the process has no descriptor left, this closes the cached ones and tries again.
    pub(crate) fn opening<T>(&self, attempt: impl Fn() -> Result<T, FileError>) -> Result<T, FileError> {
        attempt().or_else(|error| match error.source.raw_os_error() {
            Some(ENFILE | EMFILE) => {
                self.0.descriptors.forget(|_| true);
                attempt()
            }
            _ => Err(error),
        })
    }

    /// Lets the next [`open`](Self::open) verify the whole file.
    pub(crate) fn suspect(&self, id: u64) {
        // Without the mark, the damage is found again when it is read.
        let _the_disk_may_be_full = storage::write_new(&self.named(id, SUSPECT), &[]);
    }

    fn named(&self, id: u64, extension: &str) -> PathBuf {
        self.0.path.join(format!("{id:016x}.{extension}"))
    }
}

impl fmt::Debug for Folder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Folder").field(&self.0.path).finish()
    }
}

/// Whether a [`Folder`] gives this name to one of its files.
#[must_use]
pub fn is_own_file(name: &str) -> bool {
    id_of(name).is_some()
}

fn id_of(name: &str) -> Option<u64> {
    let (stem, extension) = name.split_once('.')?;
    let id = u64::from_str_radix(stem, 16).ok()?;
    ([SORTED, SUSPECT].contains(&extension) && stem == format!("{id:016x}")).then_some(id)
}

/// Too many open files, in the system and in the process. Linux, macOS and the BSDs agree on these numbers.
const ENFILE: i32 = 23;
const EMFILE: i32 = 24;
const SORTED: &str = "sorted";
const SUSPECT: &str = "suspect";
