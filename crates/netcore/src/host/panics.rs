//! The panics of a node's tasks. The runtime would only end such a task, and the node would look healthy without it.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::BoxFuture;

/// Records the panics of one node. All its layers share it, through [`Net::panics`](crate::Net::panics).
///
/// A `part` names the code in messages, such as `the archive`. A panic's own message is only logged, because it may quote data.
#[derive(Debug, Clone, Default)]
pub struct Panics(Arc<Record>);

#[derive(Debug, Default)]
struct Record {
    failure: OnceLock<&'static str>,
    failed: CancellationToken,
    /// For each part: how often it has panicked, and when it last did.
    survived: Mutex<BTreeMap<&'static str, (u64, Instant)>>,
}

impl Panics {
    /// Wraps a task that the node needs, and that nothing restarts. Its panic is the node's [failure](Self::failure).
    pub fn vital(
        &self,
        part: &'static str,
        task: BoxFuture<'static, ()>,
    ) -> impl Future<Output = ()> + use<> {
        let panics = self.clone();
        async move {
            if catch_panic(part, task).await.is_none() {
                panics.fail(part);
            }
        }
    }

    /// Runs work whose caller recovers from a panic. `None` if it has panicked, which counts as [survived](Self::survived).
    pub async fn contain<F: Future + Unpin>(&self, part: &'static str, work: F) -> Option<F::Output> {
        let output = catch_panic(part, work).await;
        if output.is_none() {
            self.count(part);
        }
        output
    }

    /// Runs work, and begins it again a second after each panic.
    pub async fn restart<F: Future>(&self, part: &'static str, work: impl Fn() -> F) -> F::Output {
        loop {
            if let Some(output) = self.contain(part, Box::pin(work())).await {
                return output;
            }
            tokio::time::sleep(RESTART_PAUSE).await;
        }
    }

    /// Records that a part has ended, and that nothing restarts it.
    pub fn fail(&self, part: &'static str) {
        self.0.failure.get_or_init(|| part);
        self.0.failed.cancel();
    }

    /// The first part that has failed. Only a restart of the node repairs that.
    #[must_use]
    pub fn failure(&self) -> Option<&'static str> {
        self.0.failure.get().copied()
    }

    /// Waits for a [failure](Self::failure). It is cancel safe.
    pub async fn failed(&self) {
        self.0.failed.cancelled().await;
    }

    /// The parts that have recovered from a panic in the last hour. Each has the number of its panics since its last quiet hour.
    #[must_use]
    pub fn survived(&self) -> Vec<(&'static str, u64)> {
        let survived = self.0.survived.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = survived.iter().filter(|(_, (_, last))| last.elapsed() < REMEMBERED_FOR);
        recent.map(|(part, (count, _))| (*part, *count)).collect()
    }

    pub(super) fn count(&self, part: &'static str) {
        let mut survived = self.0.survived.lock().unwrap_or_else(PoisonError::into_inner);
        survived.retain(|_, (_, last)| last.elapsed() < REMEMBERED_FOR);
        let before = survived.get(part).map_or(0, |(count, _)| *count);
        survived.insert(part, (before + 1, Instant::now()));
    }
}

/// Runs work whose caller turns a panic into an error. `None` if it has panicked, which is logged.
pub fn catch_panic<F: Future + Unpin>(
    part: &'static str,
    work: F,
) -> impl Future<Output = Option<F::Output>> {
    Catching { part, work }
}

struct Catching<F> {
    part: &'static str,
    work: F,
}

impl<F: Future + Unpin> Future for Catching<F> {
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match catch_unwind(AssertUnwindSafe(|| Pin::new(&mut self.work).poll(context))) {
            Ok(polled) => polled.map(Some),
            Err(payload) => {
                log(self.part, &*payload);
                Poll::Ready(None)
            }
        }
    }
}

fn log(part: &str, payload: &(dyn std::any::Any + Send)) {
    let formatted = payload.downcast_ref::<String>().map(String::as_str);
    let reason = formatted.or_else(|| payload.downcast_ref::<&str>().copied());
    tracing::error!(target: "netkernel::host::panics", part, reason, "a task panicked");
}

/// Work that always panics must not flood the log.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
/// Long enough for an alert to fire, and for an operator to look.
const REMEMBERED_FOR: Duration = Duration::from_secs(3_600);
