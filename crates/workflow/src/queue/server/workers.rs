//! What the queue of a kind of tasks does beyond any other: it takes heartbeats, grants tickets to workers, and reports their loss.

use std::collections::BTreeMap;

use durable::DurableCx;
use durable::seams::messaging::MessagingCx;
use durable::seams::promises::TrustedMap;
use genserver::{Cx, GenServer, HandleCall, HandleCast, Outcome, ReplyTo};
use netkernel::host;
use netkernel::input::quote::shortened;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Claimant, Line, QueueServer, ROWS_AT_ONCE, SHOWN_MAX};
use crate::format::error::Error;
use crate::format::fleet::Needs;
use crate::format::journal::{milliseconds, since_1970_ms};
use crate::format::task::{Heartbeat, News, Offer, WorkerGone, WorkerSilent};
use crate::queue::listener::Listener;
use crate::queue::roster::{Differences, Roster, TICK};
use crate::queue::{Recall, RestoreLease, Settle, TaskSummary, Want, WantWorker, WantWorkerWith};
use crate::server::ResultType;

/// Where the ticket of a task stands.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum TaskStage {
    /// Since this time of the queue's clock. The ticket's own time is that of its first attempt.
    Waiting(u64),
    /// To this worker.
    Granted(u64),
    Recalled(u64),
}

/// It is in memory only.
pub(super) struct Workers {
    pub(super) roster: Roster,
    /// What this turn has for each worker.
    news: BTreeMap<u64, News>,
    /// When the queue was loaded, or last had a worker.
    served: Instant,
    is_ticking: bool,
    /// Where the search for a task that suits a free worker continues.
    pub(super) cursor: Option<Line>,
}

/// Finds the workers that are silent. Without a tick, it continues with their tickets.
struct Sweep {
    is_tick: bool,
}

impl QueueServer {
    /// Each worker that has a ticket gets a whole timeout. Otherwise a deploy of the nodes would repeat all tasks.
    pub(super) async fn load_workers(&mut self, cx: &mut Cx<Self>) {
        if cx.resource::<ResultType>().is_none() {
            return;
        }
        let mut roster = Roster::default();
        roster.set_excluded(&self.excluded);
        let mut holders = self.holders.range(..);
        while let Some((ticket, (holder, _))) = holders.next().await {
            if let Some(TaskStage::Granted(worker) | TaskStage::Recalled(worker)) = holder.task {
                roster.hold(worker, ticket, holder.needs);
            }
            if let Some(TaskStage::Recalled(_)) = holder.task {
                roster.recall(ticket);
            }
        }
        drop(holders);
        let workers = Workers {
            roster,
            news: BTreeMap::new(),
            served: Instant::now(),
            is_ticking: false,
            cursor: None,
        };
        self.workers.insert(workers).keep_ticking(cx);
    }

    /// A stand-in takes it too.
    pub(super) fn waiting_task(&mut self, want: Want, needs: Needs) -> Claimant {
        self.arrivals.get_or_insert_default();
        Claimant { task: Some(TaskStage::Waiting(self.clock.now_ms)), needs, ..want.into() }
    }

    async fn want_worker(&mut self, want: Want, needs: Needs, cx: &mut Cx<Self>) -> Outcome {
        self.begin_turn(cx);
        let claimant = self.waiting_task(want, needs);
        self.want(claimant, cx).await;
        self.dispatch(cx).await;
        Outcome::Continue
    }

    pub(super) fn has_worker_for(&self, want: &Claimant) -> bool {
        self.workers.as_ref().is_none_or(|workers| workers.roster.choose(&want.needs).is_some())
    }

    /// Counts a running attempt again, whatever the limits. A stand-in takes it too.
    pub(super) async fn restore_lease(&mut self, RestoreLease { want, lost_after }: RestoreLease) {
        let ticket = want.ticket.id;
        if self.holders.contains_key(&ticket).await {
            return;
        }
        // After a forced recovery it may still wait.
        self.release(want.ticket.clone()).await;
        let mut holder = self.waiting_task(want, Needs { lost_after, ..Needs::default() });
        let worker = self
            .workers
            .as_mut()
            .map_or(ticket, |workers| workers.roster.restore_lease(ticket, holder.needs.clone()));
        holder.task = Some(TaskStage::Granted(worker));
        holder.is_reinstated = true;
        let name = holder.ticket.tenant.clone();
        let mut tenant = self.tenant(&name).await;
        tenant.running += 1;
        self.holders.insert_trusted(ticket, (holder, self.clock.time_of_day_ms)).await;
        self.store(name, tenant).await;
    }

