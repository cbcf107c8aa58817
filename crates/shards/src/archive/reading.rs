//! Reading an archive's objects: to restore a store, to verify them, or to find the rows of a few keys.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use netkernel::NodeId;

use super::history::{History, Period, Source};
use super::layout::{GroupId, Logged, Object, unseal};
use super::{ArchiveError, REQUESTS_AT_ONCE};
use crate::disk::{Layer, NewFiles, NotFounded};
use crate::error::OpenError;
use crate::format::rows::{self, Counters, Span, Write};
use crate::format::{Factor, Route, ShardId, StoreInfo, VERSION, encode};
use crate::settings::Settings;

/// How much of an archive has been read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transfer {
    /// So far.
    pub bytes: u64,
    /// In the end.
    pub bytes_total: u64,
}

/// A store that was [restored](History::restore).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Restored {
    /// The point.
    pub time: SystemTime,
    /// Its stored keys.
    pub keys: u64,
    /// It has the shards of that time.
    pub shards: usize,
    /// Its replication factor.
    pub copies: u8,
}

/// What [`History::verify`] has found.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Verified {
    /// How many objects were read.
    pub objects: u64,
    /// The names of those that fail their checksum.
    pub damaged: Vec<String>,
    /// What can be restored without them.
    pub periods: Vec<Period>,
}

/// Some rows of a store at one point, from [`History::rows`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PastRows {
    /// The point.
    pub time: SystemTime,
    /// The rows of each shard. They may include some that it had given away in a split.
    pub shards: BTreeMap<Route, BTreeMap<Bytes, Bytes>>,
}

/// Why one attempt to read a point has failed.
enum ReadFailure {
    Damaged(GroupId, Object),
    Final(ArchiveError),
}

impl<E: Into<ArchiveError>> From<E> for ReadFailure {
    fn from(error: E) -> Self {
        Self::Final(error.into())
    }
}

/// The writes of one object, and the size that its name accounts for.
type Batch = (Vec<Write>, u64);

impl History {
    /// Founds a new store as this one was at a time, or at the latest point, in the data directory of a node that is not running.
    ///
    /// Start that node, and the others without a store. Of the settings it takes a replication factor that was chosen, and
    /// [`read_only`](Settings::read_only).
    ///
    /// # Errors
    ///
    /// [`ArchiveError`]. No store was created.
    pub async fn restore(
        &self,
        time: Option<SystemTime>,
        (data_dir, node): (&Path, &NodeId),
        settings: &Settings,
        mut progress: impl FnMut(Transfer) + Send,
    ) -> Result<Restored, ArchiveError> {
        settings.check()?;
        let (stamp, mut history) = (self.find(time)?, self.clone());
        loop {
            match history.restore_once(stamp, (data_dir, node), settings, &mut progress).await {
                Ok(restored) => return Ok(restored),
                Err(failure) => history.skip_damaged(failure, stamp)?,
            }
        }
    }

