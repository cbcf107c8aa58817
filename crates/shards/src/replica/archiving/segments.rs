//! Uploading the log, in segments.

use consensus::{Entry, Log, Payload};
use netkernel::host::Limit;
use tokio::time::Instant;

use super::{Cursor, Gap, IDLE_PERIOD, OBJECT_BYTES, POLL, Uploader, entries, open_depth};
use crate::archive::layout::{ENTRY_BYTES, Logged, Mark, Object, Segment};
use crate::disk::Broken;
use crate::format::rows;
use crate::settings::Rule;

/// The entries of the next segment.
struct Pending {
    entries: Vec<Logged>,
    /// The end of the segment before.
    after: Mark,
    end: Mark,
    bytes: usize,
    /// The segment must end here.
    is_full: bool,
}

/// Runs until the next entries are lost.
pub(super) async fn upload(uploader: Uploader<'_>, cursor: &Cursor<'_>) -> Result<Gap, Broken> {
    let Uploader { node, shard, .. } = uploader;
    let mut pending = Pending::after(cursor.tail().end);
    // When an upload last had all writes of the store. A new leader's first one may not, and must not delay the next.
    let mut caught_up = None::<Instant>;
    loop {
        let began = Instant::now();
        let before = cursor.tail();
        let written = node.stamps().written();
        let is_behind = before.end.stamp < written;
        let period = if is_behind { BUSY_PERIOD.millis() } else { IDLE_PERIOD };
        let is_due = caught_up.is_none_or(|caught_up| caught_up.elapsed() >= period);
        if is_due && (!is_behind || shard.mark()?.stamp < written) {
            uploader.tick().await?;
        }
        let awaited = shard.uploads.awaited_index().max(before.image.map_or(0, |image| image.last.index));
        let until = committed_index(uploader);
        loop {
            if let Err(gap) = pending.collect(uploader, until).await? {
                return Ok(gap);
            }
            let is_full = pending.is_full;
            // Entries without a stamp add no point. Each upload causes one, which must not cause another upload.
            let adds_point = pending.end.stamp > pending.after.stamp;
            let is_awaited = pending.after.index < awaited.min(pending.end.index);
            if is_full || is_awaited || pending.bytes >= EAGER_BYTES || (is_due && adds_point) {
                pending = pending.upload(uploader, cursor).await;
            }
            if !is_full {
                break;
            }
        }
        let tail = cursor.tail();
        if tail.end.stamp >= written && tail.end.stamp > before.end.stamp {
            caught_up = Some(began);
        }
        // A child that is not open holds up no restore.
        if tail.image.is_some() && (tail.end.stamp >= written || tail.end.depth.is_none()) {
            shard.uploads.set_complete(began);
        }
        shard.uploads.rest(POLL).await;
    }
}

fn committed_index(Uploader { node, shard, .. }: Uploader<'_>) -> u64 {
    match node.settings.rules.keep(Rule::ArchiveOnlyCommitted) {
        true => shard.machine.rows.applied_index().unwrap_or(0),
        false => shard.machine.log.state().last.map_or(0, |last| last.index),
    }
}

impl Pending {
    fn after(after: Mark) -> Self {
        Self { entries: Vec::new(), after, end: after, bytes: 0, is_full: false }
    }

    /// Reads entries until it is full.
    async fn collect(&mut self, uploader: Uploader<'_>, until: u64) -> Result<Result<(), Gap>, Broken> {
        while self.end.index < until && !self.is_full {
            let Ok(entries) = entries::read(uploader, self.end.index + 1..until + 1).await? else {
                return Ok(Err(Gap));
            };
            for entry in entries {
                if !self.is_full {
                    uploader.node.disk.health.parsed(self.add(entry))?;
                }
            }
        }
        Ok(Ok(()))
    }

    /// Returns the next one.
    async fn upload(self, uploader: Uploader<'_>, cursor: &Cursor<'_>) -> Self {
        let last = uploader.labelled(self.end);
        let segment = Segment { first: self.after.index + 1, last, bytes: self.bytes as u64, labels: 0 };
        uploader.put(Object::Segment(segment), self.entries).await;
        cursor.advance(|tail| tail.add_segment(last, segment.bytes));
        Self::after(last)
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

/// With a heartbeat and an upload, this is what the loss of all disks loses.
const BUSY_PERIOD: Limit = Limit::new("ms between the uploads of a busy store", 4_000, 500);
/// An upload before the next checkpoint spares the replicas from writing these entries once more.
const EAGER_BYTES: usize = 1 << 20;
