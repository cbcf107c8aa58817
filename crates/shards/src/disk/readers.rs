//! The threads that look up the single rows that their callers could not read without blocking.
//!
//! Many of those lookups find their pages in a cache all the same, and take less time than waking a thread. So they share one, and more start only when the
//! disk makes them wait. A thread for each would also cost memory, because the allocator keeps several MiB for each thread.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use netkernel::host;
use tokio::sync::oneshot::{self, error::RecvError};
use tokio::time::Instant;

use crate::sync::locked;

/// Each waiting lookup has a task that awaits it, which bounds their number.
#[derive(Default)]
pub(super) struct Readers(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    lookups: VecDeque<Box<dyn FnOnce() + Send>>,
    threads: usize,
    /// Rises whenever a thread starts, or begins a lookup.
    progress: u64,
}

/// One of the threads.
struct Reader {
    readers: Arc<Readers>,
    has_finished: bool,
}

impl Readers {
    /// It fails if a lookup has panicked, or the runtime is shutting down.
    pub(super) fn run<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        self: &Arc<Self>,
        lookup: F,
    ) -> impl Future<Output = Result<T, RecvError>> {
        let (sender, mut receiver) = oneshot::channel();
        let mut queue = locked(&self.0);
        queue.lookups.push_back(Box::new(move || drop(sender.send(lookup()))));
        let mut progress = queue.progress;
        if queue.lookups.len() > queue.threads * LOOKUPS_PER_THREAD {
            self.add_thread(queue);
        }
        async move {
            let mut patience = STUCK;
            loop {
                if let Ok(result) = tokio::time::timeout(patience, &mut receiver).await {
                    return result;
                }
                let queue = locked(&self.0);
                let is_stuck = std::mem::replace(&mut progress, queue.progress) == queue.progress;
                if is_stuck && !queue.lookups.is_empty() {
                    self.add_thread(queue);
                }
                patience += patience / 2;
            }
        }
    }

    fn add_thread(self: &Arc<Self>, mut queue: MutexGuard<'_, Queue>) {
        if queue.threads < THREADS_MAX {
            queue.threads += 1;
            queue.progress += 1;
            drop(queue);
            let reader = Reader { readers: Arc::clone(self), has_finished: false };
            drop(host::blocking(move || reader.work()));
        }
    }
}

impl Reader {
    fn work(mut self) {
        let mut slow_in_a_row = 0;
        loop {
            let mut queue = locked(&self.readers.0);
            let Some(lookup) = queue.lookups.pop_front() else {
                queue.threads -= 1;
                self.has_finished = true;
                return;
            };
            queue.progress += 1;
            // A single slow one may only have waited for a core.
            if slow_in_a_row >= 2 && !queue.lookups.is_empty() {
                self.readers.add_thread(queue);
            } else {
                drop(queue);
            }
            let began = Instant::now();
            lookup();
            slow_in_a_row = if began.elapsed() >= SLOW { slow_in_a_row + 1 } else { 0 };
        }
    }
}

impl Drop for Reader {
    /// After a panic, or if it never ran, no other thread may be left for the waiting lookups.
    fn drop(&mut self) {
        if !self.has_finished {
            let mut queue = locked(&self.readers.0);
            queue.threads -= 1;
            let abandoned = std::mem::take(&mut queue.lookups);
            drop(queue);
            drop(abandoned);
        }
    }
}

impl std::fmt::Debug for Readers {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Readers").finish_non_exhaustive()
    }
}

/// Enough to keep a network volume busy.
const THREADS_MAX: usize = 16;
const LOOKUPS_PER_THREAD: usize = 128;
/// Several times as long as a lookup in the system's page cache.
const SLOW: Duration = Duration::from_micros(250);
/// If no thread has begun a lookup for this long, those that wait get another thread.
const STUCK: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn lookups_run_side_by_side_once_they_are_slow() {
        let readers = Arc::<Readers>::default();
        let (open, gate) = mpsc::sync_channel::<()>(1);
        let (signal, signalled) = mpsc::sync_channel(1);
        let slow = || {
            let began = Instant::now();
            while began.elapsed() < SLOW {}
        };
        // Nothing awaits them, so none counts as stuck.
        let (report, reported) = mpsc::sync_channel(1);
        drop(readers.run(move || gate.recv().unwrap()));
        drop([readers.run(slow), readers.run(slow)]);
        drop(readers.run(move || report.send(signalled.recv_timeout(Duration::from_secs(60)))));
        drop(readers.run(move || signal.send(())));
        open.send(()).unwrap();
        assert_eq!(reported.recv(), Ok(Ok(())));
    }

    #[tokio::test]
    async fn a_lookup_that_hangs_does_not_hold_up_the_next() {
        let readers = Arc::<Readers>::default();
        let (signal, signalled) = mpsc::sync_channel(1);
        let hanging = readers.run(move || signalled.recv_timeout(Duration::from_secs(60)));
        drop(readers.run(move || signal.send(())).await);
        assert_eq!(hanging.await, Ok(Ok(())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_panic_fails_the_waiting_lookups_and_later_ones_work() {
        let readers = Arc::<Readers>::default();
        let (open, gate) = mpsc::sync_channel::<()>(1);
        let panicking = readers.run(move || gate.recv().map(|()| panic!("a damaged page")));
        let behind = readers.run(|| 1);
        open.send(()).unwrap();
        assert!(panicking.await.is_err() && behind.await.is_err());
        assert_eq!(readers.run(|| 2).await, Ok(2));
    }
}
