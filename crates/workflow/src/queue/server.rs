//! The durable server of one queue. A grant reads only the first rows of its maps, however many tickets wait.

mod operating;
pub(super) mod retired;
mod search;
mod workers;

use std::collections::BTreeSet;
use std::time::Duration;

use durable::seams::messaging::MessagingCx;
use durable::seams::promises::{PromisingKind, TrustedMap};
use durable::{DurableAddr, DurableCx, Map};
use genserver::{Cx, GenServer, HandleCast, InitError, Outcome, Routes, Wire};
use serde::{Deserialize, Serialize};

use self::workers::{TaskStage, Workers};
use super::limits::{Limits, Meter};
use super::{
    Explain, Grant, Operate, Recall, Release, RestoreLease, Settle, Want, WantWorker, WantWorkerWith,
};
use crate::format::fleet::Needs;
use crate::format::journal::since_1970_ms;
use crate::format::mark::is_default;
use crate::format::task::Heartbeat;
use crate::format::ticket::Ticket;
use crate::server::Server;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct QueueServer {
    /// An operator's.
    #[serde(skip_serializing_if = "is_default")]
    changed: Limits,
    is_paused: bool,
    waiting: Map<Line, Claimant>,
    /// By the id of a ticket, with the time of day of its grant.
    holders: Map<u64, (Claimant, u64)>,
    tenants: Map<String, Tenant>,
    /// The tenants that could get a permit, in the order in which they will: by urgency, and then by [rank](Tenant::rank).
    ready: Map<(Urgency, u64), String>,
    /// The tenants that wait for their own rates, by when that ends.
    cooling: Map<(u64, String), bool>,
    meter: Meter,
    granted: u64,
    /// The turn of the tenant that is last in the rotation.
    turns: u64,
    clock: Clock,
    /// The limits of each tenant under which `ready` and `cooling` are filled.
    #[serde(skip_serializing_if = "is_default")]
    indexed_for: Limits,
    /// The next tenant whose standing may still follow earlier limits.
    #[serde(skip_serializing_if = "Option::is_none")]
    reindex_from: Option<String>,
    /// The time of the reminder [`Alarm::Due`].
    #[serde(skip_serializing_if = "Option::is_none")]
    alarm_ms: Option<u64>,
    /// Its standing reminders are set.
    is_watched: bool,
    /// A rate has applied to a grant since it was loaded.
    #[serde(skip)]
    is_metered: bool,
    /// The tasks that wait, by their arrival and the ids of their tickets. It exists from the first task on.
    #[serde(skip_serializing_if = "Option::is_none")]
    arrivals: Option<Map<(u64, u64), bool>>,
    /// The workers and machines that get no tasks.
    #[serde(skip_serializing_if = "is_default")]
    excluded: BTreeSet<String>,
    /// If this node declares it as a kind of tasks.
    #[serde(skip)]
    workers: Option<Workers>,
}

/// Who waits for a permit, or holds one. Except for a task, it is stored as its [`Want`].
#[derive(Clone, Serialize, Deserialize)]
struct Claimant {
    ticket: Ticket,
    run: DurableAddr<Server>,
    operation: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    task: Option<TaskStage>,
    #[serde(default, skip_serializing_if = "is_default")]
    needs: Needs,
    #[serde(default, skip_serializing_if = "is_default")]
    is_reinstated: bool,
}

/// A ticket's tenant, urgency, time and id.
type Line = (String, Urgency, u64, u64);
/// A negated priority, so that the highest sorts first.
type Urgency = i64;

/// It is stored while it has tickets, waits for its rate, or has limits of its own.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Tenant {
    running: u64,
    waiting: u64,
    turn: u64,
    standing: Standing,
    meter: Meter,
    #[serde(skip_serializing_if = "is_default")]
    own: Limits,
}