    pub(super) fn set_excluded(&mut self, name: String, is_excluded: bool) -> Result<(), Error> {
        let roster = &mut self.workers.as_mut().ok_or_else(no_tasks)?.roster;
        if !is_excluded {
            self.excluded.remove(&name);
        } else if !self.excluded.contains(&name) {
            if !roster.has_worker_named(&name) {
                return Err(Error::invalid(format_args!(
                    "the task has no worker or machine {:?}",
                    shortened(&name)
                )));
            }
            if self.excluded.len() >= EXCLUDED_MAX {
                return Err(Error::invalid(format_args!("{EXCLUDED_MAX} workers are excluded already")));
            }
            self.excluded.insert(name);
        }
        roster.set_excluded(&self.excluded);
        Ok(())
    }

    /// A stand-in takes it too.
    pub(super) async fn recall<S: GenServer>(&mut self, Recall { tickets, run }: Recall, cx: &mut Cx<S>) {
        for ticket in tickets {
            let Some((mut holder, granted_ms)) = self.holders.get(&ticket).await else {
                cx.send_unlimited(&run, WorkerGone { ticket });
                continue;
            };
            let Some(TaskStage::Granted(worker)) = holder.task else { continue };
            holder.task = Some(TaskStage::Recalled(worker));
            self.holders.insert_trusted(ticket, (holder, granted_ms)).await;
            if let Some(workers) = &mut self.workers {
                workers.roster.recall(ticket);
                workers.news.entry(worker).or_default().doubted.push(ticket);
            }
        }
    }

    /// Takes a ticket from its worker, and notifies its run.
    pub(super) async fn revoke<S: GenServer>(
        &mut self,
        Claimant { ticket, run, .. }: Claimant,
        cx: &mut Cx<S>,
    ) {
        host::reached("a worker is lost with a ticket");
        cx.send_unlimited(&run, WorkerGone { ticket: ticket.id });
        if let Some(workers) = &mut self.workers {
            workers.roster.disown(ticket.id);
        }
        self.release(ticket).await;
    }

    pub(super) async fn task_summary(&self, cx: &mut Cx<Self>) -> Option<TaskSummary> {
        let Workers { roster, served, .. } = self.workers.as_ref()?;
        let now_ms = self.clock.at(since_1970_ms(cx.now()));
        let oldest = match &self.arrivals {
            Some(arrivals) => arrivals.range(..).take(1).await.pop(),
            None => None,
        };
        Some(TaskSummary {
            oldest_ms: oldest.map(|((arrived_ms, _), _)| now_ms.saturating_sub(arrived_ms)),
            unserved_ms: (!roster.is_served()).then(|| milliseconds(served.elapsed())),
            ..roster.summary(SHOWN_MAX)
        })
    }

    async fn heartbeat(&mut self, heartbeat: Heartbeat, cx: &mut Cx<Self>) -> Result<News, Error> {
        let workers = self.workers.as_mut().ok_or_else(no_tasks)?;
        if cx.is_read_only() {
            return Err(Error::invalid("the store is restored for reading only"));
        }
        let had_free_slot = workers.roster.has_free_slot();
        let Differences { unlisted, doubted } = workers.roster.heartbeat(heartbeat)?;
        workers.keep_ticking(cx);
        let has_new_slot = !had_free_slot && workers.roster.has_free_slot();
        // A task may have waited for this worker, or for one that has gone since.
        if !self.ready.is_empty()
            && (has_new_slot || (self.obstacle(cx).is_none() && self.next_claimant().await.is_some()))
        {
            self.begin_turn(cx);
            self.dispatch(cx).await;
        }
        let mut offers = Vec::new();
        for ticket in unlisted {
            offers.extend(self.holders.get(&ticket).await.map(|(holder, _)| offer(holder)));
        }
        Ok(News { offers, doubted })
    }

