//! The states and rows of some kinds, from a backup or an archive. It is for the command line, and needs none of a program's types.
//!
//! Both sources give [`Piece`]s in an order of their own. Sorted by key and suffix, each state precedes its rows.

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::ControlFlow;
use std::time::SystemTime;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use serde::de::DeserializeOwned;
use shards::rows::Span;
use shards::{History, KeyHash, Replayed, Transfer, encode};
use values::stored::{self, Tree, Value};

use crate::error::Error;
use crate::foreign;
use crate::format::backup::Record;
use crate::format::encoding::layout::Layout;
use crate::format::encoding::{self, ordered};
use crate::format::registers::Register;
use crate::format::rows::collections::Header;
use crate::format::rows::transactions::{Prepared, decision};
use crate::format::rows::{self, Expiring, Row, Write, turns};
pub use crate::format::selection::Selection;
use crate::import::registers;
use crate::past::PastError;
use crate::restore::{Frames, RestoreError};

/// A state, or a row of a collection. It replaces any earlier piece with its key and suffix.
#[derive(Debug)]
pub struct Piece {
    /// With its kind.
    pub key: Key,
    /// It is empty for a state.
    pub suffix: Bytes,
    /// It is empty for a deletion.
    pub value: Bytes,
}

/// Reads and verifies a backup.
pub struct BackupReader<R> {
    frames: Frames<R>,
    is_complete: bool,
}

impl<R: Read> BackupReader<R> {
    /// Reads the beginning.
    ///
    /// # Errors
    ///
    /// [`RestoreError`]
    pub fn begin(input: R) -> Result<Self, RestoreError> {
        Ok(Self { frames: Frames::begin(input)?, is_complete: false })
    }

    /// The selected pieces of the next [chunk](crate::Backup::chunk).
    ///
    /// # Errors
    ///
    /// [`RestoreError`]
    pub fn pieces(&mut self, selection: &Selection) -> Result<Vec<Piece>, RestoreError> {
        let records = self.frames.next()?;
        self.is_complete = matches!(records.last(), Some(Record::End { .. }));
        let piece = |record| match record {
            Record::State { key, state, .. } if selection.has_state_of(&key) => {
                Some(Piece { key, suffix: Bytes::new(), value: encode(&state) })
            }
            Record::Element { key, suffix, value } if selection.has_rows_of(&key) && !suffix.is_empty() => {
                Some(Piece { key, suffix, value })
            }
            _ => None,
        };
        Ok(records.into_iter().filter_map(piece).collect())
    }

    /// Whether it has read the last chunk.
    pub fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Its input.
    pub fn input(&mut self) -> &mut R {
        &mut self.frames.input
    }
}

impl<R> std::fmt::Debug for BackupReader<R> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("BackupReader").field("is_complete", &self.is_complete).finish_non_exhaustive()
    }
}

/// What [`read_archive`] has read.
#[derive(Debug)]
pub enum Archived {
    /// All earlier pieces are void.
    Restart,
    /// The next pieces, and how much has been read.
    Pieces(Vec<Piece>, Transfer),
}

/// Gives `reader` the selected pieces as of a time, or of the latest point. Returns the point.
///
/// # Errors
///
/// [`PastError`]
pub async fn read_archive(
    history: &History,
    time: Option<SystemTime>,
    selection: &Selection,
    reader: &mut (dyn FnMut(Archived) -> ControlFlow<()> + Send),
) -> Result<SystemTime, PastError> {
    let decisions =
        Span::new(Bytes::from_static(Row::Decision.prefix()), rows::end_of(Row::Decision.prefix()));
    let spans = [
        selection.plain_spans(Row::State),
        selection.plain_spans(Row::Prepared),
        selection.element_spans(),
        vec![decisions],
    ];
    // The prepared turns and decisions of the transactions that were running.
    let (mut running, mut transfer) = (BTreeMap::<(u16, Bytes), Bytes>::new(), Transfer::default());
    let mut is_ended = false;
    let mut read = |replayed| {
        let Replayed::Writes(route, writes, so_far) = replayed else {
            running.clear();
            return reader(Archived::Restart);
        };
        let mut pieces = Vec::new();
        for (row, value) in writes {
            match (Row::of(&row), value) {
                (Some(Row::Prepared | Row::Decision), Some(value)) => {
                    _ = running.insert((route.shard, row), value);
                }
                (Some(Row::Prepared | Row::Decision), None) => _ = running.remove(&(route.shard, row)),
                (_, value) => pieces.extend(piece((row, value), selection)),
            }
        }
        pieces.retain(|piece| route.owns(KeyHash::of(piece.key.as_str())));
        transfer = so_far;
        let flow = reader(Archived::Pieces(pieces, transfer));
        is_ended = flow.is_break();
        flow
    };
    let time = history.replay(time, spans.concat(), &mut read).await?;
    if !is_ended {
        let pieces = committed_writes(&running)?.into_iter().filter_map(|write| piece(write, selection));
        let _last = reader(Archived::Pieces(pieces.collect(), transfer));
    }
    Ok(time)
}