/// Where a tenant is listed.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
enum Standing {
    /// It has no ticket that waits, or is at its limit.
    #[default]
    Aside,
    Ready(Urgency, u64),
    Cooling(u64),
}

/// It follows the time of day forwards only, so that a clock which is set back does not stall a rate.
#[derive(Default, Serialize, Deserialize)]
struct Clock {
    now_ms: u64,
    time_of_day_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Alarm {
    /// A rate allows the next permit, or a turn has left work.
    Due,
    /// The new leader may have declared other limits.
    Lost,
    /// Asks the old holders from this id on whether they still have their tickets.
    Audit(u64),
}

pub(crate) fn kind(limits: Limits) -> durable::Kind<QueueServer> {
    durable::Kind::<QueueServer>::default()
        .timers_in_memory()
        .forbid_put_back()
        .runs_early::<Want>(QueueServer::may_run_early)
        .runs_early::<Release>(QueueServer::may_run_early)
        .runs_early::<WantWorker>(QueueServer::may_run_early)
        .runs_early::<WantWorkerWith>(QueueServer::may_run_early)
        .runs_early::<Settle>(QueueServer::may_run_early)
        .shares_turns()
        .trusted_types()
        .resource(limits)
}

impl QueueServer {
    fn limits(&self, cx: &Cx<Self>) -> Limits {
        self.changed.or(declared(cx))
    }

    /// Grants that pile up behind a slow commit start together, which would exceed a rate. And with work left for an alarm, each
    /// message writes too much to share a turn.
    fn may_run_early(&self) -> bool {
        !self.is_metered && self.alarm_ms.is_none()
    }

    /// Each handler that changes the queue begins with this, and ends with [`dispatch`](Self::dispatch).
    fn begin_turn(&mut self, cx: &mut Cx<Self>) {
        self.clock.advance(cx);
        if !std::mem::replace(&mut self.is_watched, true) {
            cx.remind_after_loss(LOST, Alarm::Lost);
            // The heartbeats of workers make an audit unnecessary.
            if self.workers.is_none() {
                cx.remind(AUDIT, AUDIT_PAUSE, Alarm::Audit(0));
            }
        }
        let of_tenant = self.limits(cx).of_tenant();
        if std::mem::replace(&mut self.indexed_for, of_tenant) != of_tenant {
            self.reindex_from = Some(String::new());
        }
    }

    async fn want(&mut self, want: Claimant, cx: &mut Cx<Self>) {
        if self.holders.contains_key(&want.ticket.id).await {
            if want.task.is_none() {
                grant(want, cx);
            }
            return;
        }
        let name = want.ticket.tenant.clone();
        let mut tenant = self.tenant(&name).await;
        // The usual case writes half as many rows.
        let is_first = self.ready.is_empty() && self.cooling.is_empty() && tenant.waiting == 0;
        if is_first
            && self.obstacle(cx).is_none()
            && self.obstacle_of(&mut tenant).is_none()
            && self.has_worker_for(&want)
        {
            self.hold(want, &mut tenant, cx).await;
        } else {
            self.enqueue(want, &mut tenant).await;
        }
        self.store(name, tenant).await;
    }

    /// A request may be repeated.
    async fn enqueue(&mut self, want: Claimant, tenant: &mut Tenant) {
        if let (Some(arrivals), Some(TaskStage::Waiting(arrived_ms))) = (&mut self.arrivals, want.task) {
            if self.waiting.contains_key(&line(&want.ticket)).await {
                return;
            }
            arrivals.insert_trusted((arrived_ms, want.ticket.id), true).await;
        }
        tenant.waiting += u64::from(self.waiting.insert_trusted(line(&want.ticket), want).await);
    }

    async fn dequeue(&mut self, want: &Claimant, tenant: &mut Tenant) {
        if let (Some(arrivals), Some(TaskStage::Waiting(arrived_ms))) = (&mut self.arrivals, want.task) {
            arrivals.remove(&(arrived_ms, want.ticket.id)).await;
        }
        self.waiting.remove(&line(&want.ticket)).await;
        tenant.waiting -= 1;
    }

