//! The driver's use of its store: commits, compaction, and the reload after a commit with an unknown outcome.

use std::sync::Arc;
use std::time::Duration;

use netcore::host;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::event::Pending;
use super::{Driver, TICK_MAX};
use crate::health::causes;
use crate::loading::{Seed, load};
use crate::proto::{Batch, Input, Machine, NotStored};
use crate::store::StoreError;

/// A batch that is being committed.
pub(super) struct Storing {
    batch: Arc<Batch>,
    began: Instant,
    pub(super) done: host::Blocking<Result<(), StoreError>>,
}

impl Driver {
    /// Begins to store a batch. Returns the outcome if there is nothing to wait for.
    pub(super) fn commit(&mut self, batch: Batch) -> Option<Result<(), NotStored>> {
        if batch.adds_values() && !self.raw.catalog.guard().set_has_keys(&self.raw.name, true) {
            return Some(Err(NotStored));
        }
        let Some(store) = self.store.clone() else { return Some(Ok(())) };
        let batch = Arc::new(batch);
        let stored = Arc::clone(&batch);
        let done = host::blocking(move || store.commit(&stored));
        self.storing = Some(Storing { batch, began: Instant::now(), done });
        None
    }

    /// Why the last write is not on the disk, if the disk has rejected it or has stalled.
    pub(super) fn disk_failure(&self) -> Option<String> {
        match self.storing.as_ref().map(|storing| storing.began.elapsed()) {
            Some(waited) if waited >= STALLED_AFTER => {
                Some(format!("the disk has not answered for {} s", waited.as_secs()))
            }
            _ => self.refused.as_ref().map(|(error, _)| error.clone()),
        }
    }

    pub(super) async fn stored(
        &mut self,
        (batch, outcome): (Arc<Batch>, Result<(), StoreError>),
        stop: &CancellationToken,
    ) {
        let table = &self.raw.name;
        match outcome {
            Ok(()) => {
                // A full disk accepts removals, so they do not show that it has room.
                if self.refused.take_if(|(_, added_values)| !*added_values || batch.adds_values()).is_some() {
                    tracing::info!(table, "the disk accepts writes again");
                }
                self.watchers.report(self.machine.changes(), &mut self.outbox);
                self.input(Input::Committed(Ok(())));
            }
            Err(error @ (StoreError::Unsure { .. } | StoreError::Panicked)) => {
                tracing::error!(table, error = causes(&error), "reloading the table");
                self.restart(stop).await;
            }
            Err(error) => {
                if self.refused.replace((causes(&error), batch.adds_values())).is_none() {
                    tracing::error!(table, error = causes(&error), "the disk rejects writes");
                }
                self.input(Input::Committed(Err(NotStored)));
            }
        }
    }

    /// Reloads the machine from the disk. Pending requests end without an answer. An unreadable disk is retried until the
    /// table is closed.
    async fn restart(&mut self, stop: &CancellationToken) {
        let Some(store) = self.store.clone() else { return };
        loop {
            let (store, me) = (Arc::clone(&store), self.raw.system.node().clone());
            let machine = host::blocking(move || {
                let (stored, _) = load(&*store)?;
                Ok::<_, crate::OpenError>(Machine::new(me, Seed::random()?.0, stored)?)
            });
            match machine.await {
                Ok(Ok(mut machine)) => {
                    machine.succeed();
                    machine.is_awaited = Pending::is_awaited;
                    self.machine = machine;
                    break;
                }
                Ok(Err(error)) => {
                    tracing::error!(
                        table = self.raw.name,
                        error = causes(&error),
                        "the table cannot be read"
                    );
                }
                Err(_) => tracing::error!(table = self.raw.name, "the store panicked"),
            }
            if tokio::time::timeout(TICK_MAX, stop.cancelled()).await.is_ok() {
                return;
            }
        }
        // The batch with the unknown outcome may be stored, and was not reported.
        self.watchers.report_missed(&mut self.outbox);
        self.check_sessions();
        self.place_machine();
    }

    /// Lets the store return unused space, after a start and whenever the table's size has changed.
    pub(super) fn reclaim(&mut self) {
        let Some(store) = self.store.clone().filter(|_| self.reclaiming.is_none()) else { return };
        let bytes = self.machine.bytes();
        if self.reclaimed_at_bytes.replace(bytes) != Some(bytes) {
            self.reclaiming = Some(host::blocking(move || store.reclaim(bytes)));
        }
    }
}

/// The outcome of the commit in flight. It never completes while there is none.
pub(super) async fn stored(storing: &mut Option<Storing>) -> (Arc<Batch>, Result<(), StoreError>) {
    let Some(Storing { batch, done, .. }) = storing else { return std::future::pending().await };
    let outcome = done.await.unwrap_or(Err(StoreError::Panicked));
    let batch = Arc::clone(batch);
    *storing = None;
    (batch, outcome)
}

/// The outcome of the reclamation in progress. It never completes while there is none.
pub(super) async fn reclaimed(
    reclaiming: &mut Option<host::Blocking<Result<(), StoreError>>>,
) -> Result<(), StoreError> {
    let Some(done) = reclaiming else { return std::future::pending().await };
    let outcome = done.await.unwrap_or(Err(StoreError::Panicked));
    *reclaiming = None;
    outcome
}

/// By then the requests of the batch have timed out.
const STALLED_AFTER: Duration = Duration::from_secs(5);
