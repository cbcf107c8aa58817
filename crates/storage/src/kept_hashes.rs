//! The hashes of a closed database's pages, in a file beside it. With them the next start reads no page in advance.
//!
//! The file names the database's length and header, which every commit changes. So it is ignored if anything has written since.

use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64;

use crate::error::{FileError, failed};
use crate::file_system::File;
use crate::files::{self, fill};
use crate::pages::{Hash, PAGE_BYTES};

pub(crate) struct KeptHashes {
    /// The size of the pages in use.
    pub(crate) live_bytes: u64,
    pub(crate) hashes: Vec<Hash>,
}

impl KeptHashes {
    /// The layout is a fingerprint of the database, `live_bytes`, the hashes, and a checksum of all that.
    pub(crate) fn store(&self, path: &Path, database: &dyn File) -> Result<(), FileError> {
        let mut bytes = Vec::from(fingerprint(database).map_err(failed("read", path))?.to_le_bytes());
        bytes.extend(self.live_bytes.to_le_bytes());
        bytes.extend(self.hashes.iter().flat_map(|hash| hash.to_le_bytes()));
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        files::replace(&path_beside(path), &bytes)
    }

    /// Removes the file, so that a start which finds damage is followed by a whole verification. `None` if it is missing, damaged
    /// or outdated.
    pub(crate) fn take(path: &Path, database: &dyn File) -> Option<Self> {
        let path = path_beside(path);
        let bytes = files::read(&path).ok()?;
        files::remove(&path).ok()?;
        let (checked, checksum) = bytes.split_last_chunk()?;
        let (stored_fingerprint, rest) = checked.split_first_chunk()?;
        let (live_bytes, hashes) = rest.split_first_chunk()?;
        let is_valid = xxh3_64(checked) == u64::from_le_bytes(*checksum)
            && fingerprint(database).ok()? == u64::from_le_bytes(*stored_fingerprint);
        is_valid.then(|| Self {
            live_bytes: u64::from_le_bytes(*live_bytes),
            hashes: hashes.as_chunks().0.iter().copied().map(Hash::from_le_bytes).collect(),
        })
    }
}

fn fingerprint(database: &dyn File) -> std::io::Result<u64> {
    let mut header = [0; PAGE_BYTES];
    fill(database, 0, &mut header)?;
    Ok(xxhash_rust::xxh3::xxh3_64_with_seed(&header, database.len()?))
}

fn path_beside(path: &Path) -> PathBuf {
    path.with_extension("hashes")
}