    async fn sweep(&mut self, Sweep { is_tick }: Sweep, cx: &mut Cx<Self>) {
        let Some(workers) = &mut self.workers else { return };
        if is_tick {
            workers.tick(cx);
        }
        let lost = Vec::from_iter(workers.roster.lost_tickets().take(ROWS_AT_ONCE));
        let silent = workers.roster.take_silent_tickets(ROWS_AT_ONCE);
        if lost.is_empty() && silent.is_empty() {
            return;
        }
        self.begin_turn(cx);
        for ticket in silent {
            if let Some((holder, _)) = self.holders.get(&ticket).await {
                cx.send_unlimited(&holder.run, WorkerSilent { ticket });
            }
        }
        for ticket in lost {
            let (holder, _) =
                self.holders.get(&ticket).await.expect("the roster has only tickets that are held");
            self.revoke(holder, cx).await;
        }
        self.dispatch(cx).await;
        let _the_next_tick_goes_on = cx.addr().try_cast(Sweep { is_tick: false });
    }
}

impl Workers {
    pub(super) fn grant(&mut self, claimant: &mut Claimant) {
        let worker = self.roster.assign(claimant.ticket.id, claimant.needs.clone());
        claimant.task = Some(TaskStage::Granted(worker));
        self.news.entry(worker).or_default().offers.push(offer(claimant.clone()));
    }

    /// The news leave after the commit. A grant that is rolled back would exceed the limits, and nobody would watch its worker.
    pub(super) fn send_news(&mut self, cx: &mut Cx<QueueServer>) {
        let mut messages = Vec::new();
        for (worker, news) in std::mem::take(&mut self.news) {
            if let Some(node) = self.roster.node_of(worker) {
                messages.push((Listener::address(cx.system(), node, worker), news));
            }
        }
        if messages.is_empty() {
            return;
        }
        let committed = cx.committed();
        cx.spawn(async move {
            if committed.await {
                for (listener, news) in messages {
                    let _its_next_heartbeat_repeats_them = listener.try_cast(news);
                }
            }
        });
    }

    fn tick(&mut self, cx: &mut Cx<QueueServer>) {
        if self.roster.is_served() {
            self.served = Instant::now();
        }
        self.roster.tick();
        self.is_ticking = false;
        self.keep_ticking(cx);
    }

    fn keep_ticking(&mut self, cx: &mut Cx<QueueServer>) {
        if !self.is_ticking && !self.roster.is_empty() && !cx.is_read_only() {
            self.is_ticking = true;
            cx.cast_after(TICK, Sweep { is_tick: true });
        }
    }
}

fn offer(Claimant { ticket, run, operation, .. }: Claimant) -> Offer {
    let run = run.key().map_or_default(ToString::to_string);
    Offer { ticket, run, operation: operation.unwrap_or_default() }
}

fn no_tasks() -> Error {
    Error::invalid("that queue has no tasks")
}

impl HandleCast<WantWorker> for QueueServer {
    async fn cast(&mut self, WantWorker(want): WantWorker, cx: &mut Cx<Self>) -> Outcome {
        self.want_worker(want, Needs::default(), cx).await
    }
}

impl HandleCast<WantWorkerWith> for QueueServer {
    async fn cast(&mut self, WantWorkerWith(want, needs): WantWorkerWith, cx: &mut Cx<Self>) -> Outcome {
        self.want_worker(want, needs, cx).await
    }
}

impl HandleCast<RestoreLease> for QueueServer {
    async fn cast(&mut self, restore: RestoreLease, cx: &mut Cx<Self>) -> Outcome {
        self.begin_turn(cx);
        self.restore_lease(restore).await;
        if let Some(workers) = &mut self.workers {
            workers.keep_ticking(cx);
        }
        self.dispatch(cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Settle> for QueueServer {
    async fn cast(&mut self, Settle(ticket, evidence): Settle, cx: &mut Cx<Self>) -> Outcome {
        self.begin_turn(cx);
        if let Some(workers) = &mut self.workers {
            workers.roster.weigh(ticket.id, &evidence);
        }
        self.release(ticket).await;
        self.dispatch(cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Recall> for QueueServer {
    async fn cast(&mut self, recall: Recall, cx: &mut Cx<Self>) -> Outcome {
        self.begin_turn(cx);
        self.recall(recall, cx).await;
        self.dispatch(cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Sweep> for QueueServer {
    async fn cast(&mut self, sweep: Sweep, cx: &mut Cx<Self>) -> Outcome {
        self.sweep(sweep, cx).await;
        Outcome::Continue
    }
}

impl HandleCall<Heartbeat> for QueueServer {
    async fn call(
        &mut self,
        heartbeat: Heartbeat,
        reply: ReplyTo<Result<News, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        reply.send(self.heartbeat(heartbeat, cx).await)
    }
}

/// Each turn of the queue writes their names.
const EXCLUDED_MAX: usize = 100;
