//! Creating the files of a new store from a backup.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use netkernel::{NodeId, host};
use thiserror::Error;

use super::{Contents, FORMAT, MAGIC, Record};
use crate::disk::{self, Layer, Restoring};
use crate::error::OpenError;
use crate::rows::{self, Counters, Expiring};
use crate::settings::Settings;
use crate::wire::{Identity, ShardId, StoreInfo, TURN_BYTES_MAX, encode};

/// Why a backup was not restored. No store was created in the data directory.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The data directory has a store.
    #[error("{} already has a durable store: restore into an empty data directory", folder.display())]
    Exists {
        /// The store's folder.
        folder: PathBuf,
    },
    /// The input is not a backup of a durable store.
    #[error("this is not a backup of a durable store")]
    Foreign,
    /// A newer release wrote the backup.
    #[error("the backup has format {format}, which a newer release wrote")]
    NewerFormat {
        /// Its format.
        format: u32,
    },
    /// The backup is truncated, or fails its checksum.
    #[error("the backup is damaged after byte {offset}: {reason}")]
    Damaged {
        /// The backup is intact up to this offset.
        offset: u64,
        /// The reason.
        reason: &'static str,
    },
    /// The input cannot be read.
    #[error("cannot read the backup: {0}")]
    Read(#[source] io::Error),
    /// A setting is out of range, or the files cannot be written.
    #[error(transparent)]
    Open(#[from] OpenError),
}

/// Founds a new store from a backup, in the data directory of the node `node`, which must not be running. It blocks.
///
/// Start that node, and the others without a store. The shards then grow to their replication factor, and accept calls.
///
/// # Errors
///
/// [`RestoreError`]
pub fn restore(
    backup: impl Read,
    data_dir: &Path,
    node: &NodeId,
    settings: &Settings,
    mut progress: impl FnMut(Contents),
) -> Result<Contents, RestoreError> {
    settings.check()?;
    let folder = disk::folder_in(data_dir);
    if disk::has_files(&folder) {
        return Err(RestoreError::Exists { folder });
    }
    let mut frames = Frames::begin(backup)?;
    let store = StoreInfo { id: host::random(), shards: settings.shards, copies: settings.copies };
    let (mut rows, mut failure) = (Rebuilt::new(store), None);
    let created = Restoring::create(&folder, node, store, |file| {
        while !rows.is_complete {
            match frames.next() {
                Ok(records) => records.into_iter().for_each(|record| rows.add(record)),
                Err(error) => return Ok(failure.replace(error).is_some()),
            }
            if rows.is_complete || rows.bytes >= COMMIT_BYTES {
                file.write(&std::mem::take(&mut rows.unwritten))?;
                rows.bytes = 0;
                progress(rows.contents);
            }
        }
        Ok(true)
    });
    failure.map_or(Ok(()), Err)?;
    created?;
    Ok(rows.contents)
}

/// Reads and verifies frames.
struct Frames<R> {
    input: R,
    hasher: blake3::Hasher,
    /// The end of the last frame that was sound.
    offset: u64,
}

impl<R: Read> Frames<R> {
    fn begin(input: R) -> Result<Self, RestoreError> {
        let mut frames = Self { input, hasher: blake3::Hasher::new(), offset: 0 };
        match frames.read(MAGIC.len()) {
            Ok(magic) if magic == MAGIC => {}
            Ok(_) | Err(RestoreError::Damaged { .. }) => return Err(RestoreError::Foreign),
            Err(error) => return Err(error),
        }
        match frames.number()? {
            FORMAT => Ok(frames),
            format => Err(RestoreError::NewerFormat { format }),
        }
    }

    fn next(&mut self) -> Result<Vec<Record>, RestoreError> {
        let length = usize::try_from(self.number()?).ok().filter(|length| *length <= FRAME_BYTES_MAX);
        let frame = self.read(length.ok_or_else(|| self.damaged("a frame is too long"))?)?;
        let hash = self.hasher.finalize();
        if self.read(blake3::OUT_LEN)? != hash.as_bytes() {
            return Err(self.damaged("a checksum does not match"));
        }
        let records: Vec<Record> =
            postcard::from_bytes(&frame).map_err(|_| self.damaged("a record is malformed"))?;
        self.offset = self.hasher.count();
        if matches!(records.last(), Some(Record::End { .. })) && self.read(1).is_ok() {
            return Err(self.damaged("data follows the end of the backup"));
        }
        Ok(records)
    }

    fn number(&mut self) -> Result<u32, RestoreError> {
        Ok(u32::from_le_bytes(self.read(4)?.try_into().expect("four bytes were read")))
    }

    fn read(&mut self, length: usize) -> Result<Vec<u8>, RestoreError> {
        let mut bytes = vec![0; length];
        self.input.read_exact(&mut bytes).map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof => self.damaged("it is truncated"),
            _ => RestoreError::Read(error),
        })?;
        self.hasher.update(&bytes);
        Ok(bytes)
    }

    fn damaged(&self, reason: &'static str) -> RestoreError {
        RestoreError::Damaged { offset: self.offset, reason }
    }
}