    async fn restore_once(
        &self,
        stamp: u64,
        (data_dir, node): (&Path, &NodeId),
        settings: &Settings,
        progress: &mut (dyn FnMut(Transfer) + Send),
    ) -> Result<Restored, ReadFailure> {
        let sources = self.sources(stamp).expect("the stamp can be restored");
        let store = StoreInfo { id: netkernel::host::random(), ..self.store };
        // Rows name the generations of other shards.
        let generations =
            Vec::from_iter(sources.iter().map(|source| (source.group.shard, source.group.generation)));
        let (data_dir, node) = (data_dir.to_owned(), node.clone());
        let mut files =
            match blocking(move || NewFiles::create(&data_dir, &node, store, &generations)).await? {
                Ok(files) => files,
                Err(NotFounded::Exists(folder)) => return Err(ArchiveError::Exists { folder }.into()),
                Err(NotFounded::Open(error) | NotFounded::Rows(error)) => return Err(error.into()),
            };
        let bytes_total = sources.iter().map(|source| self.bytes(source, stamp)).fold(0, u64::saturating_add);
        let (mut transfer, mut keys, mut factor) = (Transfer { bytes: 0, bytes_total }, 0, None);
        let mut version = FIRST_VERSION;
        for source in &sources {
            let (shard, mut own) = (source.route.shard, Layer::new());
            let mut batches = self.replay(source, stamp, Vec::from_iter(0..source.chain.image.parts));
            while let Some(batch) = batches.next().await {
                let (mut writes, bytes) = batch?;
                own.extend(writes.extract_if(.., |(row, _)| OWN_ROWS.contains(row)));
                files = write(files, shard, writes).await?;
                transfer.bytes = bytes_total.min(transfer.bytes.saturating_add(bytes));
                progress(transfer);
            }
            let mut counters: Counters = decoded(&own, &rows::COUNTERS).unwrap_or_default();
            counters.next_number = counters.next_number.saturating_add(store.skipped_numbers());
            keys = counters.keys.saturating_add(keys);
            version = version.max(decoded(&own, &rows::VERSION).unwrap_or(version));
            factor = factor.max(decoded::<Factor>(&own, &rows::FACTOR));
            files = write(files, shard, vec![(rows::COUNTERS, Some(encode(&counters)))]).await?;
        }
        files.inherit_copies(factor.map_or(store.copies, |factor| factor.copies), settings);
        if version > VERSION {
            return Err(ArchiveError::NewerFormat { location: self.archive.to_string() }.into());
        }
        // Not the newest, so that the release which has written the rows can open the files.
        files.upgrade_to(version);
        let (copies, is_read_only) = (files.store().copies, settings.is_read_only);
        blocking(move || files.finish(is_read_only)).await??;
        Ok(Restored { time: self.time_of(stamp), keys, shards: sources.len(), copies })
    }

    /// The rows within some spans, as they were at a time. `spans` gets each shard of that time.
    ///
    /// It reads the shard's log since its last image before that time, and the parts of the image that it needs.
    ///
    /// # Errors
    ///
    /// [`ArchiveError`], also if the rows take more than 128 MiB.
    pub async fn rows(
        &self,
        time: SystemTime,
        spans: &(dyn Fn(Route) -> Vec<Span> + Sync),
    ) -> Result<PastRows, ArchiveError> {
        let (stamp, mut history) = (self.find(Some(time))?, self.clone());
        loop {
            match history.rows_once(stamp, spans).await {
                Ok(shards) => return Ok(PastRows { time: self.time_of(stamp), shards }),
                Err(failure) => history.skip_damaged(failure, stamp)?,
            }
        }
    }

    async fn rows_once(
        &self,
        stamp: u64,
        spans: &(dyn Fn(Route) -> Vec<Span> + Sync),
    ) -> Result<BTreeMap<Route, BTreeMap<Bytes, Bytes>>, ReadFailure> {
        let (mut shards, mut bytes) = (BTreeMap::new(), 0);
        for source in self.sources(stamp).expect("the stamp can be restored") {
            let (wanted, mut found) = (Wanted::new(spans(source.route)), BTreeMap::<Bytes, Bytes>::new());
            if !wanted.0.is_empty() {
                let firsts = self.read(source.group, Object::Image(source.chain.image)).await?;
                let mut batches = self.replay(&source, stamp, wanted.parts(firsts));
                while let Some(batch) = batches.next().await {
                    for (row, value) in batch?.0.into_iter().filter(|(row, _)| wanted.has(row)) {
                        bytes -= found.remove(&row).map_or(0, |old| ROW_BYTES + row.len() + old.len());
                        if let Some(value) = value {
                            bytes += ROW_BYTES + row.len() + value.len();
                            found.insert(row, value);
                        }
                    }
                    if bytes > ROWS_BYTES_MAX {
                        return Err(ArchiveError::TooLarge { bytes_max: ROWS_BYTES_MAX }.into());
                    }
                }
            }
            shards.insert(source.route, found);
        }
        Ok(shards)
    }

