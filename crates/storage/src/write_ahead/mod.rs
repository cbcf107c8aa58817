//! A small log in front of a database, which makes a write durable with one block and one sync.

mod records;
mod sectors;

use std::path::{Path, PathBuf};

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
/// block 0:  magic | owner | size of the file                (all numbers are u64, little-endian)
/// a sector: checksum | epoch | offset | length | bytes      (a record starts on a block)
/// ```
///
/// Each sector of 512 bytes repeats its record's header. A disk writes a sector atomically, so a torn write leaves only valid sectors,
/// and damage does not.
///
/// # The last record
///
/// An unreadable record before the last one is damage, and an error. An unreadable last record is dropped. A power loss may have
/// torn it before it was acknowledged, or the disk may have damaged it afterwards. [`is_in_doubt`](Self::is_in_doubt) is true
/// unless the log can prove the first. A disk that acknowledges the last write and never performs it is not detected.
#[derive(Debug)]
pub struct WriteAheadLog {
    path: PathBuf,
    file: Box<dyn File>,
    has_first_layout: bool,
    owner: u64,
    size: u64,
    epoch: u64,
    /// Where the next record starts.
    end: u64,
    is_in_doubt: bool,
}

/// The header of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Header {
    epoch: u64,
    offset: u64,
    length: u64,
}

/// What a file holds of one epoch.
#[derive(Default)]
struct Contents {
    records: Vec<Vec<u8>>,
    is_in_doubt: bool,
}

impl WriteAheadLog {
    /// Atomically creates or replaces an empty log with room for `capacity_bytes`. `owner` is a random id that the database keeps.
    ///
    /// # Errors
    ///
    /// [`FileError`]. The path has the new file whole, or what it had before.
    pub fn create(path: &Path, owner: u64, capacity_bytes: usize) -> Result<(), FileError> {
        let mut bytes = vec![sectors::BLANK; BLOCK_BYTES + capacity_bytes.next_multiple_of(BLOCK_BYTES)];
        let header = file_header(sectors::MAGIC, owner, bytes.len() as u64);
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
        let mut found = [0; FILE_HEADER_BYTES];
        fill(&*file, 0, &mut found).map_err(failed("read", path))?;
        let has_first_layout = found[..] == file_header(records::MAGIC, owner, size);
        if !has_first_layout && found[..] != file_header(sectors::MAGIC, owner, size) {
            return Err(damaged("it is truncated, or belongs to another database"));
        }
        let mut bytes = vec![0; usize::try_from(size).map_err(|_| damaged("it is too large"))?];
        fill(&*file, 0, &mut bytes).map_err(failed("read", path))?;
        let read = if has_first_layout { records::read } else { sectors::read };
        let Contents { records, is_in_doubt } = read(&bytes, owner, epoch).map_err(damaged)?;
        let path = path.to_owned();
        Ok((Self { path, file, has_first_layout, owner, size, epoch, end: size, is_in_doubt }, records))
    }

    /// Whether durable records may have followed those that [`open`](Self::open) returned.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.is_in_doubt
    }

    /// The epoch of the current records.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Whether the file has one checksum for each record, so that every torn write leaves it in doubt. Such a log takes no more
    /// records: [create](Self::create) another in its place.
    #[must_use]
    pub fn has_first_layout(&self) -> bool {
        self.has_first_layout
    }

    /// The room that an empty log has.
    #[must_use]
    pub fn capacity_bytes(&self) -> u64 {
        self.size.saturating_sub(BLOCK_BYTES as u64)
    }

    /// The room that is left. A record takes at least a block of 4 KiB.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        self.size.saturating_sub(self.end)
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
        let header = Header { epoch: self.epoch, offset: self.end, length: record.len() as u64 };
        let bytes = sectors::encode(header, record, self.owner);
        let end = header.offset + bytes.len().next_multiple_of(BLOCK_BYTES) as u64;
        if end > self.size || self.has_first_layout {
            return Ok(false);
        }
        self.end = self.size;
        self.file.write_all_at(header.offset, &bytes).map_err(failed("write", &self.path))?;
        self.file.sync().map_err(failed("synchronise", &self.path))?;
        self.end = end;
        Ok(true)
    }
}

impl Header {
    /// With room for the checksum in front.
    fn encode(self) -> [[u8; 8]; 4] {
        [0, self.epoch, self.offset, self.length].map(u64::to_le_bytes)
    }

    /// The checksum and the header at the start of `bytes`.
    fn decode(bytes: &[u8]) -> Option<(u64, Self)> {
        let number = |index: usize| Some(u64::from_le_bytes(*bytes.get(8 * index..)?.first_chunk()?));
        Some((number(0)?, Self { epoch: number(1)?, offset: number(2)?, length: number(3)? }))
    }
}

fn file_header(magic: [u8; 8], owner: u64, size: u64) -> Vec<u8> {
    [magic, owner.to_le_bytes(), size.to_le_bytes()].concat()
}

const FILE_HEADER_BYTES: usize = 24;
const HEADER_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 8;
/// No block is shared by two records, so a torn write cannot damage an acknowledged one.
const BLOCK_BYTES: usize = 4_096;
const LOST_COMMIT: &str = "its database has lost a commit";
/// Each record is durable before the next is written, so a crash leaves no gap.
const GAP: &str = "a record before the last one is unreadable";
