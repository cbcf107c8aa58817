//! The archive as a whole: the leader of shard 0 prunes it and looks for gaps, and every node reports on its uploads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use netkernel::host::Limit;
use tokio::time::{Instant, sleep};

use super::Node;
use super::shard::Shard;
use crate::archive::{Archive, ArchiveError, Period, time_at};
use crate::format::{Archived, StoreInfo};
use crate::stamps::Stamps;
use crate::status::{ArchiveStatus, Problem, Status};
use crate::sync::locked;

/// What a node has uploaded since it opened its files.
#[derive(Default)]
pub(super) struct Uploaded {
    objects: AtomicU64,
    bytes: AtomicU64,
}

impl Node {
    pub(super) fn stamps(&self) -> &Arc<Stamps> {
        &self.context.router.stamps
    }

    /// A leader of release 0.1.3 would reject a request with a stamp.
    pub(super) fn may_stamp(&self) -> bool {
        let has_version =
            |shard| locked(&self.peers).led(shard).is_some_and(|led| led.version >= STAMP_VERSION);
        self.stamps().latest() > 0 || self.numbers().all(has_version)
    }

    pub(super) fn count_upload(&self, bytes: usize) {
        self.uploaded.objects.fetch_add(1, Ordering::Relaxed);
        self.uploaded.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Makes the archive this store's. One that has lost this node's uploads may be an empty mount point, and is not begun again.
    pub(super) async fn claim(&self, archive: &Archive, store: StoreInfo) -> Result<(), ArchiveError> {
        archive.claim(store, self.uploaded.objects.load(Ordering::Relaxed) == 0).await
    }

    /// The last entry of a shard that the archive does not need from this replica.
    pub(super) fn archived(&self, shard: &Shard) -> u64 {
        let own = locked(&shard.uploads).as_ref().map(|uploads| uploads.archived);
        match own.or_else(|| locked(&self.peers).led(shard.number)?.archived) {
            Some(Archived { index, .. }) => index,
            None if self.settings.archive.is_some() && self.disk.version() >= STAMP_VERSION => 0,
            None => u64::MAX,
        }
    }

    /// Adds the state of this node's uploads.
    pub(crate) fn describe_archive(&self, status: &mut Status) {
        if self.settings.archive.is_none() {
            return;
        }
        let (mut lag, mut reason) = (Duration::ZERO, None);
        for shard in self.shards() {
            if let Some(uploads) = &*locked(&shard.uploads) {
                let behind = uploads.complete_at.elapsed();
                lag = lag.max(behind);
                let slow = (behind >= LAG_MAX).then(|| format!("it lags by {} s", behind.as_secs()));
                let failure = uploads.failure.clone().filter(|_| behind >= FAILURE_GRACE).or(slow);
                reason = reason.or(failure.map(|failure| format!("shard {}: {failure}", shard.number)));
            }
            status.problems.extend(locked(&shard.survey).clone());
        }
        for shard in &status.shards {
            let is_left_out = locked(&self.peers).led(shard.shard).is_some_and(|led| led.archived.is_none());
            if let Some(leader) = shard.leader.as_ref().filter(|_| is_left_out && shard.is_serving) {
                reason =
                    reason.or(Some(format!("shard {}: its leader `{leader}` has no archive", shard.shard)));
            }
        }
        status.problems.extend(reason.map(|reason| Problem::ArchiveFailing { reason }));
        let [uploads, uploaded_bytes] =
            [&self.uploaded.objects, &self.uploaded.bytes].map(|count| count.load(Ordering::Relaxed));
        status.archive = Some(ArchiveStatus { lag, uploads, uploaded_bytes });
    }

    /// The newest image of each shard. A new one may end a gap, or replace older objects.
    fn images(&self) -> Vec<Option<u64>> {
        self.numbers().map(|shard| Some(locked(&self.peers).led(shard)?.archived?.image)).collect()
    }

    /// Prunes the archive, and returns its latest gap.
    async fn survey(&self, archive: &Archive, store: StoreInfo) -> Result<Option<Problem>, ArchiveError> {
        let now_ms = self.clock.now().earliest_ms;
        let horizon_ms = now_ms.saturating_sub(u64::try_from(archive.keep.as_millis()).unwrap_or(u64::MAX));
        let mut history = archive.history().await?;
        if history.store() != store.id {
            return Err(archive.of_other_store(history.store()));
        }
        history.prune(horizon_ms.min(history.kept_since_ms(archive.keep))).await?;
        Ok(last_gap(&history.periods(), time_at(horizon_ms), time_at(now_ms)))
    }
}

impl Shard {
    /// Runs while this replica leads.
    pub(super) async fn keep_archive(&self, node: &Node) -> std::convert::Infallible {
        let Some(archive) = node.settings.archive.as_ref().filter(|_| self.number == 0) else {
            return std::future::pending().await;
        };
        let mut pause = SURVEY_PAUSE.millis();
        loop {
            sleep(pause).await;
            let (began, images) = (Instant::now(), node.images());
            let surveyed = node.survey(archive, self.store).await;
            let is_settled = matches!(
                surveyed,
                Ok(None | Some(Problem::ArchiveGap { is_open: false, .. }))
                    | Err(ArchiveError::Damaged { .. })
            );
            let problem = match surveyed {
                Ok(gap) => gap,
                Err(error @ ArchiveError::Damaged { .. }) => {
                    Some(Problem::ArchiveFailing { reason: error.to_string() })
                }
                // The uploads report that.
                Err(
                    ArchiveError::OtherStore { .. }
                    | ArchiveError::SeveralStores { .. }
                    | ArchiveError::Empty { .. },
                ) => None,
                Err(error) => Some(Problem::ArchiveFailing { reason: format!("pruning fails: {error}") }),
            };
            *locked(&self.survey) = problem;
            // Listing a large archive takes long, and costs money. One that fails has been waited for enough.
            pause = SURVEY_PAUSE
                .millis()
                .max(began.elapsed() * if is_settled { 20 } else { 1 })
                .min(SURVEY_PERIOD);
            while is_settled
                && node.images() == images
                && began.elapsed() < SURVEY_PERIOD.min(archive.keep / 4)
            {
                sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

fn last_gap(periods: &[Period], horizon: SystemTime, now: SystemTime) -> Option<Problem> {
    let shown = humantime::format_rfc3339_millis;
    let (times, is_open) = match periods {
        [] => ("any time".to_owned(), true),
        [.., last] if last.until + LAG_MAX < now => (format!("a time after {}", shown(last.until)), true),
        [.., before, last] if last.from > horizon => {
            (format!("a time between {} and {}", shown(before.until), shown(last.from)), false)
        }
        _ => return None,
    };
    Some(Problem::ArchiveGap { times, is_open })
}

const STAMP_VERSION: u32 = 3;
/// Well above the minute for which an idle store uploads nothing.
const LAG_MAX: Duration = Duration::from_secs(300);
/// Single requests to an object store fail now and then.
const FAILURE_GRACE: Duration = Duration::from_secs(10);
const SURVEY_PAUSE: Limit = Limit::new("ms between the surveys of an archive", 15_000, 2_000);
const SURVEY_PERIOD: Duration = Duration::from_secs(3_600);
