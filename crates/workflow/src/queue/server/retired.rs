//! The server of a queue that its leader does not declare, as after a deploy that has renamed or removed it.
//!
//! It grants nothing. It keeps count of the tickets and keeps an operator's limits, because a rollback may bring the queue back.
//! Once no member declares the queue, it has the waiting runs replay, so that they ask the queue of their own build.

use std::time::Duration;

use durable::{Caller, DurableCx};
use genserver::{Cx, GenServer, HandleCast, Outcome, Routes, Wire};
use serde::{Deserialize, Serialize};

use super::{AUDIT, Alarm, DUE, LOST, QueueServer, ROWS_AT_ONCE, line};
use crate::format::wire::Control;
use crate::queue::{QUEUE_PREFIX, Release, Want};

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
        if !self.0.waiting.is_empty() && self.0.alarm_ms.is_none() {
            self.0.alarm_ms = Some(self.0.clock.now_ms);
            cx.remind(DUE, pause, Alarm::Due);
        }
        Outcome::Continue
    }

    /// Sends a page of the waiting runs away. Returns when to go on.
    async fn evict(&mut self, cx: &mut Cx<Self>) -> Duration {
        let page = self.0.waiting.range(..).take(ROWS_AT_ONCE).await;
        let store = cx.resource::<Caller>().expect("the kind has it");
        let is_declared = |queue| !store.members_with(&[QUEUE_PREFIX, queue].concat()).is_empty();
        if page.first().is_some_and(|(_, want)| is_declared(&want.ticket.queue)) {
            return CHECK_PAUSE;
        }
        for (_, Want { ticket, run, .. }) in page {
            self.0.release(ticket).await;
            cx.send_unlimited(&run, Control::Retry);
        }
        PAGE_PAUSE
    }
}

impl Wire for Retired {
    const TAG: &'static str = "workflow.queue";
}

impl GenServer for Retired {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Want>().cast::<Release>().cast::<Alarm>();
    }
}

impl HandleCast<Want> for Retired {
    async fn cast(&mut self, want: Want, cx: &mut Cx<Self>) -> Outcome {
        if !self.0.holders.contains_key(&want.ticket.id).await {
            let name = want.ticket.tenant.clone();
            let mut tenant = self.0.tenant(&name).await;
            tenant.waiting += u64::from(self.0.waiting.insert(line(&want.ticket), want).await);
            self.0.store(name, tenant).await;
        }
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
