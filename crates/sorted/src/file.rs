//! Reading one file.

use std::fmt;
use std::io::ErrorKind;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use storage::FileError;

use crate::access::Access;
use crate::block::{Block, Body, take_number};
use crate::error::Error;
use crate::filter::{self, KeyHash};
use crate::folder::Folder;
use crate::frame::{self, Frame};

/// A finished file. Its rows are read through a [`Stack`](crate::Stack).
pub struct SortedFile {
    folder: Folder,
    id: u64,
    size: u64,
    used_bytes: u64,
    footer: Footer,
    top: OnceLock<Arc<Block>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Footer {
    pub(crate) top: Frame,
    pub(crate) entries: u64,
    pub(crate) hidden_bytes: u64,
}

/// The value of a row. A large one is read only when it is needed.
#[derive(Clone)]
pub(crate) enum Value {
    Small(Bytes),
    Large(Arc<SortedFile>, Frame),
}

impl SortedFile {
    pub(crate) fn new(folder: Folder, id: u64, size: u64, footer: Footer) -> Self {
        let used_bytes = storage::used_bytes(&folder.path_of(id)).unwrap_or(0);
        Self { folder, id, size, used_bytes, footer, top: OnceLock::new() }
    }

    pub(crate) fn open(folder: Folder, id: u64) -> Result<Self, Error> {
        let size = folder.descriptor(id).and_then(|file| file.size());
        let footer = Footer { top: Frame { offset: 0, payload_bytes: 0 }, entries: 0, hidden_bytes: 0 };
        let mut file = Self::new(folder, id, 0, footer);
        file.size = size.map_err(|error| file.classify(error))?;
        let offset = file.size.saturating_sub(FOOTER_BYTES + frame::OVERHEAD_BYTES as u64);
        let footer = file.read(Frame { offset, payload_bytes: FOOTER_BYTES }, Access::Blocking)?;
        file.footer = Footer::parse(&footer).ok_or_else(|| file.damaged("its format is unknown"))?;
        Ok(file)
    }

    /// The id that it was [created](Folder::create) with.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Its length in bytes.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// The space that its blocks take. It is at least its length, because some file systems count new blocks only later.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.max(self.size)
    }

    /// The number of its rows and tombstones.
    #[must_use]
    pub fn entries(&self) -> u64 {
        self.footer.entries
    }

    /// About the size of its tombstones and of all values that they hide. A row that was only replaced does not count.
    #[must_use]
    pub fn hidden_bytes(&self) -> u64 {
        self.footer.hidden_bytes
    }

    /// Verifies about `bytes` from `offset` on, past the page cache. Returns where to continue: begin at 0, and end at its [size](Self::size).
    ///
    /// # Errors
    ///
    /// [`Error::Damaged`] or [`Error::File`].
    pub fn verify(&self, mut offset: u64, bytes: usize) -> Result<u64, Error> {
        let path = self.folder.path_of(self.id);
        let read =
            |offset, len| storage::read_uncached(&path, offset, len).map_err(|error| self.classify(error));
        let window = read(offset, bytes.max(frame::OVERHEAD_BYTES))?;
        let mut rest = &window[..];
        loop {
            let is_first = rest.len() == window.len();
            if offset >= self.size || (!is_first && rest.len() < frame::OVERHEAD_BYTES) {
                return Ok(offset);
            }
            let frame = Frame::beginning(offset, rest).ok_or_else(|| self.wrong_at(offset))?;
            let size = frame.size_within(self.size).ok_or_else(|| self.wrong_at(offset))?;
            let is_right = match rest.split_off(..size) {
                Some(whole) => frame.check(self.id, whole).is_some(),
                None if is_first => {
                    rest = &[];
                    frame.check(self.id, &read(offset, size)?).is_some()
                }
                None => return Ok(offset),
            };
            if !is_right {
                return Err(self.wrong_at(offset));
            }
            offset = frame.end();
        }
    }

    pub(crate) fn folder(&self) -> &Folder {
        &self.folder
    }

    /// `Some(None)` is a tombstone.
    pub(crate) fn get(
        self: &Arc<Self>,
        key: &[u8],
        hash: KeyHash,
        access: Access<'_>,
    ) -> Result<Option<Option<Value>>, Error> {
        let top = self.top(access)?;
        let part = top.seek(key);
        if !top.positions().contains(&part) || !filter::may_have(&self.filter(top, part, access)?, hash) {
            return Ok(None);
        }
        let index = self.index(top, part, access)?;
        let rows = self.rows(&index, self.seek_within(&index, key, access)?, access)?;
        let (found, body) = rows.entry(self.seek_within(&rows, key, access)?);
        Ok((found == key).then(|| self.value(&rows, body)))
    }

    /// Seeks in a block whose parent has promised a key that is at least this one.
    pub(crate) fn seek_within(&self, block: &Block, key: &[u8], access: Access<'_>) -> Result<usize, Error> {
        Some(block.seek(key))
            .filter(|found| block.positions().contains(found))
            .ok_or_else(|| self.malformed(access))
    }

    pub(crate) fn top(&self, access: Access<'_>) -> Result<&Arc<Block>, Error> {
        if let Some(top) = self.top.get() {
            return Ok(top);
        }
        let top = self.block(self.footer.top, access)?;
        Ok(self.top.get_or_init(|| top))
    }