    /// Reads every object, and checks it against its name and checksum.
    ///
    /// # Errors
    ///
    /// [`ArchiveError::Unusable`]
    pub async fn verify(&self, mut progress: impl FnMut(Transfer) + Send) -> Result<Verified, ArchiveError> {
        let listed =
            self.groups.iter().flat_map(|(id, group)| group.objects.objects().map(|object| (*id, object)));
        let objects = Vec::from_iter(listed);
        let size = |object| match object {
            Object::Segment(segment) => segment.bytes,
            Object::Image(image) => image.bytes,
            Object::Part(_) => 0,
        };
        let bytes_total = objects.iter().map(|(_, object)| size(*object)).fold(0, u64::saturating_add);
        let read = async |(group, object): (GroupId, Object)| {
            let name = group.name(object);
            let content = self.archive.get(&name).await?;
            let is_damaged = content.as_ref().is_some_and(|content| unseal::<()>(&name, content).is_none());
            Ok::<_, ArchiveError>((group, object, content.map(|content| content.len() as u64), is_damaged))
        };
        let (mut sound, mut bytes) = (self.clone(), 0);
        let mut verified = Verified { objects: 0, damaged: Vec::new(), periods: Vec::new() };
        let mut reads = stream::iter(objects).map(read).buffered(REQUESTS_AT_ONCE).boxed();
        while let Some(outcome) = reads.next().await {
            let (group, object, size, is_damaged) = outcome?;
            // The store may have pruned one that has vanished.
            if is_damaged || size.is_none() {
                sound.forget(group, object);
            }
            verified.objects += u64::from(size.is_some());
            verified.damaged.extend(is_damaged.then(|| group.name(object)));
            bytes += size.unwrap_or(0);
            progress(Transfer { bytes: bytes.min(bytes_total), bytes_total });
        }
        Ok(Verified { periods: sound.periods(), ..verified })
    }

    /// Reads a shard's image, and the entries that make it exact.
    pub(super) async fn check_image(&self, source: &Source) -> Result<(), ArchiveError> {
        let image = source.chain.image;
        let mut batches = self.replay(source, image.last.stamp, Vec::from_iter(0..image.parts));
        while let Some(batch) = batches.next().await {
            match batch {
                Ok(_) => {}
                Err(ReadFailure::Final(error)) => return Err(error),
                Err(ReadFailure::Damaged(group, object)) => {
                    let mut sound = self.clone();
                    sound.forget(group, object);
                    return Err(ArchiveError::Damaged {
                        object: group.name(object),
                        nearest: sound.nearest(image.last.stamp),
                    });
                }
            }
        }
        Ok(())
    }

    /// Succeeds if another image or segment can stand in for a damaged object.
    fn skip_damaged(&mut self, failure: ReadFailure, stamp: u64) -> Result<(), ArchiveError> {
        let (group, object) = match failure {
            ReadFailure::Damaged(group, object) => (group, object),
            ReadFailure::Final(error) => return Err(error),
        };
        self.forget(group, object);
        let object = group.name(object);
        if self.sources(stamp).is_none() {
            return Err(ArchiveError::Damaged { object, nearest: self.nearest(stamp) });
        }
        tracing::warn!(object, "an object of the archive is damaged or missing; reading others in its place");
        Ok(())
    }

    fn bytes(&self, Source { group, chain, .. }: &Source, stamp: u64) -> u64 {
        let segments = self.groups[group].objects.segments_after(chain.image, stamp);
        segments.iter().map(|segment| segment.bytes).fold(chain.image.bytes, u64::saturating_add)
    }

