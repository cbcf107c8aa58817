//! Reading a database file in small steps, to find rot in pages that nothing else reads.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::database::DatabaseError;
use crate::error::{FileError, MEDIUM_ERROR, failed};
use crate::file_system::{File, Open, current};
use crate::files::fill;
use crate::pages::{Hash, PAGE_BYTES, Pages, UNKNOWN, offset_of};

/// Compares a database file with what was written to it, from [`DatabaseFile::scrubber`](crate::DatabaseFile::scrubber).
///
/// On Linux it reads past the page cache, if the file system allows that. It opens no transaction, and does not keep the file locked.
#[derive(Debug)]
pub struct Scrubber {
    path: PathBuf,
    file: Arc<dyn File>,
    pages: Arc<Pages>,
    next_page: usize,
}

impl Scrubber {
    pub(crate) fn open(path: PathBuf, locked: &Arc<dyn File>, pages: Arc<Pages>) -> Result<Self, FileError> {
        let uncached = current().open(&path, Open::Uncached).and_then(|file| {
            // Some file systems accept the flag, and then reject the reads.
            file.read_at(0, &mut aligned(&mut vec![0; STEP_BYTES + PAGE_BYTES])[..PAGE_BYTES]).map(|_| file)
        });
        let file = match uncached {
            Ok(file) => file.into(),
            Err(error) if error.raw_os_error() == Some(MEDIUM_ERROR) => {
                return Err(failed("open", &path)(error));
            }
            // Windows and SMB let only the handle that has the lock read the file.
            Err(error) => {
                tracing::debug!(?path, error = error.to_string(), "the scrub reads through the page cache");
                Arc::clone(locked)
            }
        };
        Ok(Self { path, file, pages, next_page: 0 })
    }

    /// Reads at most 512 KiB, and returns the number of bytes verified. `None` ends a pass, and the next step begins another.
    ///
    /// # Errors
    ///
    /// [`DatabaseError::Io`] if the file cannot be read, or has a [changed page](DatabaseError::changed_page). Reopen the database.
    pub fn step(&mut self) -> Result<Option<u64>, DatabaseError> {
        let Some((run, hashes)) = self.pages.next_run(self.next_page, STEP_BYTES / PAGE_BYTES) else {
            self.next_page = 0;
            return Ok(None);
        };
        let mut memory = vec![0; STEP_BYTES + PAGE_BYTES];
        let buffer = aligned(&mut memory);
        let len = fill(&*self.file, offset_of(run.start), buffer)
            .or_else(|_| self.read_known(run.start, &hashes, buffer))
            .map_err(failed("read", &self.path))?;
        let verified = self.pages.check_run(run.start, &hashes, &buffer[..len]);
        let verified = verified.map_err(io::Error::other).map_err(failed("verify", &self.path))?;
        self.next_page = run.end;
        Ok(Some(verified))
    }

    /// Reads only the pages that have a hash, because a bad sector between them does no harm.
    fn read_known(&self, first: usize, hashes: &[Hash], buffer: &mut [u8]) -> io::Result<usize> {
        for ((page, hash), bytes) in (first..).zip(hashes).zip(buffer.as_chunks_mut::<PAGE_BYTES>().0) {
            if *hash != UNKNOWN {
                fill(&*self.file, offset_of(page), bytes)?;
            }
        }
        Ok(buffer.len())
    }
}

/// A read past the page cache needs a buffer that starts on a page.
fn aligned(memory: &mut [u8]) -> &mut [u8] {
    let start = memory.as_ptr().addr().wrapping_neg() % PAGE_BYTES;
    &mut memory[start..start + STEP_BYTES]
}

/// One request to the device, which takes less time than a sync.
const STEP_BYTES: usize = 512 << 10;
