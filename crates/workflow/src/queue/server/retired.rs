//! The server of a queue that its leader does not declare, as after a deploy that has renamed or removed it.
//!
//! It grants nothing. It keeps count of the tickets and keeps an operator's limits, because a rollback may bring the queue back.
//! Once no member declares the queue, it has the waiting runs replay, so that they ask the queue of their own build.
//! It takes no heartbeats, so the tasks that run count as lost then.

use std::time::Duration;

use durable::seams::hosting::HostingCaller;
use durable::seams::messaging::MessagingCx;
use durable::{Caller, DurableCx};
use genserver::{Cx, GenServer, HandleCast, Outcome, Routes, Wire};
use serde::{Deserialize, Serialize};

use super::{AUDIT, Alarm, Claimant, DUE, LOST, QueueServer, ROWS_AT_ONCE};
use crate::format::fleet::Needs;
use crate::format::wire::Control;
use crate::queue::{QUEUE_PREFIX, Recall, Release, RestoreLease, Settle, Want, WantWorker, WantWorkerWith};

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Retired(QueueServer);

impl Retired {
    pub(crate) fn kind(store: Caller) -> durable::Kind<Self> {
        durable::Kind::<Self>::default().resource(store)
    }

    /// Each turn ends with this. It leaves one reminder while tickets wait, and otherwise none.
    fn watch(&mut self, pause: Duration, cx: &mut Cx<Self>) -> Outcome {
        if std::mem::take(&mut self.0.is_watched) {
            self.0.alarm_ms = None;
            for reminder in [LOST, AUDIT, DUE] {
                cx.cancel_reminder(reminder);
            }
        }
        if (!self.0.waiting.is_empty() || self.has_running_tasks()) && self.0.alarm_ms.is_none() {
            self.0.alarm_ms = Some(self.0.clock.now_ms);
            cx.remind(DUE, pause, Alarm::Due);
        }
        Outcome::Continue
    }

    fn has_running_tasks(&self) -> bool {
        self.0.arrivals.is_some() && !self.0.holders.is_empty()
    }

    async fn want(&mut self, want: Claimant, cx: &mut Cx<Self>) -> Outcome {
        if !self.0.holders.contains_key(&want.ticket.id).await {
            let name = want.ticket.tenant.clone();
            let mut tenant = self.0.tenant(&name).await;
            self.0.enqueue(want, &mut tenant).await;
            self.0.store(name, tenant).await;
        }
        self.watch(CHECK_PAUSE, cx)
    }

    /// Sends a page of the waiting runs away. Returns when to go on.
    async fn evict(&mut self, cx: &mut Cx<Self>) -> Duration {
        let waiting = self.0.waiting.range(..).take(ROWS_AT_ONCE).await;
        let mut page = Vec::from_iter(waiting.into_iter().map(|(_, want)| want));
        if self.has_running_tasks() {
            let holders = self.0.holders.range(..).take(ROWS_AT_ONCE).await;
            page.extend(holders.into_iter().map(|(_, (holder, _))| holder));
        }
        let store = cx.resource::<Caller>().expect("the kind has it");
        let is_declared = |queue| !store.members_with(&[QUEUE_PREFIX, queue].concat()).is_empty();
        if page.first().is_some_and(|want| is_declared(&want.ticket.queue)) {
            return CHECK_PAUSE;
        }
        for want in page {
            if want.task.is_some() {
                self.0.revoke(want, cx).await;
            } else {
                self.0.release(want.ticket).await;
                cx.send_unlimited(&want.run, Control::Retry);
            }
        }
        PAGE_PAUSE
    }
}

impl Wire for Retired {
    const TAG: &'static str = "workflow.queue";
}

impl GenServer for Retired {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Want>().cast::<Release>().cast::<Alarm>().cast::<WantWorker>().cast::<Recall>();
        routes.cast::<WantWorkerWith>().cast::<RestoreLease>().cast::<Settle>();
    }
}

impl HandleCast<Want> for Retired {
    async fn cast(&mut self, want: Want, cx: &mut Cx<Self>) -> Outcome {
        self.want(want.into(), cx).await
    }
}

impl HandleCast<WantWorker> for Retired {
    async fn cast(&mut self, WantWorker(want): WantWorker, cx: &mut Cx<Self>) -> Outcome {
        self.cast(WantWorkerWith(want, Needs::default()), cx).await
    }
}

impl HandleCast<WantWorkerWith> for Retired {
    async fn cast(&mut self, WantWorkerWith(want, needs): WantWorkerWith, cx: &mut Cx<Self>) -> Outcome {
        self.0.clock.advance(cx);
        let want = self.0.waiting_task(want, needs);
        self.want(want, cx).await
    }
}

impl HandleCast<RestoreLease> for Retired {
    async fn cast(&mut self, restore: RestoreLease, cx: &mut Cx<Self>) -> Outcome {
        self.0.restore_lease(restore).await;
        self.watch(CHECK_PAUSE, cx)
    }
}

impl HandleCast<Settle> for Retired {
    async fn cast(&mut self, Settle(ticket, _): Settle, cx: &mut Cx<Self>) -> Outcome {
        self.cast(Release(ticket), cx).await
    }
}

impl HandleCast<Recall> for Retired {
    async fn cast(&mut self, recall: Recall, cx: &mut Cx<Self>) -> Outcome {
        self.0.recall(recall, cx).await;
        self.watch(CHECK_PAUSE, cx)
    }
}

impl HandleCast<Release> for Retired {
    async fn cast(&mut self, Release(ticket): Release, cx: &mut Cx<Self>) -> Outcome {
        self.0.release(ticket).await;
        self.watch(CHECK_PAUSE, cx)
    }
}

impl HandleCast<Alarm> for Retired {
    async fn cast(&mut self, _: Alarm, cx: &mut Cx<Self>) -> Outcome {
        self.0.alarm_ms = None;
        // The first turn only waits, because the program may be about to spawn the queue.
        let pause = if self.0.is_watched { CHECK_PAUSE } else { self.evict(cx).await };
        self.watch(pause, cx)
    }
}

const CHECK_PAUSE: Duration = Duration::from_secs(5);
const PAGE_PAUSE: Duration = Duration::from_millis(20);
