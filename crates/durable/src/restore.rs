//! Creating the files of a new store from a backup.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use keyed::Key;
use netkernel::NodeId;
use serde::Serialize;
use shards::rows::{COUNTERS, Counters};
use shards::{Broken, KeyHash, NotFounded, OpenError, Restoring, Settings, ShardId, encode};
use thiserror::Error;

use crate::format::backup::{Contents, FORMAT, MAGIC, NEWEST_FORMAT, Record};
use crate::format::rows::changes::StoredFeed;
use crate::format::rows::collections::{garbage, parse_lease};
use crate::format::rows::streams::{Consumer, Head};
use crate::format::rows::{self, Expiring, Row, reminders as items, turns};
use crate::format::schema::Accepted;
use crate::format::wire::TURN_BYTES_MAX;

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
/// Start that node, and the others without a store. The shards then grow to their replication factor, and accept calls. That
/// is the backup's, unless the settings have chosen one.
///
/// The store is read-only until it is [made writable](crate::Store::make_writable).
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
    let mut rebuilt = Rebuilt::default();
    let mut frames = Frames::begin(backup)?;
    let founded = shards::found(data_dir, node, settings, |files| {
        let mut reported = 0;
        while !rebuilt.is_complete {
            match frames.next() {
                Ok(records) => records.into_iter().try_for_each(|record| rebuilt.add(files, record))?,
                Err(error) => return Ok(Err(error)),
            }
            if let Some(copies) = frames.copies.take() {
                files.inherit_copies(copies);
                rebuilt.contents.copies = Some(copies);
            }
            if rebuilt.is_complete || frames.offset >= reported + PROGRESS_BYTES {
                reported = frames.offset;
                progress(rebuilt.contents);
            }
        }
        Ok(Ok(()))
    });
    match founded {
        Ok(()) => Ok(rebuilt.contents),
        Err(NotFounded::Exists(folder)) => Err(RestoreError::Exists { folder }),
        Err(NotFounded::Open(error)) => Err(error.into()),
        Err(NotFounded::Rows(error)) => Err(error),
    }
}

/// Reads and verifies frames.
pub(crate) struct Frames<R> {
    pub(crate) input: R,
    hasher: blake3::Hasher,
    /// The end of the last frame that was sound.
    offset: u64,
    /// The replication factor, if the last frame had it.
    copies: Option<u8>,
}

impl<R: Read> Frames<R> {
    pub(crate) fn begin(input: R) -> Result<Self, RestoreError> {
        let mut frames = Self { input, hasher: blake3::Hasher::new(), offset: 0, copies: None };
        match frames.read(MAGIC.len()) {
            Ok(magic) if magic == MAGIC => {}
            Ok(_) | Err(RestoreError::Damaged { .. }) => return Err(RestoreError::Foreign),
            Err(error) => return Err(error),
        }
        match frames.number()? {
            FORMAT..=NEWEST_FORMAT => Ok(frames),
            format => Err(RestoreError::NewerFormat { format }),
        }
    }

