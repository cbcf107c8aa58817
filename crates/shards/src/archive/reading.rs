//! Reading an archive's objects: to restore a store, or to find the rows of a few keys.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::SystemTime;

use bytes::Bytes;
use netkernel::NodeId;

use super::ArchiveError;
use super::group::Chain;
use super::history::History;
use super::layout::Object;
use super::replay::{NODE_BYTES, RESTORE_BYTES, ReadFailure, Replay};
use crate::disk::{Layer, NewFiles, NotFounded};
use crate::error::OpenError;
use crate::format::rows::{self, Counters, Span, Write};
use crate::format::{Factor, Route, ShardId, StoreInfo, encode};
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

/// Some rows of a store at one point, from [`History::rows`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PastRows {
    /// The point.
    pub time: SystemTime,
    /// The rows of each shard. They may include some that it had given away in a split.
    pub shards: BTreeMap<Route, BTreeMap<Bytes, Bytes>>,
}

impl History {
    /// Founds a new store as this one was at a time, or at the latest point, in the data directory of a node that is not running.
    ///
    /// Start that node, and the others without a store. The store is read-only until it is [made writable](crate::Host::make_writable).
    /// Of the settings it takes a replication factor that was chosen.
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
        let mut history = self.around(time).await?;
        let mut stamp = history.find(time)?;
        loop {
            match history.restore_once(stamp, (data_dir, node), settings, &mut progress).await {
                Ok(restored) => return Ok(restored),
                Err(failure) => stamp = history.skip_damaged(failure, time, stamp).await?,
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
        let mut replays = Vec::new();
        for &source in &sources {
            let parts = Vec::from_iter(0..source.chain.image.parts);
            replays.push(Replay::begin(self, (source, stamp), parts, RESTORE_BYTES).await?);
        }
        let bytes_total = replays.iter().map(|replay| replay.bytes_total).fold(0, u64::saturating_add);
        let (mut transfer, mut keys, mut factor) = (Transfer { bytes: 0, bytes_total }, 0, None);
        let mut version = None::<u32>;
        for (source, mut replay) in sources.iter().zip(replays) {
            let (shard, mut own) = (source.route.shard, Layer::new());
            while let Some((mut writes, bytes)) = replay.next().await? {
                own.extend(
                    writes
                        .extract_if(.., |(row, _)| OWN_ROWS.contains(row) || row.starts_with(&rows::LEADERS)),
                );
                files = write(files, shard, writes).await?;
                transfer.bytes = bytes_total.min(transfer.bytes.saturating_add(bytes));
                progress(transfer);
            }
            let mut counters: Counters = decoded(&own, &rows::COUNTERS).unwrap_or_default();
            counters.next_number = counters.next_number.saturating_add(store.skipped_numbers());
            keys = counters.keys.saturating_add(keys);
            version = version.max(decoded(&own, &rows::VERSION));
            factor = factor.max(decoded::<Factor>(&own, &rows::FACTOR));
            files = write(files, shard, vec![(rows::COUNTERS, Some(encode(&counters)))]).await?;
        }
        files.inherit_copies(factor.map_or(store.copies, |factor| factor.copies), settings);
        if version > Some(settings.newest_version()) {
            return Err(ArchiveError::NewerFormat { location: self.archive.to_string() }.into());
        }
        let (copies, settings) = (files.store().copies, settings.clone());
        blocking(move || files.finish(&settings)).await??;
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
        let mut history = self.around(Some(time)).await?;
        let mut stamp = history.find(Some(time))?;
        loop {
            match history.rows_once(stamp, spans).await {
                Ok(shards) => return Ok(PastRows { time: history.time_of(stamp), shards }),
                Err(failure) => stamp = history.skip_damaged(failure, Some(time), stamp).await?,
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
                let firsts = self.archive.require(source.group, Object::Image(source.chain.image)).await?;
                let mut replay =
                    Replay::begin(self, (source, stamp), wanted.parts(firsts), NODE_BYTES).await?;
                while let Some((writes, _)) = replay.next().await? {
                    for (row, value) in writes.into_iter().filter(|(row, _)| wanted.has(row)) {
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

    /// Succeeds if another image or segment of the same generation can stand in for a damaged object.
    ///
    /// Returns the stamp to read. It is lower if the sound objects end within the millisecond that was asked for.
    pub(super) async fn skip_damaged(
        &mut self,
        failure: ReadFailure,
        time: Option<SystemTime>,
        stamp: u64,
    ) -> Result<u64, ArchiveError> {
        let (group, unreadable, object) = match failure {
            ReadFailure::Object(group, object, _) => (group, Some(object), group.name(object)),
            ReadFailure::Entry(group, index) => (group, None, group.pattern_of_segment(index)),
            ReadFailure::Final(error) => return Err(error),
        };
        let chain = |history: &Self, stamp| {
            let sources = history.sources(stamp)?;
            sources.iter().find(|source| source.group == group).map(|source| source.chain)
        };
        let failed = chain(self, stamp).expect("it was being read");
        self.list_without(group, unreadable).await?;
        let stamp = time.and_then(|time| self.find(Some(time)).ok()).map_or(stamp, |found| found.min(stamp));
        let differs =
            |chain: Chain| unreadable.is_some() || chain.image != failed.image || chain.end < failed.end;
        if !chain(self, stamp).is_some_and(differs) {
            return Err(ArchiveError::Damaged { object, nearest: self.nearest(stamp) });
        }
        tracing::warn!(object, "an object of the archive is damaged or missing; reading others in its place");
        Ok(stamp)
    }
}

/// Spans that do not overlap: the end of each, by its first row.
pub(super) struct Wanted(BTreeMap<Bytes, Bytes>);

impl Wanted {
    pub(super) fn new(mut spans: Vec<Span>) -> Self {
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

    pub(super) fn has(&self, row: &Bytes) -> bool {
        self.0.range::<Bytes, _>(..=row).next_back().is_some_and(|(_, until)| row < until)
    }

    /// The parts of an image that may have such rows, from the first row of each.
    pub(super) fn parts(&self, firsts: Vec<Bytes>) -> Vec<u64> {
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

/// The rows that a new store does not take as they are, besides those of the leaders.
static OWN_ROWS: [Bytes; 9] = [
    rows::COUNTERS,
    rows::REPLICATED,
    rows::FACTOR,
    rows::STAMP,
    rows::BORN,
    rows::READ_ONLY,
    rows::VERSION,
    rows::ARCHIVE,
    rows::UPLOADED,
];
const ROWS_BYTES_MAX: usize = 128 << 20;
/// What a row takes in memory besides its key and value.
const ROW_BYTES: usize = 96;
