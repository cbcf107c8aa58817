//! A small log in front of a database, which makes a write durable with one block and one sync.

use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::database::DatabaseError;
use crate::error::{FileError, failed};
use crate::file_system::{File, Open, current};
use crate::files::{fill, replace, sync_parent};

/// A file of fixed size that holds the records which its database has not committed yet.
///
/// A commit of redb writes several scattered pages. An append here overwrites blocks that already exist, so its sync writes
/// no metadata, except on file systems that copy on write.
///
/// Records belong to an *epoch*, a counter that the owner keeps in its database. When the log is full, and after it is opened,
/// the owner commits the records together with the next epoch, and then calls [`begin`](Self::begin). The database's lock
/// protects this file too.
///
/// ```text
/// block 0:  magic | owner | size of the file
/// a record: checksum | epoch | offset | length | bytes      (starts on a block; all numbers are u64, little-endian)
/// ```
///
/// # Limits of the verification
///
/// Damage to the very last record looks like a torn write, and that record is dropped.
#[derive(Debug)]
pub struct WriteAheadLog {
    path: PathBuf,
    file: Box<dyn File>,
    owner: u64,
    size: u64,
    epoch: u64,
    /// Where the next record starts.
    end: u64,
}

impl WriteAheadLog {
    /// Atomically creates an empty log with room for `capacity_bytes`. `owner` is a random id that the database keeps.
    ///
    /// # Errors
    ///
    /// [`FileError`]. The file exists whole, or not at all.
    pub fn create(path: &Path, owner: u64, capacity_bytes: usize) -> Result<(), FileError> {
        let mut bytes = vec![0; BLOCK_BYTES + capacity_bytes.next_multiple_of(BLOCK_BYTES)];
        let header = header(owner, bytes.len() as u64);
        bytes[..header.len()].copy_from_slice(&header);
        replace(path, &bytes)
    }

    /// Opens a log, and returns the records of `epoch` in order. The log is full until the next epoch begins.
    ///
    /// # Errors
    ///
    /// [`DatabaseError::Damaged`] if the file belongs to another owner, or shows that a durable record or commit is lost.
    pub fn open(path: &Path, owner: u64, epoch: u64) -> Result<(Self, Vec<Vec<u8>>), DatabaseError> {
        let damaged =
            |reason: &str| DatabaseError::Damaged { path: path.to_owned(), reason: reason.to_owned() };
        let file = current().open(path, Open::Write).map_err(failed("open", path))?;
        // The creator may have been killed before it synced the directory.
        sync_parent(path)?;
        // After a failed sync the page cache can show a record that will never reach the disk.
        file.sync().and_then(|()| file.evict()).map_err(failed("synchronise", path))?;
        let size = file.len().map_err(failed("read", path))?;
        let mut found = [0; HEADER_BYTES];
        fill(&*file, 0, &mut found).map_err(failed("read", path))?;
        if found[..] != header(owner, size) {
            return Err(damaged("it is truncated, or belongs to another database"));
        }
        let mut bytes = vec![0; usize::try_from(size).map_err(|_| damaged("it is too large"))?];
        fill(&*file, 0, &mut bytes).map_err(failed("read", path))?;

        let (mut records, mut expected) = (Vec::new(), BLOCK_BYTES);
        for offset in (BLOCK_BYTES..bytes.len()).step_by(BLOCK_BYTES) {
            match parse(&bytes, offset, owner) {
                Some((later, _)) if later > epoch => return Err(damaged("its database has lost a commit")),
                // Each record is durable before the next is written, so a crash leaves no gap.
                Some((same, _)) if same == epoch && offset != expected => {
                    return Err(damaged("a record before the last one is unreadable"));
                }
                Some((same, record)) if same == epoch => {
                    expected += (RECORD_HEADER_BYTES + record.len()).next_multiple_of(BLOCK_BYTES);
                    records.push(record.to_vec());
                }
                Some(_) | None => {}
            }
        }
        Ok((Self { path: path.to_owned(), file, owner, size, epoch, end: size }, records))
    }

    /// The epoch of the current records.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Discards all records. The database must have committed them, together with `epoch`.
    ///
    /// # Panics
    ///
    /// If `epoch` is not later than the current one.
    pub fn begin(&mut self, epoch: u64) {
        assert!(epoch > self.epoch, "an epoch is used once");
        (self.epoch, self.end) = (epoch, BLOCK_BYTES as u64);
    }

    /// Makes a record durable. Returns `false`, and writes nothing, if the log has no room for it.
    ///
    /// # Errors
    ///
    /// [`FileError`]. The record may or may not be durable, and the log is full until the next epoch begins.
    pub fn append(&mut self, record: &[u8]) -> Result<bool, FileError> {
        let offset = self.end;
        let end = offset + (RECORD_HEADER_BYTES + record.len()).next_multiple_of(BLOCK_BYTES) as u64;
        if end > self.size {
            return Ok(false);
        }
        let numbers = [0, self.epoch, offset, record.len() as u64].map(u64::to_le_bytes);
        let mut bytes = [numbers.as_flattened(), record].concat();
        let checksum = xxh3_64_with_seed(&bytes[8..], self.owner);
        bytes[..8].copy_from_slice(&checksum.to_le_bytes());
        self.end = self.size;
        self.file.write_all_at(offset, &bytes).map_err(failed("write", &self.path))?;
        self.file.sync().map_err(failed("synchronise", &self.path))?;
        self.end = end;
        Ok(true)
    }
}

fn header(owner: u64, size: u64) -> Vec<u8> {
    [*MAGIC, owner.to_le_bytes(), size.to_le_bytes()].concat()
}

/// The epoch and the bytes of the record at `offset`, if a whole one starts there.
fn parse(file: &[u8], offset: usize, owner: u64) -> Option<(u64, &[u8])> {
    let number = |index: usize| Some(u64::from_le_bytes(*file.get(offset + 8 * index..)?.first_chunk()?));
    if number(2)? != offset as u64 {
        return None;
    }
    let end = (offset + RECORD_HEADER_BYTES).checked_add(usize::try_from(number(3)?).ok()?)?;
    let is_whole = xxh3_64_with_seed(file.get(offset + 8..end)?, owner) == number(0)?;
    is_whole.then_some((number(1)?, &file[offset + RECORD_HEADER_BYTES..end]))
}

const MAGIC: &[u8; 8] = b"cluckWA1";
const HEADER_BYTES: usize = 24;
const RECORD_HEADER_BYTES: usize = 32;
/// No block is shared by two records, so a torn write cannot damage an acknowledged one.
const BLOCK_BYTES: usize = 4_096;
