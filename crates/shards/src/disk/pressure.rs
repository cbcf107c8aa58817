//! How far the disk is behind, which bounds the memory of the replicas.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use consensus::Pressure;
use tokio::time::Instant;

use super::Disk;
use super::journal::Backlog;
use crate::sync::locked;

/// When each running job on the files began, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Jobs(Mutex<Vec<Instant>>);

/// A job runs until this is dropped.
struct Job(Arc<Jobs>, Instant);

impl Jobs {
    /// Counts `work` from now until it has run, even if its caller stops waiting.
    pub(super) fn track<T, F: FnOnce() -> T>(self: &Arc<Self>, work: F) -> impl FnOnce() -> T + use<T, F> {
        let job = Job(Arc::clone(self), Instant::now());
        locked(&self.0).push(job.1);
        move || {
            let _job = job;
            work()
        }
    }

    pub(super) fn count(&self) -> usize {
        locked(&self.0).len()
    }

    fn longest(&self) -> Option<Duration> {
        locked(&self.0).first().map(Instant::elapsed)
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        let mut running = locked(&self.0.0);
        if let Some(own) = running.iter().position(|began| *began == self.1) {
            running.remove(own);
        }
    }
}

impl Disk {
    /// It reads only memory.
    pub(crate) fn pressure(&self) -> Pressure {
        let mut backlog = self.journal.backlog();
        // A read that hangs keeps a key from its turn, so no write would show the stall.
        backlog.waited = backlog.waited.max(self.health.reads.longest().unwrap_or_default());
        pressure(backlog, self.unsaved.load(Ordering::Relaxed), self.health.jobs.longest())
    }
}

/// `unsaved` was applied since the last checkpoint began. `job` is the age of the oldest job, such as that checkpoint.
fn pressure(Backlog { bytes, waited }: Backlog, unsaved: usize, job: Option<Duration>) -> Pressure {
    // Without a job no checkpoint is overdue, and nothing would end the wait.
    let is_full = bytes >= QUEUED_BYTES_MAX || (unsaved >= UNSAVED_BYTES_MAX && job.is_some());
    let (flush_max, job_max) = if is_full { (BLOCKED_MAX, BLOCKING_JOB_MAX) } else { (FLUSH_MAX, JOB_MAX) };
    let is_stalled = waited >= flush_max || job >= Some(job_max);
    Pressure { is_full, is_stalled }
}

const QUEUED_BYTES_MAX: usize = 16 << 20;
/// Twice as much as makes a checkpoint due.
const UNSAVED_BYTES_MAX: usize = 32 << 20;
/// By then a leader has given up on this node's answer.
const FLUSH_MAX: Duration = Duration::from_secs(5);
/// Callers wait meanwhile, so it is shorter than their default timeout.
const BLOCKED_MAX: Duration = Duration::from_secs(3);
/// The checkpoints of all replicas are slow under the same load. Then writes only wait, and reads go on.
const BLOCKING_JOB_MAX: Duration = Duration::from_secs(20);
/// A checkpoint of many scattered rows takes long on a slow disk, and delays no caller.
const JOB_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_journal_or_a_checkpoint_alone_fills_and_stalls_the_disk() {
        let (mib, seconds) = (|count: usize| count << 20, Duration::from_secs);
        for ((queued, waited), (unsaved, job), expected) in [
            ((15, 4), (31, Some(59)), (false, false)),
            ((16, 2), (0, None), (true, false)),
            ((16, 3), (0, None), (true, true)),
            ((0, 5), (0, None), (false, true)),
            ((0, 0), (32, Some(19)), (true, false)),
            ((0, 0), (32, Some(20)), (true, true)),
            ((0, 0), (0, Some(60)), (false, true)),
            ((0, 0), (32, None), (false, false)),
        ] {
            let found = pressure(
                Backlog { bytes: mib(queued), waited: seconds(waited) },
                mib(unsaved),
                job.map(seconds),
            );
            assert_eq!((found.is_full, found.is_stalled), expected, "{queued} {waited} {unsaved} {job:?}");
        }
    }
}
