//! What `App::test` needs from this crate. It is not part of the API.

use std::sync::Arc;
use std::time::Duration;

use durable::seams::hosting::HostingCaller;
use netkernel::host;

use super::Run;
use crate::execution::definition::Definition;
use crate::format::journal::since_1970_ms;
use crate::format::pending::Pending;
use crate::format::summary::{Status, Summary};
use crate::format::task::TASK_PREFIX;
use crate::format::wire::KIND_PREFIX;
pub use crate::function::mocks::{Mock, Mocks};
use crate::queue::{AUDIT, QUEUE_PREFIX};
pub use crate::replay::visits;
use crate::server::AWAIT_MAX;

/// Whether a reminder only repairs the effects of faults. A queue's audit would stop a skipping clock every five minutes.
#[must_use]
pub fn is_upkeep(kind: &str, reminder: &str) -> bool {
    kind.starts_with(QUEUE_PREFIX) && reminder == AUDIT
}

impl<I, O> Run<I, O> {
    /// Panics in a unit test that waits in vain for this run. One more request has returned no result after the time `took`.
    pub(super) async fn fail_stuck_test(&self, took: Duration, waited: &mut Duration) {
        let flow = self.kind.name();
        let definition = self.kind.store.resource::<Arc<Definition>>(&[KIND_PREFIX, flow].concat());
        let Some(mocks) = definition.as_deref().and_then(Mocks::of) else { return };
        if let Some(mistake) = mocks.mistake() {
            panic!("{mistake}");
        }
        // The clock has jumped, so the test is skipping time while it waits.
        if took > AWAIT_MAX + Duration::from_secs(1) {
            *waited = Duration::ZERO;
            return;
        }
        *waited += took;
        let Ok(summary) = self.describe().await else { return };
        let key = &self.key;
        assert!(
            summary.status != Status::Paused,
            "the run `{key}` of `{flow}` is paused: {}",
            summary.reason.unwrap_or_default()
        );
        assert!(
            *waited < PATIENCE || summary.outcome.is_some(),
            "the run `{key}` of `{flow}` has no result after {} simulated minutes. It waits for {}",
            PATIENCE.as_secs() / 60,
            obstacles(&summary)
        );
    }
}

fn obstacles(summary: &Summary) -> String {
    let mut obstacles = Vec::from_iter(summary.pending.iter().map(|(name, pending)| obstacle(name, pending)));
    if let Some(queue) = &summary.queue {
        obstacles.push(format!("a permit of the queue `{queue}`"));
    }
    if obstacles.is_empty() {
        return format!("no recorded operation, and its status is {}", summary.status);
    }
    obstacles.join("; ")
}

fn obstacle(name: &str, pending: &Pending) -> String {
    if let Some(error) = &pending.last_error {
        return format!("`{name}`, which has failed {} times: {error}", pending.failures);
    }
    if let Some(child) = &pending.child {
        return format!("the child `{child}`");
    }
    if let Some(due_ms) = pending.due_ms {
        let seconds = due_ms.saturating_sub(since_1970_ms(host::time_of_day())) / 1_000;
        return format!("the timer `{name}`, which is due in {seconds} s: call `skip`");
    }
    match pending.queue() {
        Some(queue) if queue.starts_with(TASK_PREFIX) => {
            format!("the task `{name}`: mock it, or add a worker")
        }
        Some(queue) => format!("a permit of the queue `{queue}` for `{name}`"),
        None if pending.sort.awaits_signal() => format!("the signal `{name}`"),
        None => format!("`{name}`"),
    }
}

/// It covers nine attempts with the default backoff. Each heartbeat in this time is simulated.
const PATIENCE: Duration = Duration::from_secs(300);
