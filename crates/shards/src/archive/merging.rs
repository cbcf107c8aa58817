//! Merges the segments of a group into one for each hour, so that an archive of a year can still be listed.
//!
//! A segment is deleted only after one with all its entries, and more, has been read back. So any number of nodes may merge at once,
//! and each may stop anywhere. No state is kept: the names show what is left to do.

use std::collections::BTreeSet;

use futures_util::{StreamExt, stream};
use netkernel::host::{self, Limit};

use super::layout::{ENTRY_BYTES, GroupId, Label, Logged, Mark, Object, Segment};
use super::listing::Listing;
use super::replay::{NODE_BYTES, Unread, reads_at_once};
use super::timeline::SPREAD_MAX_MS;
use super::{Archive, ArchiveError};

/// What one pass over a group could not do. It has done the rest.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// The names of the first few objects that fail their checksums.
    pub(crate) damaged: BTreeSet<String>,
    pub(crate) failure: Option<ArchiveError>,
}

struct Merger<'a> {
    archive: &'a Archive,
    group: GroupId,
    obstacles: Obstacles,
    /// A bucket may refuse deletions for weeks. Merged segments still make its restores fast.
    can_delete: bool,
}

/// A segment, and the others that have only entries of it.
struct Cover {
    segment: Segment,
    covered: Vec<Segment>,
}

/// Why a batch is not merged.
enum Stop {
    Unread(Segment, Unread),
    Failed(ArchiveError),
}

impl From<ArchiveError> for Stop {
    fn from(error: ArchiveError) -> Self {
        Self::Failed(error)
    }
}

impl Archive {
    /// Merges the segments of each window that has ended. So the newest segment always stays.
    pub(crate) async fn merge(&self, group: GroupId) -> Obstacles {
        let mut merger = Merger { archive: self, group, obstacles: Obstacles::default(), can_delete: true };
        if let Err(error) = merger.merge_windows().await {
            merger.obstacles.failure = Some(error);
        }
        merger.obstacles
    }

    /// The time whose segments become one. It is small against `keep`, because only whole segments are pruned.
    pub(crate) fn window_ms(&self) -> u64 {
        let share_ms = self.keep.as_secs() * 1_000 / WINDOWS_MIN;
        share_ms.max(SPREAD_MAX_MS).min(WINDOW.get() as u64)
    }

    /// No merge makes a longer step from one mark to the next. So that is an outage, or the leap of a clock.
    pub(super) fn merged_step_max_ms(&self) -> u64 {
        self.window_ms() + SPREAD_MAX_MS
    }
}