/// Turns records into the rows of new shards, whose time begins at 0.
struct Rebuilt {
    store: StoreInfo,
    unwritten: BTreeMap<ShardId, Layer>,
    bytes: usize,
    keys: BTreeMap<ShardId, u64>,
    contents: Contents,
    is_complete: bool,
}

impl Rebuilt {
    fn new(store: StoreInfo) -> Self {
        let (unwritten, keys, contents) = Default::default();
        Self { store, unwritten, bytes: 0, keys, contents, is_complete: false }
    }

    fn add(&mut self, record: Record) {
        self.contents.count(&record);
        let has_failed = matches!(
            &record,
            Record::Reminder { reminder: item, .. } | Record::Message { message: item, .. } if item.failures > 0
        );
        let (key, row, value, index) = match record {
            Record::State { key, life_ms, state } => {
                *self.keys.entry(self.store.shard_of(&key)).or_default() += 1;
                let row = rows::state(key.as_str());
                let index = life_ms.map(|life_ms| rows::expiry(life_ms, &row));
                (key, row, encode(&Expiring { expires_ms: life_ms, value: state }), index)
            }
            Record::Reminder { key, name, reminder } => {
                let row = rows::reminder(&key, &name);
                (key, row.clone(), encode(&reminder), Some(rows::due(reminder.due_ms, &row)))
            }
            Record::Message { key, message } => {
                let row = rows::message(&key, self.contents.messages);
                (key, row.clone(), encode(&message), Some(rows::due(message.due_ms, &row)))
            }
            Record::IdempotencyKey { key, name, life_ms, receipt } => {
                let row = rows::receipt(&key, &Identity::Named(name));
                let value = encode(&Expiring { expires_ms: Some(life_ms), value: receipt });
                (key, row.clone(), value, Some(rows::expiry(life_ms, &row)))
            }
            Record::End { next_number } => return self.end(next_number),
        };
        let rows = self.unwritten.entry(self.store.shard_of(&key)).or_default();
        self.bytes += 2 * row.len() + value.len();
        rows.extend(index.map(|index| (index, Some(Bytes::new()))));
        rows.extend(has_failed.then(|| (rows::failing(&row), Some(Bytes::new()))));
        rows.insert(row, Some(value));
    }

    fn end(&mut self, next_number: u64) {
        // The old store has given out higher versions since. A client that still holds one must not match by chance.
        let next_number = next_number.max(self.contents.messages + 1).saturating_add(1 << 32);
        for shard in 0..self.store.shards {
            let counters = Counters {
                next_number,
                keys: self.keys.get(&shard).copied().unwrap_or(0),
                ..Counters::default()
            };
            self.unwritten.entry(shard).or_default().insert(rows::COUNTERS, Some(encode(&counters)));
        }
        self.is_complete = true;
    }
}

const FRAME_BYTES_MAX: usize = 8 * TURN_BYTES_MAX;
const COMMIT_BYTES: usize = 8 << 20;
