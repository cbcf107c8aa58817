//! The attempts that a run has given up, and that a worker or a thread has yet to end.
//!
//! Their operations are closed as those of any step, so journals and resumes know no difference. But each keeps its permit, and the
//! function begins no operation meanwhile. Otherwise a refund could overtake its charge.

use std::collections::BTreeMap;
use std::time::Duration;

use durable::DurableCx;
use futures_util::future::join_all;
use genserver::Cx;
use netkernel::host;
use serde::{Deserialize, Serialize};

use super::turn::Turn;
use super::{Server, definition, now_ms};
use crate::execution::activity::STOPS_WITHIN;
use crate::execution::handover::stop_thread;
use crate::format::features::Features;
use crate::format::pending::{Runner, Thread};
use crate::format::ticket::Ticket;
use crate::format::wire::Alarm;
use crate::queue::{self, Recall};

#[derive(Serialize, Deserialize)]
pub(super) enum Stopping {
    /// Its worker or its queue reports its end.
    Task(Ticket),
    /// The run asks its node.
    Thread { thread: Thread, ticket: Option<Ticket>, since_ms: u64 },
}

impl Stopping {
    pub(super) fn ticket(&self) -> Option<&Ticket> {
        match self {
            Self::Task(ticket) => Some(ticket),
            Self::Thread { ticket, .. } => ticket.as_ref(),
        }
    }

    pub(super) fn has_ticket(&self, id: u64) -> bool {
        self.ticket().is_some_and(|ticket| ticket.id == id)
    }

    /// With when the run gave it up.
    fn thread(&self) -> Option<(&Thread, u64)> {
        match self {
            Self::Task(_) => None,
            Self::Thread { thread, since_ms, .. } => Some((thread, *since_ms)),
        }
    }
}

impl Turn<'_> {
    /// Gives up the attempt of a pending operation, if a worker or a thread has it.
    pub(super) fn stop_attempt(&mut self, name: &str) {
        let Some(attempts) = self.run.pending.get_mut(name).map(|pending| &mut pending.attempts) else {
            return;
        };
        let Some(runner) = attempts.runner.take() else { return };
        host::reached("a run waits for an attempt to stop");
        let ticket = attempts.ticket.take();
        let stopping = match runner {
            Runner::Worker { claim, .. } => {
                let ticket = ticket.expect("a task keeps its ticket while a worker has it");
                if Features::of(self.cx).fleets {
                    self.run.extras.unreported.add(ticket.id, claim);
                }
                Stopping::Task(ticket)
            }
            Runner::Thread(thread) => {
                self.cx.remind(STOPPING, CHECK_PAUSE_MIN, Alarm::Stopping);
                Stopping::Thread { thread, ticket, since_ms: self.now_ms }
            }
        };
        self.run.extras.stopping.push(stopping);
    }

    /// The function leaves memory, so nothing would take the results of its blocking steps.
    pub(super) fn stop_threads(&mut self) {
        let blocking = self
            .run
            .pending
            .iter()
            .filter(|(_, pending)| matches!(pending.attempts.runner, Some(Runner::Thread(_))));
        for name in Vec::from_iter(blocking.map(|(name, _)| name.clone())) {
            self.stop_attempt(&name);
        }
    }
}

impl Server {
    /// The function has ended. Returns whether the run must wait for an attempt.
    pub(super) fn stop_attempts(&mut self, cx: &mut Cx<Self>) -> bool {
        let open = self
            .pending
            .iter()
            .filter(|(_, pending)| pending.attempts.task.is_some() || pending.attempts.runner.is_some());
        let ids = Vec::from_iter(open.map(|(name, pending)| pending.id(name)));
        if !ids.is_empty() {
            self.change(cx, |mut turn| {
                for id in &ids {
                    turn.stop_attempt(&id.name);
                    turn.pending(id).attempts.ticket = None;
                }
            });
        }
        !self.extras.stopping.is_empty()
    }

    pub(super) fn is_stopping(&self, ticket: u64) -> bool {
        self.extras.stopping.iter().any(|attempt| attempt.has_ticket(ticket))
    }

    /// Whether a worker or a thread may be running one of its attempts.
    pub(super) fn works_elsewhere(&self) -> bool {
        !self.extras.stopping.is_empty()
            || self.pending.values().any(|pending| pending.attempts.runner.is_some())
    }

    /// Whether a permit would leak if the key were deleted now. The queue of a task does without the run.
    pub(super) fn keeps_permit_of_thread(&self) -> bool {
        self.extras.stopping.iter().any(|attempt| matches!(attempt, Stopping::Thread { ticket: Some(_), .. }))
    }

    pub(super) async fn task_has_stopped(&mut self, ticket: u64, cx: &mut Cx<Self>) {
        self.forget_stopped(|attempt| attempt.has_ticket(ticket), cx).await;
    }

    /// Asks the nodes of the threads, ever more rarely.
    pub(super) async fn check_threads(&mut self, cx: &mut Cx<Self>) {
        let definition = &definition(cx);
        let threads = Vec::from_iter(
            self.extras.stopping.iter().filter_map(|attempt| Some(attempt.thread()?.0.clone())),
        );
        let ask = |thread: Thread| async move { stop_thread(definition, &thread).await.then_some(thread.id) };
        let ended = join_all(threads.into_iter().map(ask)).await;
        self.forget_stopped(
            |attempt| attempt.thread().is_some_and(|(thread, _)| ended.contains(&Some(thread.id))),
            cx,
        )
        .await;

        let Some(since_ms) =
            self.extras.stopping.iter().filter_map(|attempt| Some(attempt.thread()?.1)).max()
        else {
            return;
        };
        let waited = Duration::from_millis(now_ms(cx).saturating_sub(since_ms));
        if waited >= STOPS_WITHIN {
            self.warn("it waits for a blocking step that does not stop: have the step call `check`, or restart its node", cx);
        }
        cx.remind(STOPPING, (waited / 4).clamp(CHECK_PAUSE_MIN, CHECK_PAUSE_MAX), Alarm::Stopping);
    }

    /// Recalls the tasks among the stopping attempts from this place on. With a message for each, a thousand would not fit into a turn.
    pub(super) fn recall_from(&self, first: usize, cx: &mut Cx<Self>) {
        let mut by_queue = BTreeMap::<&str, Vec<u64>>::new();
        for attempt in self.extras.stopping.iter().skip(first) {
            if let Stopping::Task(ticket) = attempt {
                by_queue.entry(&ticket.queue).or_default().push(ticket.id);
            }
        }
        for (queue, tickets) in by_queue {
            let definition = definition(cx);
            for tickets in tickets.chunks(RECALLED_AT_ONCE) {
                let recall = Recall { tickets: tickets.to_vec(), run: definition.run(cx.key()) };
                cx.send_direct(&queue::address(&definition.store, queue), recall);
            }
        }
    }

    async fn forget_stopped(&mut self, has_stopped: impl Fn(&Stopping) -> bool, cx: &mut Cx<Self>) {
        self.change(cx, |turn| turn.run.extras.stopping.retain(|attempt| !has_stopped(attempt)));
        if self.extras.stopping.is_empty() {
            self.wake(self.journal.len(), cx).await;
            self.yield_if_idle(cx);
        }
    }
}

/// The queue writes a row for each.
const RECALLED_AT_ONCE: usize = 64;
const STOPPING: &str = "stopping";
const CHECK_PAUSE_MIN: Duration = Duration::from_millis(20);
pub(super) const CHECK_PAUSE_MAX: Duration = Duration::from_secs(5);
