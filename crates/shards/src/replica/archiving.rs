//! A leader uploads its shard's log and images to the archive.
//!
//! It reads the Raft log like a follower that lags, and never delays a commit. Every replica keeps the entries that are not archived
//! yet, within the limits of its journal. Beyond those the archive gets a gap, and begins again with an image.

use std::convert::Infallible;
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Entry, Log, Payload};
use netkernel::host::{self, Limit};
use tokio::time::{Instant, sleep};

use super::Node;
use super::shard::Shard;
use crate::archive::layout::{GroupId, Image, Logged, Mark, Object, Segment, seal};
use crate::archive::{Archive, ArchiveError};
use crate::clock::Clock;
use crate::disk::Broken;
use crate::format::rows::{self, Span};
use crate::format::{Archived, Shape, SplitStage};
use crate::settings::Rule;
use crate::sync::locked;

/// How far a leader has come.
pub(super) struct Uploads {
    pub(super) archived: Archived,
    /// All that was due at this moment is in the archive.
    pub(super) complete_at: Instant,
    pub(super) failure: Option<String>,
}

struct Uploader<'a> {
    node: &'a Node,
    shard: &'a Shard,
    archive: &'a Archive,
    group: GroupId,
    tail: Mutex<Tail>,
}

/// The end of the archived log.
#[derive(Clone, Copy)]
struct Tail {
    end: Mark,
    /// The newest image that the segments follow.
    image: Option<Image>,
    /// The count and size of the segments since.
    segments: u64,
    bytes: u64,
    is_imaging: bool,
}

/// The entries of the next segment.
struct Pending {
    entries: Vec<Logged>,
    end: Mark,
    bytes: usize,
    /// The segment must end here.
    is_full: bool,
}

impl Shard {
    /// Runs while this replica leads.
    pub(super) async fn archive(&self, node: &Node) -> Result<Infallible, Broken> {
        let Some(archive) = &node.settings.archive else { return std::future::pending().await };
        let report = |failure| self.report(|uploads| uploads.failure = failure);
        let uploads = Uploads { archived: Archived::default(), complete_at: Instant::now(), failure: None };
        // A restart after a panic does not reset the lag.
        locked(&self.uploads).get_or_insert(uploads);
        while !node.may_stamp() {
            report(Some("it needs version 3 of the store in every shard".to_owned()));
            sleep(POLL / 5).await;
        }
        report(None);
        // Stamps begin, and all shards upload soon.
        node.stamps().hear(1);
        node.stamps().next(&node.clock, true);
        let group = GroupId { store: self.store.id, shard: self.number, generation: self.generation };
        loop {
            let uploader = Uploader::resume(node, self, archive, group).await?;
            host::select! {
                biased;
                ended = uploader.upload_log() => ended?,
                Err(broken) = uploader.upload_images() => return Err(broken),
            }
        }
    }

    fn report(&self, change: impl FnOnce(&mut Uploads)) {
        if let Some(uploads) = &mut *locked(&self.uploads) {
            change(uploads);
        }
    }

