//! A worker's tickets of one kind of tasks, and its heartbeat to their queue.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

use netkernel::host::{self, Tasks, watch};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;
use workflow::__worker::{Link, Load, News, POLL_PERIOD, WorkerPhase, isolated, locked};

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
    /// The queue counts them too, but not the attempts that it has given up.
    pub(crate) slots: Semaphore,
    phase: watch::Sender<Phase>,
    /// By ticket, from its offer until its run has acknowledged the outcome.
    jobs: Mutex<BTreeMap<u64, Arc<Status>>>,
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
            slots: Semaphore::new(kind.slots as usize),
            phase: watch::Sender::new(Phase::Working),
            jobs: Mutex::default(),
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
        locked(&self.jobs).values().filter(|status| status.has_begun()).count()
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
            let next = Instant::now() + POLL_PERIOD;
            let load = self.load();
            let is_last = load.phase == WorkerPhase::Stopped;
            match self.kind.link.poll(load).await {
                _ if is_last => return,
                Ok(news) => {
                    if std::mem::take(&mut failures) >= REPORTED_FAILURE {
                        tracing::info!(task, "the worker has reached the queue of a task");
                    }
                    for status in locked(&self.jobs).values() {
                        status.count_poll();
                    }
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

    fn load(&self) -> Load {
        let jobs = locked(&self.jobs);
        let count =
            |holds: fn(&Status) -> bool| jobs.values().map(|status| u32::from(holds(status))).sum::<u32>();
        Load {
            tickets: jobs.keys().copied().collect(),
            slots: (self.kind.slots + count(Status::is_stalled)).saturating_sub(count(Status::is_superseded)),
            overdue: count(Status::is_overdue),
            awaiting_trial: jobs.iter().find(|(_, status)| status.awaits_trial()).map(|(ticket, _)| *ticket),
            phase: match (self.is_working(), jobs.is_empty()) {
                (true, _) => WorkerPhase::Working,
                (false, false) => WorkerPhase::Draining,
                (false, true) => WorkerPhase::Stopped,
            },
        }
    }

    fn receive(self: &Arc<Self>, News { offers, doubted }: News) {
        let jobs = &mut *locked(&self.jobs);
        for offer in offers {
            let ticket = offer.ticket();
            let Entry::Vacant(vacant) = jobs.entry(ticket) else {
                host::reached("a worker is offered a ticket that it has");
                continue;
            };
            let status = Arc::clone(vacant.insert(Arc::default()));
            let poller = Arc::clone(self);
            self.tasks.spawn(async move {
                Job { poller: &poller, offer, status }.run().await;
                poller.forget(ticket);
            });
        }
        for status in doubted.iter().filter_map(|ticket| jobs.get(ticket)) {
            status.doubted.notify_one();
        }
    }

    fn forget(&self, ticket: u64) {
        let jobs = &mut *locked(&self.jobs);
        jobs.remove(&ticket);
        if jobs.is_empty() && !self.is_working() {
            self.poll_now.notify_one();
        }
    }
}

/// A single failure is ordinary during an election.
const REPORTED_FAILURE: u32 = 2;
/// About once a minute.
const REPORTED_EVERY: u32 = 30;