/// The writes of the prepared turns whose transactions had committed. A restored store would apply them.
fn committed_writes(running: &BTreeMap<(u16, Bytes), Bytes>) -> Result<Vec<Write>, Error> {
    let mut writes = Vec::new();
    for (_, value) in running.iter().filter(|((_, row), _)| Row::of(row) == Some(Row::Prepared)) {
        let Prepared { attempt, record, .. } = decode(value)?;
        if running.contains_key(&(attempt.home, decision(attempt.id))) {
            netkernel::host::reached("an exported key was in a committed transaction");
            writes.extend(record.writes);
        }
    }
    Ok(writes)
}

fn piece((row, value): Write, selection: &Selection) -> Option<Piece> {
    let value = value.unwrap_or_default();
    if let Some(key) = turns::parse_state(&row) {
        // What is malformed is passed on, and reported if it is the key's last state.
        let state = postcard::take_from_bytes::<Expiring<()>>(&value).map_or(&value[..], |(_, state)| state);
        let value = value.slice_ref(state);
        return selection.has_state_of(&key).then(|| Piece { key, suffix: Bytes::new(), value });
    }
    let (key, suffix) = rows::parse_keyed(&row).filter(|_| Row::of(&row) == Some(Row::Element))?;
    let suffix = row.slice_ref(suffix);
    (selection.has_rows_of(&key) && !suffix.is_empty()).then_some(Piece { key, suffix, value })
}

/// A state, or the value of a register, without its type.
#[derive(Debug)]
pub struct State {
    /// Of its type.
    pub tag: String,
    /// Of its type.
    pub version: u32,
    /// Its fields. A collection is its header there.
    pub tree: Tree,
    /// The same in CBOR.
    pub cbor: Bytes,
    collections: Vec<(String, Header)>,
}

/// A row of a collection without its type.
#[derive(Debug)]
pub struct Element<'a> {
    /// The path of the collection's field.
    pub field: &'a str,
    /// The key or the number, in JSON.
    pub key: String,
    /// The value.
    pub value: Tree,
}

impl State {
    /// Decodes the value of a piece.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if it has no field names.
    pub fn decode(value: &[u8]) -> Result<Self, Error> {
        let stored: Tagged = decode(value)?;
        let (stored, cbor) = match stored.is::<Register>() {
            true => registers::untyped(&stored).map_err(Error::invalid)?,
            false => {
                let cbor = named(&stored)?;
                (stored, cbor)
            }
        };
        let cbor = cbor.ok_or_else(|| {
            Error::invalid("its state was stored without field names: it gets them with its next change")
        })?;
        let mut state = Self::of(encoding::tag_of(&stored), stored.version.into(), cbor)?;
        if state.tag == foreign::TAG {
            state.version = foreign::unwrap(&mut state.tree);
        }
        Ok(state)
    }

    /// A state that its type has written in CBOR.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if it is malformed.
    pub fn of(tag: &str, version: u32, cbor: Bytes) -> Result<Self, Error> {
        let tree = stored::decode(&cbor).map_err(Error::invalid)?;
        let collections = if Header::may_be_in(&cbor) { Header::all_in(&tree) } else { Vec::new() };
        Ok(Self { tag: tag.to_owned(), version, tree, cbor, collections })
    }

    /// The paths of its collections' fields.
    pub fn collections(&self) -> impl Iterator<Item = &str> {
        self.collections.iter().map(|(field, _)| field.as_str())
    }

    /// Decodes a piece of this key. `None` if it was waiting to be deleted.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if it is malformed.
    pub fn element(&self, suffix: &[u8], value: &[u8]) -> Result<Option<Element<'_>>, Error> {
        let (id, key) = suffix.split_first_chunk().ok_or_else(malformed)?;
        let id = u64::from_be_bytes(*id);
        let Some((field, header)) = self.collections.iter().find(|(_, header)| header.id() == id) else {
            return Ok(None);
        };
        let mut span = ordered::all();
        header.clamp(&mut span);
        if key < &span.from[..] || key >= &span.until[..] {
            return Ok(None);
        }
        let (key, _) = ordered::decode::<Value>(key).map_err(Error::invalid)?;
        Ok(Some(Element {
            field,
            key: key.key_text(),
            value: stored::decode(value).map_err(Error::invalid)?,
        }))
    }
}

/// In CBOR. `None` if it has no field names.
fn named(stored: &Tagged) -> Result<Option<Bytes>, Error> {
    Ok(match Layout::detach(stored).map_err(Error::invalid)? {
        Some((layout, plain)) => layout.signature().to_cbor(&plain.body).map(Bytes::from),
        None if encoding::is_named(stored) => Some(stored.body.clone()),
        None => values::body::in_body(&stored.body).map(|named| stored.body.slice_ref(named)),
    })
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, Error> {
    postcard::from_bytes(value).map_err(|_| malformed())
}

fn malformed() -> Error {
    Error::invalid("this release cannot read a stored row")
}