    /// Repeats a request until it succeeds.
    async fn retry_forever<T, F>(&self, request: impl Fn() -> F) -> T
    where
        F: Future<Output = Result<T, ArchiveError>>,
    {
        let mut pause = PAUSE_MIN;
        loop {
            match request().await {
                Ok(answer) => {
                    self.report(|uploads| uploads.failure = None);
                    return answer;
                }
                Err(error) => {
                    let error = error.to_string();
                    if pause == PAUSE_MIN {
                        tracing::warn!(shard = self.number, error, "an upload to the archive is retried");
                    }
                    self.report(|uploads| uploads.failure = Some(error));
                }
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Its last applied entry.
    fn mark(&self) -> Result<Mark, Broken> {
        let (index, [stamp, shape]) = self.machine.rows.get_with_index([&rows::STAMP, &rows::SHAPE])?;
        let health = &self.machine.disk.health;
        let stamp = stamp.map_or(Ok(0), |stamp| health.decode(&stamp))?;
        let shape =
            shape.map_or(Ok(Shape::initial(self.store, self.number)), |shape| health.decode(&shape))?;
        Ok(Mark { index, stamp, ahead_ms: 0, depth: open_depth(shape) })
    }

    /// Whether it is the child of a split, whose log has all its rows.
    fn began_empty(&self) -> Result<bool, Broken> {
        Ok(self.is_closed() || self.read_row(&rows::BORN)? == Some((self.store.id, self.generation)))
    }

    fn has_purged(&self, index: u64) -> bool {
        self.machine.log.state().purged.is_some_and(|purged| purged.index >= index)
    }
}

impl<'a> Uploader<'a> {
    /// Finds where the archive's log ends. If this replica cannot continue there, it begins anew.
    async fn resume(
        node: &'a Node,
        shard: &'a Shard,
        archive: &'a Archive,
        group: GroupId,
    ) -> Result<Self, Broken> {
        shard.retry_forever(|| node.claim(archive, shard.store)).await;
        let listed = shard.retry_forever(|| archive.list(group)).await;
        let tail = Tail { end: shard.mark()?, image: None, segments: 0, bytes: 0, is_imaging: false };
        let uploader = Self { node, shard, archive, group, tail: Mutex::new(tail) };
        match listed.chains().pop() {
            Some(chain) if !shard.has_purged(chain.end.index + 1) => {
                let since = listed.segments_after(chain.image, u64::MAX);
                let bytes = since.iter().map(|segment| segment.bytes).fold(0, u64::saturating_add);
                let (end, image, segments) = (chain.end, Some(chain.image), since.len() as u64);
                uploader.advance(|tail| *tail = Tail { end, image, segments, bytes, ..*tail });
            }
            // An empty image reaches back to the moment of the split.
            None if shard.began_empty()? && !shard.has_purged(1) => {
                let last = Mark { index: 0, stamp: 0, ahead_ms: 0, depth: None };
                let image = Image { base: 0, id: 0, last, parts: 0, bytes: 0 };
                uploader.put(Object::Image(image), &Vec::<Bytes>::new()).await;
                uploader.advance(|tail| (tail.end, tail.image) = (last, Some(image)));
            }
            chain => {
                if chain.is_some() {
                    host::reached("the archive gets a gap");
                    tracing::warn!(
                        shard = shard.number,
                        "the archive has a gap, and begins again with an image"
                    );
                }
                uploader.advance(|_| ());
            }
        }
        Ok(uploader)
    }

    /// Returns when the log has lost entries, or when it is time to check that the archive has not.
    async fn upload_log(&self) -> Result<(), Broken> {
        let began = Instant::now();
        let (mut pending, mut uploaded) = (Pending::after(self.tail().end), None::<Instant>);
        let mut probed = began;
        while began.elapsed() < CHECK_PERIOD.millis() || self.tail().is_imaging {
            if probed.elapsed() >= IDLE_PERIOD {
                probed = Instant::now();
                if self.has_lost_image().await {
                    return Ok(());
                }
            }
            let (now, tail, written) = (Instant::now(), self.tail(), self.node.stamps().written());
            let needs = tail.image.map_or(0, |image| image.last.index);
            let is_behind = tail.end.stamp < written || tail.end.index < needs || tail.end.depth.is_none();
            let pause = if is_behind { BUSY_PERIOD.millis() } else { IDLE_PERIOD };
            let is_due = uploaded.is_none_or(|uploaded| uploaded.elapsed() >= pause);
            if is_due && (!is_behind || self.shard.mark()?.stamp < written) {
                self.tick().await?;
            }
            let until = self.committed_index();
            loop {
                if !self.collect(&mut pending, until).await? {
                    return Ok(());
                }
                let is_full = pending.is_full;
                if pending.end.index > self.tail().end.index
                    && (is_due || is_full || pending.bytes >= EAGER_BYTES)
                {
                    let next = Pending::after(pending.end);
                    self.upload_segment(std::mem::replace(&mut pending, next)).await;
                    // A child that is not open holds up no restore, and must upload as soon as it is.
                    uploaded = pending.end.depth.map(|_| now);
                }
                if !is_full {
                    break;
                }
            }
            let tail = self.tail();
            if tail.image.is_some() && tail.end.stamp >= written {
                self.shard.report(|uploads| uploads.complete_at = now);
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Whether the archive was emptied or replaced. That takes one small request, and a listing many.
    async fn has_lost_image(&self) -> bool {
        let Some(image) = self.tail().image else { return false };
        let name = self.group.name(Object::Image(image));
        self.shard.retry_forever(|| self.archive.get(&name)).await.is_none()
    }

    fn committed_index(&self) -> u64 {
        match self.node.settings.rules.keep(Rule::ArchiveOnlyCommitted) {
            true => self.shard.machine.rows.applied_index().unwrap_or(0),
            false => self.shard.machine.log.state().last.map_or(0, |last| last.index),
        }
    }

    /// Commits an entry that has only a stamp, which shows that the shard has written nothing else until then. False if it cannot.
    async fn tick(&self) -> Result<bool, Broken> {
        let (before, deadline) = (self.node.stamps().latest(), Instant::now() + TICK_WITHIN);
        if self.shard.serving().is_some() && self.node.settings.rules.keep(Rule::IdleShardsTick) {
            self.shard.ticks.request();
            while self.shard.mark()?.stamp <= before && Instant::now() < deadline {
                sleep(TICK_CHECK).await;
            }
        }
        Ok(self.shard.mark()?.stamp > before)
    }

    /// Reads entries until the segment is full. False if the log no longer has them.
    async fn collect(&self, pending: &mut Pending, until: u64) -> Result<bool, Broken> {
        let machine = &self.shard.machine;
        while pending.end.index < until && !pending.is_full {
            let next = pending.end.index + 1;
            let entries = machine.log.entries(next..until + 1).await.map_err(|_| Broken)?;
            if entries.first().is_none_or(|first| first.position.index != next) {
                // Not at full speed, whatever the reason.
                sleep(POLL).await;
                return Ok(false);
            }
            for entry in entries {
                if !pending.is_full {
                    machine.disk.health.parsed(pending.add(entry))?;
                }
            }
        }
        Ok(true)
    }

    async fn upload_segment(&self, Pending { entries, end, bytes, .. }: Pending) {
        let segment =
            Segment { first: self.tail().end.index + 1, last: self.labelled(end), bytes: bytes as u64 };
        self.put(Object::Segment(segment), &entries).await;
        self.advance(|tail| {
            tail.end = segment.last;
            tail.segments += 1;
            tail.bytes = tail.bytes.saturating_add(segment.bytes);
        });
    }

    async fn upload_images(&self) -> Result<Infallible, Broken> {
        loop {
            if self.needs_image() {
                self.advance(|tail| tail.is_imaging = true);
                let image = self.upload_image().await?;
                host::reached("an image is archived");
                self.advance(|tail| {
                    *tail = Tail { image: Some(image), segments: 0, bytes: 0, is_imaging: false, ..*tail }
                });
            }
            sleep(2 * POLL).await;
        }
    }

    /// An image limits the time of a restore, and lets older objects be pruned. The empty one of a child counts as old.
    fn needs_image(&self) -> bool {
        let Tail { image: Some(image), segments, bytes, .. } = self.tail() else { return true };
        let bytes_max = image.bytes.saturating_mul(2).max(LOG_BYTES_MIN.get() as u64);
        let age =
            Duration::from_millis(self.node.clock.now().earliest_ms.saturating_sub(image.last.time_ms()));
        let is_due = age > self.archive.keep || segments >= SEGMENTS_MAX || bytes >= bytes_max;
        is_due && self.shard.serving().is_some()
    }

    async fn upload_image(&self) -> Result<Image, Broken> {
        // A new leader may not have applied all that is archived.
        while self.shard.mark()?.index < self.tail().end.index {
            sleep(POLL).await;
        }
        let last = self.shard.mark()?;
        let mut image = Image { base: last.index, id: host::random(), last, parts: 0, bytes: 0 };
        let (mut span, mut firsts) = (Span::new(Bytes::new(), rows::END), Vec::new());
        while !span.is_empty() {
            let (mut part, mut bytes) = (Vec::new(), 0);
            firsts.push(span.from.clone());
            while !span.is_empty() && bytes < OBJECT_BYTES.get() {
                let reading =
                    self.shard.machine.rows.read(|view| view.begin([], span.clone(), PAGE_ROWS.get()));
                let page = reading.page().await?;
                bytes += page.rows.iter().map(|(row, value)| row.len() + value.len()).sum::<usize>();
                part.extend(page.rows);
                span.advance(page.next);
            }
            self.put(Object::Part(image.part(image.parts)), &part).await;
            image.parts += 1;
            image.bytes += bytes as u64;
        }
        // The last stamp may be missing, or older than a forced recovery.
        while !self.tick().await? && self.shard.mark()?.stamp <= last.stamp {
            sleep(POLL).await;
        }
        image.last = self.labelled(self.shard.mark()?);
        self.put(Object::Image(image), &firsts).await;
        // It gives a point only when all shards have archived as much.
        self.node.stamps().hear_written(image.last.stamp);
        Ok(image)
    }

    async fn put(&self, object: Object, content: &impl serde::Serialize) {
        let name = self.group.name(object);
        let bytes = seal(&name, content);
        self.shard.retry_forever(|| self.archive.put(&name, bytes.clone())).await;
        self.node.count_upload(bytes.len());
    }

    fn labelled(&self, mark: Mark) -> Mark {
        let ahead_ms = (mark.stamp / 1_000).saturating_sub(self.node.clock.now().earliest_ms);
        Mark { ahead_ms: if ahead_ms > 2 * Clock::TOLERANCE_MS { ahead_ms } else { 0 }, ..mark }
    }

    fn tail(&self) -> Tail {
        *locked(&self.tail)
    }

    fn advance(&self, change: impl FnOnce(&mut Tail)) {
        change(&mut locked(&self.tail));
        let Tail { end, image, .. } = self.tail();
        let archived = Archived { index: end.index, image: image.map_or(0, |image| image.id) };
        self.shard.report(|uploads| uploads.archived = archived);
    }
}

impl Pending {
    fn after(end: Mark) -> Self {
        Self { entries: Vec::new(), end, bytes: 0, is_full: false }
    }

    /// `None` if the entry is malformed.
    fn add(&mut self, Entry { position, payload }: Entry) -> Option<()> {
        self.end.index = position.index;
        let Payload::Command(writes) = payload else { return Some(()) };
        for (row, value) in postcard::from_bytes::<Vec<(&[u8], Option<&[u8]>)>>(&writes).ok()? {
            match value {
                Some(stamp) if row == rows::STAMP => {
                    self.end.stamp = self.end.stamp.max(postcard::from_bytes(stamp).ok()?);
                }
                Some(shape) if row == rows::SHAPE => {
                    let before =
                        std::mem::replace(&mut self.end.depth, open_depth(postcard::from_bytes(shape).ok()?));
                    self.is_full |= before != self.end.depth;
                }
                _ => {}
            }
        }
        self.bytes += ENTRY_BYTES + writes.len();
        self.is_full |= self.bytes >= OBJECT_BYTES.get();
        self.entries.push(Logged { index: position.index, stamp: self.end.stamp, writes });
        Some(())
    }
}

fn open_depth(shape: Shape) -> Option<u8> {
    (shape.stage != SplitStage::Closed).then_some(shape.depth)
}

const POLL: Duration = Duration::from_millis(250);
/// With a heartbeat and an upload, this is what the loss of all disks loses.
const BUSY_PERIOD: Limit = Limit::new("ms between the uploads of a busy store", 4_000, 500);
/// An idle store uploads only to show that it was idle.
const IDLE_PERIOD: Duration = Duration::from_secs(61);
/// An upload before the next checkpoint spares the replicas from writing these entries once more.
const EAGER_BYTES: usize = 1 << 20;
const OBJECT_BYTES: Limit = Limit::new("bytes of an object of the archive", 4 << 20, 512);
/// What an entry takes in memory besides its writes.
const ENTRY_BYTES: usize = 48;
/// Less is replayed within seconds.
const LOG_BYTES_MIN: Limit = Limit::new("bytes of the archived log before an image", 256 << 20, 4 << 10);
/// About a day of a busy store.
const SEGMENTS_MAX: u64 = 20_000;
const PAGE_ROWS: Limit = Limit::new("rows of a page of an image", 4_096, 4);
const CHECK_PERIOD: Limit = Limit::new("ms between the checks of an archived log", 3_600_000, 5_000);
const TICK_WITHIN: Duration = Duration::from_secs(1);
const TICK_CHECK: Duration = Duration::from_millis(10);
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(4);