    async fn release(&mut self, ticket: Ticket) {
        let Some(mut tenant) = self.tenants.get(&ticket.tenant).await else { return };
        if self.holders.remove(&ticket.id).await {
            tenant.running -= 1;
            if let Some(workers) = &mut self.workers {
                workers.roster.release(ticket.id);
            }
        } else if let Some(want) = self.waiting.get(&line(&ticket)).await {
            self.dequeue(&want, &mut tenant).await;
        }
        self.store(ticket.tenant, tenant).await;
    }

    /// Grants the permits that are free, and sets the reminder for the next.
    async fn dispatch(&mut self, cx: &mut Cx<Self>) {
        self.reindex().await;
        self.warm().await;
        let now_ms = self.clock.now_ms;
        let times = [
            self.serve(cx).await,
            self.first_cooling().await.map(|(due_ms, _)| due_ms),
            self.reindex_from.as_ref().map(|_| now_ms),
        ];
        if let Some(workers) = &mut self.workers {
            workers.send_news(cx);
        }
        let Some(due_ms) = times.into_iter().flatten().min() else { return };
        if self.alarm_ms.is_none_or(|set_ms| due_ms < set_ms) {
            self.alarm_ms = Some(due_ms);
            cx.remind(DUE, Duration::from_millis(due_ms.saturating_sub(now_ms)), Alarm::Due);
        }
    }

    /// Serves the tenants that are ready. Returns when to go on, if no message would cause that.
    async fn serve(&mut self, cx: &mut Cx<Self>) -> Option<u64> {
        for _ in 0..ROWS_AT_ONCE {
            match self.obstacle(cx) {
                _ if self.ready.is_empty() => return None,
                Some(Obstacle::Limit) => return None,
                Some(Obstacle::Until(due_ms)) => return Some(due_ms),
                None => {
                    let want = self.next_claimant().await?;
                    self.serve_one(want, cx).await;
                }
            }
        }
        Some(self.clock.now_ms)
    }

    async fn serve_one(&mut self, want: Claimant, cx: &mut Cx<Self>) {
        let name = want.ticket.tenant.clone();
        let mut tenant = self.tenant(&name).await;
        // Its limits may have been lowered since it was listed.
        if self.obstacle_of(&mut tenant).is_none() {
            self.dequeue(&want, &mut tenant).await;
            self.hold(want, &mut tenant, cx).await;
        }
        self.store(name, tenant).await;
    }

    /// Grants a permit. Its tenant goes to the back.
    async fn hold(&mut self, mut want: Claimant, tenant: &mut Tenant, cx: &mut Cx<Self>) {
        let rate = self.limits(cx).rate;
        let own_rate = tenant.own.or(self.indexed_for).rate;
        self.meter.pay(rate, self.clock.now_ms);
        tenant.meter.pay(own_rate, self.clock.now_ms);
        self.is_metered |= rate.is_some() || own_rate.is_some();
        tenant.running += 1;
        tenant.turn = self.next_turn();
        self.granted += 1;
        match self.workers.as_mut().filter(|_| want.task.is_some()) {
            Some(workers) => workers.grant(&mut want),
            None => grant(want.clone(), cx),
        }
        self.holders.insert_trusted(want.ticket.id, (want, self.clock.time_of_day_ms)).await;
    }

    /// What keeps the queue from granting a permit now.
    fn obstacle(&mut self, cx: &Cx<Self>) -> Option<Obstacle> {
        let limits = self.limits(cx);
        let lacks_worker = self.workers.as_ref().is_some_and(|workers| !workers.roster.has_free_slot());
        if self.is_paused || lacks_worker || !limits.has_room(self.holders.len()) {
            return Some(Obstacle::Limit);
        }
        self.meter.due_ms(limits.rate, self.clock.now_ms).map(Obstacle::Until)
    }

