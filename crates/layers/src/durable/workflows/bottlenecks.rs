//! Why runs wait in their queues. Only the queues know that.

use std::collections::BTreeMap;
use std::time::Duration;

use control::RunInfo;
use durable::Caller;
use tokio::sync::Mutex;
use tokio::time::Instant;
use workflow::{Bottleneck, QueueHandle, Summary};

use super::info::run_info;

/// For one command. It asks once for each queue and tenant.
pub(super) struct Bottlenecks {
    store: Caller,
    answers: Mutex<Answers>,
}

#[derive(Default)]
struct Answers {
    by_queue_and_tenant: BTreeMap<(String, String), Option<Bottleneck>>,
    waited: Duration,
}

impl Bottlenecks {
    pub(super) fn new(store: Caller) -> Self {
        Self { store, answers: Mutex::default() }
    }

    /// Like [`run_info`], with the bottlenecks.
    pub(super) async fn run_info(&self, kind: &str, key: &str, summary: Summary) -> RunInfo {
        let of_run = self.ask(summary.queue.as_deref(), summary.tenant.as_deref()).await;
        let mut of_operations = BTreeMap::new();
        for (name, pending) in &summary.pending {
            of_operations.insert(name.clone(), self.ask(pending.queue(), pending.tenant()).await);
        }
        let mut info = run_info(kind, key, summary);
        info.bottleneck = of_run;
        for operation in &mut info.pending {
            operation.bottleneck = of_operations.remove(&operation.name).flatten();
        }
        info
    }

    async fn ask(&self, queue: Option<&str>, tenant: Option<&str>) -> Option<String> {
        let (queue, tenant) = queue.zip(tenant)?;
        let place = (queue.to_owned(), tenant.to_owned());
        let answers = &mut *self.answers.lock().await;
        if !answers.by_queue_and_tenant.contains_key(&place) {
            let began = Instant::now();
            let queue = QueueHandle::new(&self.store, queue);
            let answer =
                tokio::time::timeout(PATIENCE.checked_sub(answers.waited)?, queue.bottleneck(tenant)).await;
            answers.waited += began.elapsed();
            answers.by_queue_and_tenant.insert(place.clone(), answer.ok().and_then(Result::ok).flatten());
        }
        Some(answers.by_queue_and_tenant[&place]?.name().to_owned())
    }
}

/// For all queues together. One without a leader must not keep its runs from being shown.
const PATIENCE: Duration = Duration::from_secs(1);
