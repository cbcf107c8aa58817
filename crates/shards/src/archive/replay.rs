//! Reads the writes that give one shard's rows at a stamp. If segments are merged meanwhile, it continues with those that replace them.

use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use netkernel::host;
use serde::de::DeserializeOwned;

use super::history::{History, Source};
use super::layout::{GroupId, Label, Logged, Object, Segment, unseal};
use super::listing::Listing;
use super::merging::PARTS_MAX;
use super::{Archive, ArchiveError};
use crate::format::rows::{self, Write};

pub(super) struct Replay<'a> {
    archive: &'a Archive,
    source: Source,
    stamp: u64,
    /// The size of the objects that it reads at once.
    bytes_max: u64,
    parts: BoxStream<'a, Result<Batch, ReadFailure>>,
    segments: BoxStream<'a, Result<(Segment, Vec<Logged>), ReadFailure>>,
    unreadable: BTreeSet<Object>,
    /// The last entry that it has given.
    applied: u64,
    is_done: bool,
    /// Of the image, and of the segments that it has listed at its beginning.
    pub(super) bytes_total: u64,
}

/// The writes of one object, and the size that its name accounts for.
pub(super) type Batch = (Vec<Write>, u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unread {
    Missing,
    Damaged,
}

/// Why one attempt to read a point has failed.
pub(super) enum ReadFailure {
    Object(GroupId, Object, Unread),
    /// No segment has this entry any more.
    Entry(GroupId, u64),
    Final(ArchiveError),
}

impl<E: Into<ArchiveError>> From<E> for ReadFailure {
    fn from(error: E) -> Self {
        Self::Final(error.into())
    }
}

impl<'a> Replay<'a> {
    /// It gives these parts of the image, and then the entries.
    pub(super) async fn begin(
        history: &'a History,
        (source, stamp): (Source, u64),
        parts: Vec<u64>,
        bytes_max: u64,
    ) -> Result<Self, ReadFailure> {
        let archive = &history.archive;
        let image = source.chain.image;
        let part = move |number| async move {
            let rows: Vec<(Bytes, Bytes)> =
                archive.require(source.group, Object::Part(image.part(number))).await?;
            let writes = Vec::from_iter(rows.into_iter().map(|(row, value)| (row, Some(value))));
            let bytes = rows::size(&writes) as u64;
            Ok((writes, bytes))
        };
        let mut replay = Self {
            archive,
            source,
            stamp,
            bytes_max,
            parts: stream::iter(parts).map(part).buffered(fitting(PART_BYTES, bytes_max)).boxed(),
            segments: stream::empty().boxed(),
            unreadable: history.unreadable.get(&source.group).cloned().unwrap_or_default(),
            applied: image.base,
            is_done: image.base >= source.chain.end.index,
            bytes_total: image.bytes,
        };
        if !replay.is_done {
            replay.bytes_total = image.bytes.saturating_add(replay.list_segments().await?);
        }
        Ok(replay)
    }

    pub(super) async fn next(&mut self) -> Result<Option<Batch>, ReadFailure> {
        if let Some(batch) = self.parts.next().await {
            return batch.map(Some);
        }
        while !self.is_done {
            match self.segments.next().await {
                Some(Ok((segment, entries))) => return self.apply(segment, &entries).map(Some),
                Some(Err(missing @ ReadFailure::Object(_, object, Unread::Missing))) => {
                    self.unreadable.insert(object);
                    match self.list_segments().await {
                        Ok(_) => host::reached("a reader continues with a merged segment"),
                        Err(ReadFailure::Entry(..)) => return Err(missing),
                        Err(failure) => return Err(failure),
                    }
                }
                Some(Err(failure)) => return Err(failure),
                None => _ = self.list_segments().await?,
            }
        }
        Ok(None)
    }

    fn apply(&mut self, segment: Segment, entries: &[Logged]) -> Result<Batch, ReadFailure> {
        let wanted = self.applied + 1..=self.source.chain.end.index;
        let damaged = |_| ReadFailure::Object(self.source.group, Object::Segment(segment), Unread::Damaged);
        let mut writes = Vec::new();
        for entry in entries.iter().filter(|entry| wanted.contains(&entry.index) && entry.stamp <= self.stamp)
        {
            writes.extend(postcard::from_bytes::<Vec<Write>>(&entry.writes).map_err(damaged)?);
        }
        self.applied = segment.last.index;
        self.is_done = self.ends_with(segment);
        Ok((writes, segment.bytes))
    }

    fn ends_with(&self, segment: Segment) -> bool {
        segment.last.stamp > self.stamp || segment.last.index >= self.source.chain.end.index
    }

    /// Chooses the next segments, a merged one rather than its parts. Returns their size.
    async fn list_segments(&mut self) -> Result<u64, ReadFailure> {
        self.segments = stream::empty().boxed();
        let archive = self.archive;
        let group = self.source.group;
        let mut listing = Listing::after(archive, group, self.applied);
        let mut chosen = Vec::<Segment>::new();
        while let Some(segment) = listing.next_segment().await? {
            let next = chosen.last().map_or(self.applied, |last| last.last.index) + 1;
            if segment.first > next || self.unreadable.contains(&Object::Segment(segment)) {
                continue;
            }
            chosen.truncate(chosen.partition_point(|earlier| earlier.first < segment.first));
            if chosen.last().is_none_or(|last| last.last.index < segment.last.index) {
                chosen.push(segment);
            }
            if self.ends_with(segment) || chosen.len() >= SEGMENTS_MAX {
                break;
            }
        }
        if chosen.is_empty() {
            return Err(ReadFailure::Entry(group, self.applied + 1));
        }
        let bytes = chosen.iter().map(|segment| segment.bytes).fold(0, u64::saturating_add);
        let at_once = reads_at_once(&chosen, self.bytes_max);
        // One large segment must not slow down a thousand small ones.
        let runs = chosen.chunk_by(|one, next| (one.bytes > SMALL_BYTES) == (next.bytes > SMALL_BYTES));
        let read = move |segment| async move {
            Ok((segment, archive.require(group, Object::Segment(segment)).await?))
        };
        let read_run = move |run: Vec<Segment>| {
            let at_once = if run[0].bytes > SMALL_BYTES { at_once } else { READS_MAX };
            stream::iter(run).map(read).buffered(at_once)
        };
        self.segments =
            stream::iter(Vec::from_iter(runs.map(<[Segment]>::to_vec))).flat_map(read_run).boxed();
        Ok(bytes)
    }
}

impl Archive {
    /// The bytes of an object. `None` if it is missing.
    pub(super) async fn fetch(&self, group: GroupId, object: Object) -> Result<Option<Bytes>, ArchiveError> {
        let name = group.name(object);
        match object {
            Object::Image(_) | Object::Segment(Segment { bytes: ..=SMALL_BYTES, .. }) => {
                self.get(&name).await
            }
            Object::Part(_) | Object::Segment(_) => self.get_large(&name).await,
        }
    }

    async fn read<T: DeserializeOwned>(
        &self,
        group: GroupId,
        object: Object,
    ) -> Result<Result<T, Unread>, ArchiveError> {
        let content = self.fetch(group, object).await?.ok_or(Unread::Missing);
        Ok(content.and_then(|content| unseal(&group.name(object), &content).ok_or(Unread::Damaged)))
    }

    pub(super) async fn require<T: DeserializeOwned>(
        &self,
        group: GroupId,
        object: Object,
    ) -> Result<T, ReadFailure> {
        self.read(group, object).await?.map_err(|unread| ReadFailure::Object(group, object, unread))
    }

    pub(super) async fn read_labelled(
        &self,
        group: GroupId,
        segment: Segment,
    ) -> Result<Result<(Vec<Logged>, BTreeSet<Label>), Unread>, ArchiveError> {
        let object = Object::Segment(segment);
        match segment.labels {
            0 => Ok(self.read(group, object).await?.map(|entries| (entries, BTreeSet::new()))),
            _ => self.read(group, object).await,
        }
    }
}

pub(super) fn reads_at_once(segments: &[Segment], bytes_max: u64) -> usize {
    fitting(segments.iter().map(|segment| segment.bytes).max().unwrap_or(0), bytes_max)
}

fn fitting(bytes: u64, bytes_max: u64) -> usize {
    usize::try_from(bytes_max / bytes.max(1)).unwrap_or(READS_MAX).clamp(1, READS_MAX)
}

/// What a node that serves reads at once.
pub(super) const NODE_BYTES: u64 = 8 << 20;
pub(super) const RESTORE_BYTES: u64 = 32 << 20;
/// The usual size of a part, which its name lacks.
const PART_BYTES: u64 = 4 << 20;
/// Reading such an object takes hardly longer than a round trip.
const SMALL_BYTES: u64 = 128 << 10;
const READS_MAX: usize = 32;
/// More than a store that does not merge has between two images.
const SEGMENTS_MAX: usize = 3 * PARTS_MAX;
