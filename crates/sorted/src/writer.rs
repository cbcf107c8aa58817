//! Writing one file.

use std::fmt;
use std::sync::Arc;

use crate::block::{Body, put_entry, put_numbers};
use crate::error::Error;
use crate::file::{Footer, SortedFile};
use crate::filter::{self, KeyHash};
use crate::folder::Folder;
use crate::frame::{self, Frame};

/// A file in the making, from [`Folder::create`]. It keeps no descriptor.
///
/// If it is neither finished nor discarded, its file stays until [`Folder::remove_unlisted`].
#[must_use = "the file is incomplete until it is finished"]
pub struct Writer {
    output: Output,
    /// The blocks that are being filled.
    rows: Vec<u8>,
    index: Vec<u8>,
    top: Vec<u8>,
    /// What the current index covers.
    blocks: usize,
    keys: Vec<KeyHash>,
    last_key: Vec<u8>,
    entries: u64,
    hidden_bytes: u64,
}

struct Output {
    folder: Folder,
    id: u64,
    synced_bytes: u64,
    unwritten: Vec<u8>,
}

impl Writer {
    pub(crate) fn new(folder: Folder, id: u64) -> Self {
        Self {
            output: Output { folder, id, synced_bytes: 0, unwritten: Vec::new() },
            rows: Vec::new(),
            index: Vec::new(),
            top: Vec::new(),
            blocks: 0,
            keys: Vec::new(),
            last_key: Vec::new(),
            entries: 0,
            hidden_bytes: 0,
        }
    }

    /// Adds a row, whose key must be above all earlier ones.
    ///
    /// # Errors
    ///
    /// [`Error::Unsorted`], [`Error::TooLarge`] or [`Error::File`].
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let is_large = value.len() >= self.folder().0.limits.block_bytes / 2;
        let body = if is_large { Body::Frame(self.output.append(value)?) } else { Body::Value(value) };
        self.push_entry(key, body)
    }

    /// Adds a tombstone over a row whose values have this size.
    pub(crate) fn push_tombstone(&mut self, key: &[u8], value_bytes: u64) -> Result<(), Error> {
        // A merge frees both entries.
        self.hidden_bytes += value_bytes + 2 * (key.len() as u64 + ENTRY_HEAD_BYTES);
        self.push_entry(key, Body::Tombstone)
    }

    /// Writes and syncs what it has collected, which frees that memory.
    ///
    /// # Errors
    ///
    /// [`Error::File`]
    pub fn flush(&mut self) -> Result<(), Error> {
        self.output.flush()?;
        self.output.unwritten = Vec::new();
        Ok(())
    }

    /// How much of the file is on the disk.
    #[must_use]
    pub fn written_bytes(&self) -> u64 {
        self.output.synced_bytes
    }

    /// Completes and syncs the file. Without rows there is none. Its name is durable after [`Folder::sync`].
    ///
    /// # Errors
    ///
    /// [`Error::File`] or [`Error::TooLarge`].
    pub fn finish(mut self) -> Result<Option<Arc<SortedFile>>, Error> {
        self.complete()
    }

    /// Removes what it has written.
    ///
    /// # Errors
    ///
    /// [`Error::File`]. The file may remain.
    pub fn discard(self) -> Result<(), Error> {
        self.folder().remove(&[self.output.id])
    }

    pub(crate) fn folder(&self) -> &Folder {
        &self.output.folder
    }

    /// Nothing may be added afterwards.
    pub(crate) fn complete(&mut self) -> Result<Option<Arc<SortedFile>>, Error> {
        if self.entries == 0 {
            return Ok(None);
        }
        self.end_block()?;
        self.end_index()?;
        let top = self.output.append(&self.top)?;
        let footer = Footer { top, entries: self.entries, hidden_bytes: self.hidden_bytes };
        self.output.append(&footer.to_bytes())?;
        self.flush()?;
        Ok(Some(Arc::new(SortedFile::new(
            self.folder().clone(),
            self.output.id,
            self.written_bytes(),
            footer,
        ))))
    }

    fn push_entry(&mut self, key: &[u8], body: Body<'_>) -> Result<(), Error> {
        if self.entries > 0 && key <= &self.last_key[..] {
            return Err(Error::Unsorted);
        }
        key.clone_into(&mut self.last_key);
        put_entry(&mut self.rows, key, body);
        self.keys.push(KeyHash::of(key));
        self.entries += 1;
        let limits = self.folder().0.limits;
        if self.rows.len() >= limits.block_bytes {
            self.end_block()?;
            if self.blocks >= limits.index_blocks {
                self.end_index()?;
            }
        }
        if self.output.unwritten.len() >= limits.step_bytes { self.output.flush() } else { Ok(()) }
    }

    fn end_block(&mut self) -> Result<(), Error> {
        if !self.rows.is_empty() {
            put_entry(&mut self.index, &self.last_key, Body::Frame(self.output.append(&self.rows)?));
            self.rows.clear();
            self.blocks += 1;
        }
        Ok(())
    }

    fn end_index(&mut self) -> Result<(), Error> {
        if !self.index.is_empty() {
            let index = self.output.append(&self.index)?;
            let filter = self.output.append(&filter::build(&self.keys))?;
            let mut places = Vec::new();
            put_numbers(&mut places, [index.offset, index.payload_bytes, filter.payload_bytes]);
            put_entry(&mut self.top, &self.last_key, Body::Value(&places));
            self.index.clear();
            self.keys.clear();
            self.blocks = 0;
        }
        Ok(())
    }
}

impl Output {
    fn append(&mut self, payload: &[u8]) -> Result<Frame, Error> {
        let offset = self.synced_bytes + self.unwritten.len() as u64;
        frame::append(&mut self.unwritten, self.id, offset, payload)
    }

    fn flush(&mut self) -> Result<(), Error> {
        if !self.unwritten.is_empty() {
            let path = self.folder.path_of(self.id);
            self.folder.opening(|| storage::write_part(&path, self.synced_bytes, &self.unwritten))?;
            self.synced_bytes += self.unwritten.len() as u64;
            self.unwritten.clear();
        }
        Ok(())
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Writer").field("id", &self.output.id).finish_non_exhaustive()
    }
}

/// About what an entry takes besides its key and value, with its bits in a filter.
const ENTRY_HEAD_BYTES: u64 = 3;