    pub(crate) fn index(
        &self,
        top: &Block,
        position: usize,
        access: Access<'_>,
    ) -> Result<Arc<Block>, Error> {
        let [frame, _] = frames_of_part(top, position).ok_or_else(|| self.malformed(access))?;
        self.folder.0.indexes.get((self.id, frame.offset), || {
            let index = self.block(frame, access)?;
            let bytes = index.memory_bytes() + CACHE_ENTRY_BYTES;
            Ok((index, bytes))
        })
    }

    pub(crate) fn rows(
        &self,
        index: &Block,
        position: usize,
        access: Access<'_>,
    ) -> Result<Arc<Block>, Error> {
        let (_, Body::Frame(frame)) = index.entry(position) else { return Err(self.malformed(access)) };
        self.block(frame, access)
    }

    /// `None` is a tombstone.
    pub(crate) fn value(self: &Arc<Self>, rows: &Block, body: Body<'_>) -> Option<Value> {
        match body {
            Body::Tombstone => None,
            Body::Frame(frame) => Some(Value::Large(Arc::clone(self), frame)),
            Body::Value(value) => Some(Value::Small(rows.share(value))),
        }
    }

    /// For content that has passed its checksum.
    pub(crate) fn malformed(&self, access: Access<'_>) -> Error {
        access.fail(|| self.damaged("its index does not match its rows"))
    }

    fn filter(&self, top: &Block, position: usize, access: Access<'_>) -> Result<Bytes, Error> {
        let [_, frame] = frames_of_part(top, position).ok_or_else(|| self.malformed(access))?;
        self.folder.0.filters.get((self.id, frame.offset), || {
            let filter = self.read(frame, access)?;
            let bytes = filter.len() + CACHE_ENTRY_BYTES;
            Ok((filter, bytes))
        })
    }

    fn block(&self, frame: Frame, access: Access<'_>) -> Result<Arc<Block>, Error> {
        Block::parse(self.read(frame, access)?).map(Arc::new).ok_or_else(|| self.malformed(access))
    }

    /// Returns the payload.
    fn read(&self, frame: Frame, access: Access<'_>) -> Result<Bytes, Error> {
        let wrong = || access.fail(|| self.wrong_at(frame.offset));
        let size = frame.size_within(self.size).ok_or_else(wrong)?;
        let bytes = Bytes::from(match access {
            Access::Blocking => {
                let read = self.folder.descriptor(self.id).and_then(|file| file.read(frame.offset, size));
                read.map_err(|error| self.classify(error))?
            }
            Access::Cached(bytes_left) => {
                bytes_left.set(bytes_left.get().checked_sub(size).ok_or(Error::WouldBlock)?);
                let file = self.folder.open_descriptor(self.id);
                file.and_then(|file| file.read_cached(frame.offset, size)).ok_or(Error::WouldBlock)?
            }
        });
        Ok(bytes.slice_ref(frame.check(self.id, &bytes).ok_or_else(wrong)?))
    }

    fn classify(&self, error: FileError) -> Error {
        match error.source.kind() {
            ErrorKind::NotFound => Error::Damaged { path: error.path, reason: "it is missing".to_owned() },
            _ if error.is_unreadable() => self.damaged(&error.source.to_string()),
            _ => error.into(),
        }
    }

    fn wrong_at(&self, offset: u64) -> Error {
        self.damaged(&format!("the frame at byte {offset} fails its checksum"))
    }

    fn damaged(&self, reason: &str) -> Error {
        self.folder.suspect(self.id);
        Error::Damaged { path: self.folder.path_of(self.id), reason: reason.to_owned() }
    }
}

impl fmt::Debug for SortedFile {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("SortedFile")
            .field("id", &self.id)
            .field("size", &self.size)
            .finish_non_exhaustive()
    }
}

/// The index and the filter that an entry of the top names.
fn frames_of_part(top: &Block, position: usize) -> Option<[Frame; 2]> {
    let (_, Body::Value(mut places)) = top.entry(position) else { return None };
    let index = Frame { offset: take_number(&mut places)?, payload_bytes: take_number(&mut places)? };
    Some([index, Frame { offset: index.end(), payload_bytes: take_number(&mut places)? }])
}

impl Footer {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        let numbers = [self.top.offset, self.top.payload_bytes, self.entries, self.hidden_bytes];
        [MAGIC, numbers.map(u64::to_le_bytes).as_flattened()].concat()
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let numbers: [[u8; 8]; 4] = bytes.strip_prefix(MAGIC)?.as_chunks().0.try_into().ok()?;
        let [offset, payload_bytes, entries, hidden_bytes] = numbers.map(u64::from_le_bytes);
        Some(Self { top: Frame { offset, payload_bytes }, entries, hidden_bytes })
    }
}

impl Value {
    pub(crate) fn size(&self) -> u64 {
        match self {
            Self::Small(value) => value.len() as u64,
            Self::Large(_, frame) => frame.payload_bytes,
        }
    }

    pub(crate) fn read(&self, access: Access<'_>) -> Result<Bytes, Error> {
        match self {
            Self::Small(value) => Ok(value.clone()),
            Self::Large(file, frame) => file.read(*frame, access),
        }
    }
}

/// Its last byte is the number of the format.
const MAGIC: &[u8] = b"CLKSORT\x01";
const FOOTER_BYTES: u64 = 40;
/// The memory of a cached frame besides its payload.
const CACHE_ENTRY_BYTES: usize = 192;