    fn obstacle_of(&self, tenant: &mut Tenant) -> Option<Obstacle> {
        let limits = tenant.own.or(self.indexed_for);
        let due_ms = tenant.meter.due_ms(limits.rate, self.clock.now_ms);
        due_ms.map(Obstacle::Until).or((!limits.has_room(tenant.running)).then_some(Obstacle::Limit))
    }

    async fn tenant(&mut self, name: &str) -> Tenant {
        match self.tenants.get(name).await {
            Some(tenant) => tenant,
            None => Tenant { turn: self.next_turn(), ..Tenant::default() },
        }
    }

    fn next_turn(&mut self) -> u64 {
        self.turns += 1;
        self.turns
    }

    /// Stores a tenant that has changed, and lists it where it now belongs.
    async fn store(&mut self, name: String, mut tenant: Tenant) {
        let standing = match self.obstacle_of(&mut tenant) {
            Some(Obstacle::Until(due_ms)) => Standing::Cooling(due_ms),
            None if tenant.waiting > 0 => {
                let ((_, urgency, ..), _) =
                    self.waiting.prefix(&name).take(1).await.pop().expect("it has a ticket");
                Standing::Ready(urgency, tenant.rank())
            }
            _ => Standing::Aside,
        };
        if standing != tenant.standing {
            match std::mem::replace(&mut tenant.standing, standing) {
                Standing::Ready(urgency, rank) => _ = self.ready.remove(&(urgency, rank)).await,
                Standing::Cooling(due_ms) => _ = self.cooling.remove(&(due_ms, name.clone())).await,
                Standing::Aside => {}
            }
            match standing {
                Standing::Ready(urgency, rank) => _ = self.ready.insert((urgency, rank), name.clone()).await,
                Standing::Cooling(due_ms) => _ = self.cooling.insert((due_ms, name.clone()), true).await,
                Standing::Aside => {}
            }
        }
        if tenant.running + tenant.waiting == 0 && standing == Standing::Aside && is_default(&tenant.own) {
            self.tenants.remove(&name).await;
        } else {
            self.tenants.insert_trusted(name, tenant).await;
        }
    }

    /// Lists some of the tenants again whose rates allow their next permits.
    async fn warm(&mut self) {
        for _ in 0..ROWS_AT_ONCE {
            let first = self.first_cooling().await;
            let Some((_, name)) = first.filter(|(due_ms, _)| *due_ms <= self.clock.now_ms) else { return };
            let tenant = self.tenant(&name).await;
            self.store(name, tenant).await;
        }
    }

    async fn first_cooling(&self) -> Option<(u64, String)> {
        if self.cooling.is_empty() {
            return None;
        }
        self.cooling.range(..).take(1).await.pop().map(|(first, _)| first)
    }

    /// Lists a page of the tenants again, after their limits have changed.
    async fn reindex(&mut self) {
        let Some(from) = self.reindex_from.take() else { return };
        let mut page = self.tenants.range(from..).take(ROWS_AT_ONCE + 1).await;
        self.reindex_from = page.split_off(page.len().min(ROWS_AT_ONCE)).pop().map(|(name, _)| name);
        for (name, tenant) in page {
            self.store(name, tenant).await;
        }
    }

