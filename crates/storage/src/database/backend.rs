//! The locked file under a database. Every transfer passes the hashes of its pages.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use redb::{BackendError, StorageBackend};

use crate::file_system::File;
use crate::files::fill;
use crate::header;
use crate::pages::Pages;

#[derive(Debug)]
pub(super) struct Locked {
    /// A [`Scrubber`] may share it.
    pub(super) file: Arc<dyn File>,
    pub(super) pages: Arc<Pages>,
    /// Whether the page cache may hold data that is not on the disk and will never be written.
    pub(super) is_cache_suspect: AtomicBool,
    /// redb does not say which operation an I/O error comes from.
    pub(super) has_failed_read: AtomicBool,
    pub(super) is_sparse: AtomicBool,
    pub(super) unsynced_bytes: AtomicUsize,
    pub(super) verification: Progress,
}

/// How much a running verification has read.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// 0 while none runs.
    expected_bytes: AtomicU64,
    read_bytes: AtomicU64,
}

impl Progress {
    pub(super) fn expect(&self, bytes: u64) {
        self.read_bytes.store(0, Ordering::Relaxed);
        self.expected_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns a percentage when a report is due.
    fn advance(&self, bytes: u64) -> Option<u64> {
        let expected = Some(self.expected_bytes.load(Ordering::Relaxed)).filter(|expected| *expected > 0)?;
        let before = self.read_bytes.fetch_add(bytes, Ordering::Relaxed);
        let is_due = (before + bytes) / REPORT_BYTES > before / REPORT_BYTES;
        is_due.then(|| (100 * (before + bytes) / expected).min(99))
    }
}

impl Locked {
    /// After a failed sync, Linux keeps the unwritten pages in its cache and marks them clean. They would pass
    /// verification, later commits would build on them, and a power loss would destroy those commits.
    pub(super) fn distrust_cache(&self) -> io::Result<()> {
        // The cache may also hide a page that the scrub has found changed.
        if self.is_cache_suspect.load(Ordering::SeqCst) || self.pages.has_changed_page() {
            // Only clean pages can be evicted.
            self.sync()?;
            self.file.evict()?;
            self.is_cache_suspect.store(false, Ordering::SeqCst);
        }
        Ok(())
    }

    /// redb's verification follows its trees, a page at a time and twice. A disk is many times faster if a large file is in the page
    /// cache by then.
    pub(super) fn read_ahead(&self, path: &Path) {
        let bytes = self.file.used_bytes().unwrap_or(0);
        if bytes < LARGE_BYTES {
            return;
        }
        let (path, total_mib) = (path.display().to_string(), bytes >> 20);
        let mut buffer = vec![0; READ_AHEAD_BYTES];
        for offset in (0..bytes).step_by(READ_AHEAD_BYTES) {
            if offset.is_multiple_of(REPORT_BYTES) {
                tracing::info!(
                    path,
                    read_mib = offset >> 20,
                    total_mib,
                    "reading a database that was not closed"
                );
            }
            // A bad sector matters only if the verification needs it.
            let _unreadable = fill(&*self.file, offset, &mut buffer);
        }
        tracing::info!(path, total_mib, "verifying the checksums of a database");
        self.verification.expect(2 * bytes);
    }

    fn sync(&self) -> io::Result<()> {
        self.unsynced_bytes.store(0, Ordering::Relaxed);
        self.file.sync().inspect_err(|_| {
            self.is_cache_suspect.store(true, Ordering::SeqCst);
            // Any page may have kept its old content.
            self.pages.truncate(0);
        })
    }
}

impl Drop for Locked {
    fn drop(&mut self) {
        self.file.unlock();
    }
}

/// The file as redb uses it. redb's own range locks stay unsupported, because the file's lock outlives a [`Database`].
#[derive(Debug)]
pub(super) struct Backend(pub(super) Arc<Locked>);

impl StorageBackend for Backend {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.file.len()?)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if let Some(percent) = self.0.verification.advance(out.len() as u64) {
            tracing::info!(percent, "verifying the checksums of a database");
        }
        let filled = fill(&*self.0.file, offset, out);
        if filled.inspect_err(|_| self.0.has_failed_read.store(true, Ordering::SeqCst))? < out.len() {
            return Err(io::Error::from(ErrorKind::UnexpectedEof).into());
        }
        self.0.pages.check_read(offset, out).map_err(|changed| BackendError::Other(Box::new(changed)))
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        let Locked { file, pages, is_sparse, .. } = &*self.0;
        pages.truncate(len);
        Ok(if is_sparse.load(Ordering::SeqCst) { file.set_len_sparsely(len) } else { file.set_len(len) }?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.sync()?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let header = header::with_checksum(offset, data);
        let data = header.as_deref().unwrap_or(data);
        self.0.pages.write(offset, data, || self.0.file.write_all_at(offset, data))?;
        if self.0.unsynced_bytes.fetch_add(data.len(), Ordering::Relaxed) + data.len() >= UNSYNCED_BYTES_MAX {
            self.0.sync()?;
        }
        Ok(())
    }
}

/// A smaller file is verified within a second or so.
const LARGE_BYTES: u64 = 64 << 20;
/// A large commit reaches the disk in parts of this size. The syncs of other files, such as a journal, wait behind at most one.
const UNSYNCED_BYTES_MAX: usize = 4 << 20;
const READ_AHEAD_BYTES: usize = 4 << 20;
const REPORT_BYTES: u64 = 512 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_verification_reports_its_progress() {
        let progress = Progress::default();
        let reports = || Vec::from_iter((0..9).filter_map(|_| progress.advance(REPORT_BYTES / 2)));
        assert_eq!(reports(), []);
        progress.expect(4 * REPORT_BYTES);
        assert_eq!(reports(), [25, 50, 75, 99]);
        progress.expect(0);
        assert_eq!(reports(), []);
    }
}
