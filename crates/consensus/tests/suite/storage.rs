//! Compaction, snapshots, and starts from a log that disagrees with its state machine.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use consensus::testing::check_storage;
use consensus::{BoxFuture, Entry, Error, Flushed, Log, LogState, LogWrite, MemoryLog, Payload, Role};
use tokio_util::task::TaskTracker;

use crate::group::{A, B, C, Group, Machine, position, settle, state_at};

/// Reads one entry at a time, flushes late, and can fail.
#[derive(Default)]
struct AwkwardLog {
    log: MemoryLog,
    flush_time: Duration,
    is_broken: AtomicBool,
    next_read_panics: AtomicBool,
    flushes: TaskTracker,
}

impl Log for AwkwardLog {
    fn state(&self) -> LogState {
        self.log.state()
    }

    fn entries(&self, indexes: Range<u64>) -> BoxFuture<'_, io::Result<Vec<Entry>>> {
        assert!(!self.next_read_panics.swap(false, Ordering::Relaxed), "a bug in the log");
        self.log.entries(indexes.start..indexes.start + 1)
    }

    #[expect(clippy::disallowed_methods, reason = "it is no task of a node")]
    fn write(&self, write: LogWrite, flushed: Option<Flushed>) {
        self.log.write(write, None);
        if let Some(flushed) = flushed.filter(|_| !self.is_broken.load(Ordering::Relaxed)) {
            let delay = tokio::time::sleep(self.flush_time);
            self.flushes.spawn(async {
                delay.await;
                flushed.complete(Ok(()));
            });
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_adapters_pass_the_storage_suite_of_openraft() {
    check_storage(|| (Arc::new(MemoryLog::default()), Machine::storing_every_entry())).await;
}

#[tokio::test(start_paused = true)]
async fn the_log_is_purged_only_on_request_and_only_up_to_the_stored_state() {
    let group = Group::led_by_first(&[A, B, C]).await;
    let leader = group.member(A);
    let (first, stored) = (group.write(A, "one").await, group.write(A, "two").await);
    leader.machine.checkpoint();
    group.write(A, "three").await;
    settle().await;
    for (asked, purged) in [(first.index, first), (u64::MAX, stored), (0, stored)] {
        leader.replica.compact(asked).await;
        settle().await;
        assert_eq!(
            (leader.log.state().purged, leader.replica.status().purged),
            (Some(purged), Some(purged.index))
        );
    }
    group.restart(A).await;
    group.elect(A).await;
    assert_eq!(group.commands(A), ["one", "two", "three"]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_lacks_purged_entries_is_sent_the_stored_state() {
    let group = Group::led_by_first(&[A, B, C]).await;
    group.network().cut.insert(C);
    group.write(A, "one").await;
    group.member(A).machine.checkpoint();
    group.write(A, "two").await;
    group.replica(A).compact(u64::MAX).await;
    settle().await;
    group.network().cut.clear();
    settle().await;
    assert_eq!(group.network().snapshots, 1);
    assert_eq!(group.commands(C), ["one", "two"]);
    group.restart(C).await;
    assert_eq!(group.commands(C), ["one"]);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_lacks_the_stored_position_continues_from_it() {
    let stored = position(7, B, 3);
    let entries = |number, count| {
        (0..count)
            .map(|index| Entry { position: position(number, C, index), payload: Payload::Blank })
            .collect()
    };
    let empty = [None, Some(LogWrite::Purge(stored))];
    let (shorter, stale, diverged) = (entries(2, 2), entries(2, 6), entries(9, 6));
    for write in
        empty.into_iter().chain([shorter, stale, diverged].map(|entries| Some(LogWrite::Append(entries))))
    {
        let (group, log) = (Group::default(), Arc::new(MemoryLog::default()));
        if let Some(write) = write {
            log.write(write, None);
        }
        group.start(A, log, Some(state_at(stored, &[A]))).await.unwrap();
        assert_eq!(group.replica(A).status().membership.voter_ids(), [A].into());
        group.elect(A).await;
        assert_eq!(group.write(A, "one").await, position(8, A, 5));
    }
}

#[tokio::test(start_paused = true)]
async fn a_log_that_was_purged_beyond_the_stored_state_is_refused() {
    let log = Arc::new(MemoryLog::default());
    log.write(LogWrite::Purge(position(1, A, 9)), None);
    let started = Group::default().start(A, log, Some(state_at(position(1, A, 8), &[A]))).await;
    assert!(matches!(started, Err(Error::Stopped(reason)) if reason.contains("entries are missing")));
}

#[tokio::test(start_paused = true)]
async fn disks_that_are_slower_than_the_lease_still_elect_write_and_replay() {
    let group = Group::default();
    for id in [A, B, C] {
        let log = Arc::new(AwkwardLog { flush_time: Duration::from_millis(500), ..AwkwardLog::default() });
        group.start(id, log, Some(state_at(position(0, A, 0), &[A, B, C]))).await.unwrap();
    }
    group.elect(A).await;
    group.write(A, "one").await;
    group.write(A, "two").await;
    settle().await;
    group.restart(B).await;
    group.elect(B).await;
    assert_eq!(group.commands(B), ["one", "two"]);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_write_stops_the_replica_and_is_not_acknowledged() {
    let (group, log) = (Group::default(), Arc::new(AwkwardLog::default()));
    group.start(A, log.clone(), Some(state_at(position(0, A, 0), &[A]))).await.unwrap();
    let (term, replica) = (group.elect(A).await, group.replica(A));
    log.is_broken.store(true, Ordering::Relaxed);
    assert!(matches!(replica.propose(term, "lost".into()).await, Err(Error::Stopped(_))));
    replica.shutdown().await;
    let status = replica.status();
    assert_eq!((status.role, replica.leading()), (Role::Stopped, None));
    assert!(status.failure.unwrap().contains("dropped a write"));
    assert!(group.commands(A).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_leader_stops_when_the_task_that_replicates_to_a_follower_panics() {
    let group = Group::default();
    let logs = [A, B].map(|id| (id, Arc::new(AwkwardLog::default())));
    for (id, log) in logs.clone() {
        group.start(id, log, Some(state_at(position(0, A, 0), &[A, B]))).await.unwrap();
    }
    group.elect(A).await;
    settle().await;
    logs[0].1.next_read_panics.store(true, Ordering::Relaxed);
    let leader = group.replica(A);
    let write = leader.propose(leader.leading().unwrap(), "one".into());
    assert!(tokio::time::timeout(Duration::from_secs(60), write).await.unwrap().is_err());
    settle().await;
    assert_eq!(leader.status().role, Role::Stopped);
    assert!(leader.status().failure.unwrap().contains("panicked"));
    tokio::time::timeout(Duration::from_secs(60), leader.shutdown()).await.unwrap();
}
