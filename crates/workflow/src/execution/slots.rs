//! The limit on the steps of one kind that run on a node, and on those that wait in memory.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use netkernel::host::Tasks;
use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::{Semaphore, oneshot};

use crate::execution::activity::Activity;

pub(crate) struct Slots {
    running: Arc<Semaphore>,
    /// Those that run, and those that wait.
    admitted: Arc<Semaphore>,
}

/// Dropping it frees the slot.
pub(crate) type Slot = oneshot::Receiver<()>;

impl Slots {
    pub(crate) fn new(limit: usize) -> Self {
        let limit = limit.clamp(1, Semaphore::MAX_PERMITS - QUEUE_MAX);
        Self {
            running: Arc::new(Semaphore::new(limit)),
            admitted: Arc::new(Semaphore::new(limit + QUEUE_MAX)),
        }
    }

    /// Waits for a slot, which is held for at most `limit`, or until the threads of its attempt have ended. `None` if too many steps wait.
    ///
    /// A task holds it, because a function may keep a step without polling it, and wait for another step meanwhile.
    pub(crate) async fn acquire(
        &self,
        tasks: &Tasks,
        limit: Duration,
        activity: &Arc<Activity>,
    ) -> Option<Slot> {
        loop {
            let (place, running) =
                (Arc::clone(&self.admitted).try_acquire_owned().ok()?, Arc::clone(&self.running));
            let (mut grant, granted) = oneshot::channel();
            let activity = Arc::clone(activity);
            tasks.spawn(async move {
                let _permits = match select(pin!(running.acquire()), pin!(grant.closed())).await {
                    Either::Left((permit, _)) => (permit, place),
                    Either::Right(_) => return,
                };
                let (mut holder, slot) = oneshot::channel();
                drop(grant.send(slot));
                drop(tokio::time::timeout(limit.max(HOLD_MIN), holder.closed()).await);
                activity.rest().await;
            });
            let mut slot: Slot = granted.await.ok()?;
            if slot.try_recv() == Err(TryRecvError::Empty) {
                return Some(slot);
            }
        }
    }
}

/// Further runs leave memory, so that they do not take the room of other kinds.
const QUEUE_MAX: usize = 1_000;
/// A slot must not expire before its step has seen it.
const HOLD_MIN: Duration = Duration::from_secs(1);