    /// The writes that give a shard's rows at a stamp: these parts of its image, and then its entries.
    fn replay(
        &self,
        source: &Source,
        stamp: u64,
        parts: Vec<u64>,
    ) -> BoxStream<'_, Result<Batch, ReadFailure>> {
        let (group, image) = (source.group, source.chain.image);
        let part = async move |number| {
            let rows: Vec<(Bytes, Bytes)> = self.read(group, Object::Part(image.part(number))).await?;
            let writes = Vec::from_iter(rows.into_iter().map(|(row, value)| (row, Some(value))));
            let bytes = rows::size(&writes) as u64;
            Ok((writes, bytes))
        };
        let parts = stream::iter(parts).map(move |number| async move { part(number).await });
        let mut applied = image.base;
        let segments =
            stream::iter(self.groups[&group].objects.segments_after(image, stamp)).map(move |segment| {
                let (object, applied) =
                    (Object::Segment(segment), std::mem::replace(&mut applied, segment.last.index));
                async move {
                    let (entries, mut writes) = (self.read::<Vec<Logged>>(group, object).await?, Vec::new());
                    for entry in entries.iter().filter(|entry| entry.index > applied && entry.stamp <= stamp)
                    {
                        let decoded = postcard::from_bytes::<Vec<Write>>(&entry.writes);
                        writes.extend(decoded.map_err(|_| ReadFailure::Damaged(group, object))?);
                    }
                    Ok((writes, segment.bytes))
                }
            });
        parts.buffered(REQUESTS_AT_ONCE).chain(segments.buffered(REQUESTS_AT_ONCE)).boxed()
    }

    async fn read<T: serde::de::DeserializeOwned>(
        &self,
        group: GroupId,
        object: Object,
    ) -> Result<T, ReadFailure> {
        let name = group.name(object);
        let content = self.archive.get(&name).await?;
        content.and_then(|content| unseal(&name, &content)).ok_or(ReadFailure::Damaged(group, object))
    }
}

/// Spans that do not overlap: the end of each, by its first row.
struct Wanted(BTreeMap<Bytes, Bytes>);

impl Wanted {
    fn new(mut spans: Vec<Span>) -> Self {
        spans.sort_by(|one, other| one.from.cmp(&other.from));
        let mut merged = BTreeMap::<Bytes, Bytes>::new();
        for Span { from, until, .. } in spans {
            match merged.last_entry() {
                Some(mut last) if from <= *last.get() => drop(last.insert(until.max(last.get().clone()))),
                _ => drop(merged.insert(from, until)),
            }
        }
        Self(merged)
    }

    fn has(&self, row: &Bytes) -> bool {
        self.0.range::<Bytes, _>(..=row).next_back().is_some_and(|(_, until)| row < until)
    }

    /// The parts of an image that may have such rows, from the first row of each.
    fn parts(&self, firsts: Vec<Bytes>) -> Vec<u64> {
        let ends = firsts.clone().into_iter().skip(1).chain([rows::END]);
        let overlaps = |(first, end): &(Bytes, Bytes)| {
            self.0.range::<Bytes, _>(..end).next_back().is_some_and(|(_, until)| first < until)
        };
        let parts = (0..).zip(firsts.into_iter().zip(ends));
        parts.filter(|(_, span)| overlaps(span)).map(|(number, _)| number).collect()
    }
}

async fn write(mut files: NewFiles, shard: ShardId, writes: Vec<Write>) -> Result<NewFiles, OpenError> {
    blocking(move || files.write(shard, writes).map(|()| files)).await?
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, OpenError> {
    netkernel::host::blocking(work).await.map_err(|error| OpenError::Disk { reason: error.to_string() })
}

fn decoded<T: serde::de::DeserializeOwned>(rows: &Layer, row: &Bytes) -> Option<T> {
    postcard::from_bytes(rows.get(row)?.as_ref()?).ok()
}

/// The rows that a new store does not take as they are.
static OWN_ROWS: [Bytes; 7] =
    [rows::COUNTERS, rows::REPLICATED, rows::FACTOR, rows::STAMP, rows::BORN, rows::READ_ONLY, rows::VERSION];
/// A store below this version has no archive.
const FIRST_VERSION: u32 = 3;
const ROWS_BYTES_MAX: usize = 128 << 20;
/// What a row takes in memory besides its key and value.
const ROW_BYTES: usize = 96;