    pub(crate) fn next(&mut self) -> Result<Vec<Record>, RestoreError> {
        let length = usize::try_from(self.number()?).ok().filter(|length| *length <= FRAME_BYTES_MAX);
        let frame = self.read(length.ok_or_else(|| self.damaged("a frame is too long"))?)?;
        let hash = self.hasher.finalize();
        if self.read(blake3::OUT_LEN)? != hash.as_bytes() {
            return Err(self.damaged("a checksum does not match"));
        }
        let (records, trailer): (Vec<Record>, _) =
            postcard::take_from_bytes(&frame).map_err(|_| self.damaged("a record is malformed"))?;
        self.copies = postcard::from_bytes(trailer).unwrap_or_default();
        let mut later = records.iter().rev().enumerate();
        if later.any(|(after, record)| matches!(record, Record::End { next_number } if after > 0 || *next_number > NUMBER_MAX)) {
            return Err(self.damaged("its end is malformed"));
        }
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
#[derive(Default)]
struct Rebuilt {
    keys: BTreeMap<ShardId, u64>,
    /// The consumers of each stream.
    streams: BTreeMap<String, BTreeSet<String>>,
    heads: BTreeMap<(String, ShardId), Head>,
    /// The highest version of each feed.
    feeds: BTreeMap<String, u64>,
    schemas: BTreeMap<String, Accepted>,
    contents: Contents,
    is_complete: bool,
}

impl Rebuilt {
    fn add(&mut self, files: &mut Restoring<'_>, record: Record) -> Result<(), Broken> {
        self.contents.count(&record);
        let has_failed = matches!(
            &record,
            Record::Reminder { reminder: item, .. } | Record::Message { message: item, .. } if item.failures > 0
        );
        let (key, row, value, index) = match record {
            Record::State { key, life_ms, state } => {
                *self.keys.entry(files.store().shard_of(key.as_str())).or_default() += 1;
                let row = turns::state(key.as_str());
                let index = life_ms.map(|life_ms| rows::expiry(life_ms, &row));
                (key, row, encode(&Expiring { expires_ms: life_ms, value: state }), index)
            }
            Record::Reminder { key, name, reminder } => {
                let row = items::reminder(&key, &name);
                (key, row.clone(), encode(&reminder), Some(items::due(reminder.due_ms, &row)))
            }
            Record::Message { key, message } => {
                let row = items::message(&key, self.contents.messages);
                (key, row.clone(), encode(&message), Some(items::due(message.due_ms, &row)))
            }
            Record::IdempotencyKey { key, name, life_ms, receipt } => {
                receipt_row(key, &name, life_ms, receipt)
            }
            Record::SignedIdempotencyKey { key, name, life_ms, receipt, types } => {
                receipt_row(key, &name, life_ms, (receipt, turns::Origin::Unknown, types))
            }
            Record::Element { key, suffix, value } => {
                let row = rows::of_key(Row::Element, &key, &[&suffix]);
                match parse_lease(&row).and_then(|_| postcard::from_bytes::<Expiring<u64>>(&value).ok()) {
                    // Its put-back has ended with the old store.
                    Some(lease) => {
                        let index = rows::expiry(0, &row);
                        (key, row, encode(&Expiring { expires_ms: Some(0), ..lease }), Some(index))
                    }
                    None => (key, row, value, None),
                }
            }
            Record::Garbage { key, from, until } => {
                let (row, value) = garbage(
                    &rows::of_key(Row::Element, &key, &[&from]),
                    rows::of_key(Row::Element, &key, &[&until]),
                );
                (key, row, value.unwrap_or_default(), None)
            }
            Record::Stream { name, consumers } => {
                self.streams.entry(name).or_default().extend(consumers);
                return Ok(());
            }
            Record::Feed { name, version } => {
                let highest = self.feeds.entry(name).or_default();
                *highest = version.max(*highest);
                return Ok(());
            }
            Record::Event { stream, event } => {
                let (key, shard) = (event.key.clone(), files.store().shard_of(event.key.as_str()));
                let (row, value) =
                    self.heads.entry((stream.clone(), shard)).or_default().append(&stream, event);
                (key, row, value.unwrap_or_default(), None)
            }
            Record::Tombstone { hash, scope, life_ms, number } => {
                return add_tombstone(
                    files,
                    KeyHash(hash),
                    scope,
                    &Expiring { expires_ms: life_ms, value: number },
                );
            }
            Record::Schema { name, accepted } => {
                self.schemas.entry(name).or_default().merge(accepted);
                return Ok(());
            }
            Record::End { next_number } => return self.end(files, next_number),
        };
        let shard = files.store().shard_of(key.as_str());
        for index in index.into_iter().chain(has_failed.then(|| items::failing(&row))) {
            files.insert(shard, index, Bytes::new())?;
        }
        files.insert(shard, row, value)
    }

    fn end(&mut self, files: &mut Restoring<'_>, next_number: u64) -> Result<(), Broken> {
        let next_number =
            next_number.max(self.contents.messages + 1).saturating_add(files.store().skipped_numbers());
        for shard in 0..files.store().shards {
            let counters = Counters {
                next_number,
                keys: self.keys.get(&shard).copied().unwrap_or(0),
                ..Counters::default()
            };
            files.insert(shard, COUNTERS, encode(&counters))?;
            for (name, accepted) in &self.schemas {
                let (row, value) = rows::schemas::write(name, accepted);
                files.insert(shard, row, value.unwrap_or_default())?;
            }
            for (stream, consumers) in &self.streams {
                let mut head = self.heads.remove(&(stream.clone(), shard)).unwrap_or_default();
                head.consumers = consumers.iter().map(|name| (name.clone(), Consumer::default())).collect();
                head.feed =
                    self.feeds.get(stream).map(|&version| StoredFeed { version, ..StoredFeed::default() });
                let (row, value) = head.write(stream);
                files.insert(shard, row, value.unwrap_or_default())?;
            }
        }
        self.is_complete = true;
        Ok(())
    }
}

fn add_tombstone(
    files: &mut Restoring<'_>,
    hash: KeyHash,
    scope: u64,
    number: &Expiring<u64>,
) -> Result<(), Broken> {
    let (shard, row) = (files.store().founding_shard(hash), turns::tombstone(hash, scope));
    if let Some(expires_ms) = number.expires_ms {
        files.insert(shard, rows::expiry(expires_ms, &row), Bytes::new())?;
    }
    files.insert(shard, row, encode(number))
}

/// The key, the row and the value of a receipt, and its row in the index of expiries.
fn receipt_row(
    key: Key,
    name: &str,
    life_ms: u64,
    value: impl Serialize,
) -> (Key, Bytes, Bytes, Option<Bytes>) {
    let row = turns::named_receipt(&key, name);
    let index = rows::expiry(life_ms, &row);
    (key, row, encode(&Expiring { expires_ms: Some(life_ms), value }), Some(index))
}

const FRAME_BYTES_MAX: usize = 8 * TURN_BYTES_MAX;
/// The restored store must have room to count on.
const NUMBER_MAX: u64 = 1 << 62;
const PROGRESS_BYTES: u64 = 8 << 20;
