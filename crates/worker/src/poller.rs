//! A worker's tickets of one kind of tasks, and its heartbeat to their queue.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};

use durable::seams::hosting::HostingCaller;
use netkernel::host::{self, Tasks, watch};
use tokio::sync::Notify;
use tokio::time::Instant;
use workflow::__worker::{HEARTBEAT_PERIOD, Leases, Link, News, Offer, Stage, WorkerPhase, isolated, locked};

use crate::builder::StartError;
use crate::code::Code;
use crate::job::{Job, Status};

pub(crate) struct Kind {
    pub(crate) name: String,
    pub(crate) link: Arc<Link>,
    pub(crate) code: Code,
    pub(crate) slots: u32,
}

pub(crate) struct Poller {
    pub(crate) kind: Kind,
    /// They stop when it has drained.
    pub(crate) tasks: Tasks,
    /// For async code, which may block by mistake.
    pub(crate) isolated: Tasks,
    phase: watch::Sender<Phase>,
    tickets: Mutex<Leases<Arc<Status>>>,
    /// The code of an attempt has ended.
    freed: Notify,
    poll_now: Notify,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Working,
    /// It returns the tickets that it has not begun.
    Draining,
    /// It stops the others too.
    Interrupted,
}

impl Poller {
    pub(crate) fn start(kind: Kind, tasks: Tasks) -> Result<Arc<Self>, StartError> {
        let store = kind.link.store().clone();
        let poller = Arc::new(Self {
            isolated: isolated(|| Tasks::new("the worker", store.system().panics())),
            phase: watch::Sender::new(Phase::Working),
            tickets: Mutex::new(Leases::new(kind.slots)),
            freed: Notify::new(),
            poll_now: Notify::new(),
            kind,
            tasks,
        });
        poller.listen()?;

        let polling = Arc::clone(&poller);
        let work = store.begin_work();
        poller.tasks.spawn(async move {
            let _ends_with_it = (work, polling.tasks.guard(), polling.isolated.guard());
            polling.poll_until_drained().await;
        });
        let draining = Arc::clone(&poller);
        poller.tasks.spawn(async move {
            store.stopping().await;
            draining.advance(Phase::Draining);
        });
        Ok(poller)
    }

    pub(crate) fn advance(&self, next: Phase) {
        self.phase.send_modify(|phase| *phase = next.max(*phase));
        self.poll_now.notify_one();
    }

    pub(crate) fn is_working(&self) -> bool {
        *self.phase.borrow() == Phase::Working
    }

    /// It is cancel safe.
    pub(crate) async fn reached(&self, phase: Phase) {
        let _has_a_sender = self.phase.subscribe().wait_for(|current| *current >= phase).await.is_ok();
    }

    /// How many attempts have begun, and have no acknowledged outcome.
    pub(crate) fn unfinished(&self) -> usize {
        locked(&self.tickets).all().filter(|status| status.has_begun.load(Ordering::Relaxed)).count()
    }

    pub(crate) fn enter(&self, offer: &Offer, stage: Stage) {
        locked(&self.tickets).enter(offer.ticket(), stage);
        if stage == Stage::Reporting {
            self.freed.notify_waiters();
        }
    }

    /// Like [`enter`](Self::enter), as soon as the worker has room for that attempt. It is cancel safe.
    pub(crate) async fn enter_with_room(&self, offer: &Offer, stage: Stage) {
        let try_enter = || {
            let tickets = &mut *locked(&self.tickets);
            let has_room = tickets.has_room_for(offer);
            tickets.enter(offer.ticket(), if has_room { stage } else { Stage::Waiting });
            has_room
        };
        loop {
            let freed = self.freed.notified();
            if try_enter() {
                return;
            }
            freed.await;
        }
    }

    pub(crate) fn is_stalled(&self, offer: &Offer) -> bool {
        locked(&self.tickets).is_stalled(offer.ticket())
    }

    fn listen(self: &Arc<Self>) -> Result<(), StartError> {
        let poller = Arc::clone(self);
        let tasks = self.tasks.clone();
        let stopped = async move { tasks.stopped().await };
        self.kind
            .link
            .listen(move |news| poller.receive(news), stopped, Some(self.tasks.guard()))
            .map_err(|_| StartError::Stopped)
    }

    async fn poll_until_drained(self: &Arc<Self>) {
        let task = &self.kind.name;
        tracing::info!(task, slots = self.kind.slots, "the worker polls for a task");
        let mut failures = 0_u32;
        loop {
            let next = Instant::now() + HEARTBEAT_PERIOD;
            let load = locked(&self.tickets).load(!self.is_working());
            let is_last = load.phase == WorkerPhase::Stopped;
            match self.kind.link.heartbeat(load).await {
                _ if is_last => return,
                Ok(news) => {
                    if std::mem::take(&mut failures) >= REPORTED_FAILURE {
                        tracing::info!(task, "the worker has reached the queue of a task");
                    }
                    locked(&self.tickets).count_heartbeat();
                    self.receive(news);
                }
                Err(error) => {
                    failures = failures.wrapping_add(1);
                    if failures % REPORTED_EVERY == REPORTED_FAILURE {
                        tracing::warn!(
                            task,
                            error = error.to_string(),
                            "the worker cannot poll for a task, and retries: check that the nodes run and declare it"
                        );
                    }
                }
            }
            let _or_it_is_due = tokio::time::timeout_at(next, self.poll_now.notified()).await;
        }
    }

    fn receive(self: &Arc<Self>, News { offers, doubted }: News) {
        let tickets = &mut *locked(&self.tickets);
        for offer in offers {
            let ticket = offer.ticket();
            let status = Arc::<Status>::default();
            if !tickets.add(offer.clone(), Stage::Waiting, Arc::clone(&status)) {
                host::reached("a worker is offered a ticket that it has");
                continue;
            }
            let poller = Arc::clone(self);
            self.tasks.spawn(async move {
                Job { poller: &poller, offer, status }.run().await;
                poller.forget(ticket);
            });
        }
        for status in doubted.iter().filter_map(|ticket| tickets.get(*ticket)) {
            status.doubted.notify_one();
        }
    }

    fn forget(&self, ticket: u64) {
        let tickets = &mut *locked(&self.tickets);
        tickets.remove(ticket);
        if tickets.all().next().is_none() && !self.is_working() {
            self.poll_now.notify_one();
        }
    }
}

/// A single failure is ordinary during an election.
const REPORTED_FAILURE: u32 = 2;
/// About once a minute.
const REPORTED_EVERY: u32 = 30;