    /// A forced recovery may have lost a grant or a release, or a whole run. So old permits are granted again.
    async fn audit(&self, from: u64, cx: &mut Cx<Self>) {
        let mut page = self.holders.range(from..).take(ROWS_AT_ONCE + 1).await;
        let next = page.split_off(page.len().min(ROWS_AT_ONCE)).pop().map(|(id, _)| id);
        for (_, (want, granted_ms)) in page {
            if Duration::from_millis(self.clock.time_of_day_ms.abs_diff(granted_ms)) >= AUDIT_PAUSE {
                grant(want, cx);
            }
        }
        cx.remind(AUDIT, next.map_or(AUDIT_PAUSE, |_| AUDIT_PAGE_PAUSE), Alarm::Audit(next.unwrap_or(0)));
    }
}

#[derive(Clone, Copy)]
enum Obstacle {
    /// A release, a worker or an operator ends it.
    Limit,
    /// A rate.
    Until(u64),
}

impl Tenant {
    /// Sorts by the permits that it holds, and then by its turn. It is one number, as in the rows that earlier releases have stored.
    fn rank(&self) -> u64 {
        (self.running.min(u64::MAX >> TURN_BITS) << TURN_BITS) | (self.turn % (1 << TURN_BITS))
    }
}

impl Clock {
    fn at(&self, time_of_day_ms: u64) -> u64 {
        self.now_ms + time_of_day_ms.saturating_sub(self.time_of_day_ms)
    }

    fn advance<S: GenServer>(&mut self, cx: &mut Cx<S>) {
        let time_of_day_ms = since_1970_ms(cx.now());
        *self = Self { now_ms: self.at(time_of_day_ms), time_of_day_ms };
    }
}

impl From<Want> for Claimant {
    fn from(Want { ticket, run, operation }: Want) -> Self {
        Self { ticket, run, operation, task: None, needs: Needs::default(), is_reinstated: false }
    }
}

fn line(Ticket { id, tenant, priority, since_ms, .. }: &Ticket) -> Line {
    (tenant.clone(), -i64::from(*priority), *since_ms, *id)
}

fn grant(Claimant { ticket, run, operation, .. }: Claimant, cx: &mut Cx<QueueServer>) {
    cx.send_direct(&run, Grant { ticket, operation });
}

fn declared(cx: &Cx<QueueServer>) -> Limits {
    *cx.resource().expect("the kind has them")
}

impl Wire for QueueServer {
    const TAG: &'static str = "workflow.queue";
}

impl Wire for Alarm {
    const TAG: &'static str = "workflow.queue_alarm";
}

impl GenServer for QueueServer {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        self.load_workers(cx).await;
        Ok(())
    }

    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Operate>().cast::<Want>().cast::<Release>().cast::<Alarm>();
        routes.call::<Heartbeat>().cast::<WantWorker>().cast::<Recall>();
        routes.call::<Explain>().cast::<WantWorkerWith>().cast::<RestoreLease>().cast::<Settle>();
    }
}

impl HandleCast<Want> for QueueServer {
    async fn cast(&mut self, want: Want, cx: &mut Cx<Self>) -> Outcome {
        self.begin_turn(cx);
        self.want(want.into(), cx).await;
        self.dispatch(cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Release> for QueueServer {
    async fn cast(&mut self, Release(ticket): Release, cx: &mut Cx<Self>) -> Outcome {
        self.begin_turn(cx);
        self.release(ticket).await;
        self.dispatch(cx).await;
        Outcome::Continue
    }
}

impl HandleCast<Alarm> for QueueServer {
    async fn cast(&mut self, alarm: Alarm, cx: &mut Cx<Self>) -> Outcome {
        self.begin_turn(cx);
        match alarm {
            Alarm::Due => self.alarm_ms = None,
            Alarm::Lost => cx.remind_after_loss(LOST, Alarm::Lost),
            Alarm::Audit(from) => self.audit(from, cx).await,
        }
        self.dispatch(cx).await;
        Outcome::Continue
    }
}

const DUE: &str = "due";
const LOST: &str = "lost";
pub(crate) const AUDIT: &str = "audit";
const AUDIT_PAUSE: Duration = Duration::from_secs(300);
const AUDIT_PAGE_PAUSE: Duration = Duration::from_millis(100);
/// The most grants or tenants of one handler.
const ROWS_AT_ONCE: usize = 64;
const SHOWN_MAX: usize = 100;
/// They last a century at 5,000 grants a second, and leave room for a million permits of one tenant.
const TURN_BITS: u32 = 44;