impl Merger<'_> {
    async fn merge_windows(&mut self) -> Result<(), ArchiveError> {
        let window_ms = self.archive.window_ms();
        let mut listing = Listing::after(self.archive, self.group, 0);
        let mut window = Vec::<Segment>::new();
        let mut before = None;
        let mut failures = 0;
        while let Some(next) = listing.next_segment().await? {
            if let Some(&Segment { last, .. }) = window.last()
                && (last.time_ms() / window_ms != next.last.time_ms() / window_ms
                    || window.len() >= PARTS_MAX)
            {
                for batch in self.batches(before, std::mem::take(&mut window)) {
                    match self.merge_around_damage(batch).await {
                        Ok(()) => failures = 0,
                        Err(error) if failures == FAILURES_MAX => return Err(error),
                        Err(error) => {
                            failures += 1;
                            self.obstacles.failure = Some(error);
                        }
                    }
                }
                before = Some(last);
            }
            window.push(next);
        }
        Ok(())
    }

    /// Cuts a window wherever a name has a fact that must stay. `before` is the mark that precedes it.
    fn batches(&self, mut before: Option<Mark>, window: Vec<Segment>) -> Vec<Vec<Cover>> {
        let bytes_max = MERGED_BYTES.get() as u64;
        let step_max_ms = self.archive.merged_step_max_ms();
        let mut batches = Vec::<Vec<Cover>>::new();
        // The time of the mark before the last batch, and its size, if it may grow.
        let mut open = None::<(u64, u64)>;
        for cover in covers(window) {
            let Segment { last, bytes, .. } = cover.segment;
            // Copying large segments would cost a busy store much, and save few objects.
            let plain = before.filter(|before| is_uneventful(*before, last) && bytes < bytes_max / 4);
            match (batches.last_mut(), &mut open) {
                (Some(batch), Some((since_ms, size)))
                    if plain.is_some()
                        && *size + bytes <= bytes_max
                        && last.time_ms() <= *since_ms + step_max_ms =>
                {
                    *size += bytes;
                    batch.push(cover);
                }
                _ => {
                    open = plain.map(|before| (before.time_ms(), bytes));
                    batches.push(vec![cover]);
                }
            }
            before = Some(last);
        }
        batches
    }

    /// Merges each run of a batch that has neither a hole nor a damaged segment.
    async fn merge_around_damage(&mut self, batch: Vec<Cover>) -> Result<(), ArchiveError> {
        let mut batches = vec![batch];
        while let Some(batch) = batches.pop() {
            for run in batch.chunk_by(|one, next| next.segment.first <= one.segment.last.index + 1) {
                match self.merge_run(run).await {
                    Ok(()) => {}
                    Err(Stop::Failed(error)) => return Err(error),
                    Err(Stop::Unread(_, Unread::Missing)) => {
                        host::reached("another node has merged or pruned");
                    }
                    Err(Stop::Unread(damaged, Unread::Damaged)) => {
                        if self.obstacles.damaged.len() < DAMAGED_MAX {
                            self.obstacles.damaged.insert(self.group.name(Object::Segment(damaged)));
                        }
                        // Otherwise the upload is damaged. The next pass repeats it.
                        if run.iter().any(|cover| cover.segment == damaged) {
                            batches.push(covers(segments(run).filter(|it| *it != damaged).collect()));
                        }
                    }
                }
            }
        }
        Ok(())
    }

    async fn merge_run(&mut self, run: &[Cover]) -> Result<(), Stop> {
        let merged = match run {
            [only] if !self.can_delete || !only.covered.iter().any(|it| only.segment.exceeds(*it)) => {
                return Ok(());
            }
            [only] => only.segment,
            _ => self.upload(run).await?,
        };
        let (_, labels) = self.read(merged).await?;
        self.obstacles.damaged.remove(&self.group.name(Object::Segment(merged)));
        let keeps_time = |part: &Segment| part.last.label().is_none_or(|label| labels.contains(&label));
        let parts = segments(run).filter(|part| merged.exceeds(*part)).filter(keeps_time);
        let names = Vec::from_iter(parts.map(|part| self.group.name(Object::Segment(part))));
        if self.can_delete {
            match self.archive.delete_all(&names).await {
                Ok(()) => host::reached("segments of the archive are merged"),
                Err(error) => {
                    self.can_delete = false;
                    self.obstacles.failure = Some(error);
                }
            }
        }
        Ok(())
    }

    async fn upload(&self, run: &[Cover]) -> Result<Segment, Stop> {
        let parts = Vec::from_iter(run.iter().map(|cover| cover.segment));
        let mut merged = Segment { first: parts[0].first, ..parts[parts.len() - 1] };
        let mut labels = BTreeSet::from_iter(segments(run).filter_map(|part| part.last.label()));
        let mut entries = Vec::<Logged>::new();
        let at_once = reads_at_once(&parts, NODE_BYTES);
        let mut reads = stream::iter(parts).map(|part| self.read(part)).buffered(at_once).boxed();
        while let Some(content) = reads.next().await {
            let (more, more_labels) = content?;
            let last = entries.last().map(|entry| entry.index);
            entries.extend(more.into_iter().filter(|entry| Some(entry.index) > last));
            labels.extend(more_labels);
        }
        merged.bytes = entries.iter().map(|entry| (ENTRY_BYTES + entry.writes.len()) as u64).sum();
        let (merged, content) = merged.sealed(self.group, &entries, &labels);
        drop(entries);
        self.archive.put(&self.group.name(Object::Segment(merged)), content).await?;
        Ok(merged)
    }

    async fn read(&self, segment: Segment) -> Result<(Vec<Logged>, BTreeSet<Label>), Stop> {
        let content = self.archive.read_labelled(self.group, segment).await?;
        content.map_err(|unread| Stop::Unread(segment, unread))
    }
}

/// The fewest segments that have all entries, in their order.
fn covers(mut segments: Vec<Segment>) -> Vec<Cover> {
    segments.sort_by_key(|segment| (segment.first, std::cmp::Reverse(segment.last)));
    let mut covers = Vec::<Cover>::new();
    for segment in segments {
        match covers.last_mut() {
            Some(cover) if segment.last.index <= cover.segment.last.index => cover.covered.push(segment),
            _ => covers.push(Cover { segment, covered: Vec::new() }),
        }
    }
    covers
}

fn segments(covers: &[Cover]) -> impl Iterator<Item = Segment> {
    covers.iter().flat_map(|cover| cover.covered.iter().copied().chain([cover.segment]))
}

/// Whether the shard was open, has not split, and no clock was set back.
fn is_uneventful(before: Mark, mark: Mark) -> bool {
    before.depth.is_some()
        && before.depth == mark.depth
        && (before.ahead_ms > 0) == (mark.ahead_ms > 0)
        && before.time_ms() <= mark.time_ms()
}

pub(super) const WINDOW: Limit = Limit::new("ms of a merged segment", 3_600_000, 2_000);
const WINDOWS_MIN: u64 = 24;
const MERGED_BYTES: Limit = Limit::new("bytes of a merged segment", 4 << 20, 16 << 10);
/// An hour has about 900.
pub(super) const PARTS_MAX: usize = 8_192;
/// After more failures in a row, it is not single objects that fail.
const FAILURES_MAX: u32 = 2;
/// `--verify` names all of them.
pub(super) const DAMAGED_MAX: usize = 16;
