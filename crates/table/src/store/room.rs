//! The free space of a table's volume. A full disk must reject values cheaply, and must still accept removals.
//!
//! A commit that runs out of space is expensive: redb then has to reopen and verify the whole file. So the free space is measured
//! before each commit. Even a removal needs new pages, because redb copies on write. They come from a reserve file, which is
//! released when the volume is full.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::{StoreError, failed};

#[derive(Debug)]
pub(super) struct Room {
    table: PathBuf,
    reserve: PathBuf,
    reserve_bytes: u64,
    /// Whether the reserve file is known to have its full size.
    is_reserved: bool,
    /// The size of the values that were removed since the last compaction. Their pages are free, but still in the file.
    pub(super) reusable_bytes: u64,
}

impl Room {
    pub(super) fn new(table: &Path, reserve_bytes: u64) -> Self {
        let mut reserve = table.as_os_str().to_owned();
        reserve.push(".reserve");
        Self {
            table: table.to_owned(),
            reserve: reserve.into(),
            reserve_bytes,
            is_reserved: false,
            reusable_bytes: 0,
        }
    }

    /// The free bytes of the volume. Where they cannot be measured, commits find out by failing.
    pub(super) fn available(&self) -> u64 {
        storage::free_space(&self.table).map_or(u64::MAX, |space| space.available_bytes)
    }

    /// Checks that `bytes` of new values fit beside the reserve, and restores the reserve. Returns the free bytes.
    ///
    /// A table that grows stops early. That leaves the working space in which later values can reuse the pages of removed ones.
    pub(super) fn admit(&mut self, bytes: usize, log_bytes: usize) -> Result<u64, StoreError> {
        let available = match storage::free_space(&self.table) {
            // The open file would go on taking values, and lose them.
            Err(error) if error.source.kind() == ErrorKind::NotFound => return Err(failed(error)),
            space => space.map_or(u64::MAX, |space| space.available_bytes),
        };
        let to_reserve = if self.is_reserved { 0 } else { self.reserve_bytes };
        let margin = if bytes as u64 <= self.reusable_bytes { 1 } else { 2 };
        if available < to_reserve + margin * needed(log_bytes + bytes) {
            let source = Arc::new(ErrorKind::StorageFull.into());
            return Err(StoreError::Io { attempt: "extend", path: self.table.clone(), source });
        }
        if to_reserve > 0 {
            storage::allocate(&self.reserve, to_reserve).map_err(failed)?;
            self.is_reserved = true;
        }
        self.reusable_bytes = self.reusable_bytes.saturating_sub(bytes as u64);
        Ok(available - to_reserve)
    }

    /// Releases the reserve if work on `bytes` of entries needs it. Returns the free bytes.
    pub(super) fn make(&mut self, bytes: usize) -> u64 {
        let available = self.available();
        if available < needed(bytes) && self.release() { self.available() } else { available }
    }

    /// Returns whether there was a reserve. It may be one of an earlier process.
    pub(super) fn release(&mut self) -> bool {
        self.is_reserved = false;
        storage::remove(&self.reserve).is_ok()
    }
}

/// The most space that `bytes` of entries need in the log and the tree. redb rounds a page up to a power of two.
fn needed(bytes: usize) -> u64 {
    4 * bytes as u64 + STEP_BYTES
}

/// The pages that one step of a checkpoint copies.
const STEP_BYTES: u64 = 512 << 10;
