//! The leader of a shard, for one term: it runs the shard's servers, and commits their turns.
//!
//! Everything here belongs to that term. When the term ends or an entry fails, all servers end, and the next leader loads them from
//! the committed rows.

mod agenda;
mod backup;
mod failing;
mod feed;
mod gate;
mod key;
mod outbox;
mod queries;
mod receipts;
mod timers;
mod turn;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard};

use consensus::{Replica, Term};
use keyed::Key;
use netkernel::Responder;
use netkernel::host::Tasks;
use netkernel::trace::Trace;
use tokio::sync::Notify;

use self::backup::Backup;
use self::failing::Failures;
use self::feed::Feed;
use self::gate::{Gate, Release};
use self::timers::Timers;
use crate::disk::{Broken, Health, Machine, Rows};
use crate::error::Error;
use crate::rows::{self, Write};
use crate::service::Shared;
use crate::settings::{Rule, Rules};
use crate::status::Failing;
use crate::sync::locked;
use crate::wire::{Call, Discard, Operation, Reply, ShardId, StoreInfo};

pub(crate) struct Lead {
    seat: Seat,
    tasks: Tasks,
    state: Mutex<State>,
    /// The gate has a batch to commit.
    submitted: Notify,
    /// A batch was committed.
    committed: Notify,
    /// A reminder is due before the timer task would wake.
    reminder_set: Notify,
}

/// Where a leader works.
#[derive(Clone)]
pub(crate) struct Seat {
    pub(crate) shared: Arc<Shared>,
    pub(crate) store: StoreInfo,
    pub(crate) shard: ShardId,
    pub(crate) generation: u64,
    pub(crate) rows: Arc<Rows>,
    pub(crate) health: Health,
    pub(crate) rules: Rules,
}

struct State {
    gate: Gate,
    /// The keys that have a task.
    active: BTreeMap<Key, Mailbox>,
    /// The size of all calls in the mailboxes.
    waiting_bytes: usize,
    /// How many mailboxes are `is_reminded`.
    reminded: usize,
    timers: Timers,
    /// The shards that a task forwards to, and whether it has to look again.
    forwarding: BTreeMap<ShardId, bool>,
    feed: Option<Feed>,
    backup: Option<Backup>,
    failing: Failures,
    is_over: bool,
}

#[derive(Default)]
struct Mailbox {
    calls: VecDeque<Job>,
    /// Reminders and messages up to this time are due.
    due_ms: Option<u64>,
    /// The timer task has woken the key, and it has not handled all that is due.
    is_reminded: bool,
    wake: Arc<Notify>,
}

struct Job {
    call: Call,
    responder: Responder,
    trace: Trace,
}

impl Lead {
    /// The caller has applied an entry of this term, so the rows hold all that earlier leaders have committed.
    pub(crate) fn new(seat: Seat, tasks: &Tasks) -> Result<Arc<Self>, Broken> {
        let state = State {
            gate: Gate::new(Arc::clone(&seat.rows), seat.health.clone(), seat.generation)?,
            active: BTreeMap::new(),
            waiting_bytes: 0,
            reminded: 0,
            timers: Timers::default(),
            forwarding: BTreeMap::new(),
            feed: None,
            backup: None,
            failing: Failures::default(),
            is_over: false,
        };
        let (submitted, committed, reminder_set) = (Notify::new(), Notify::new(), Notify::new());
        let (tasks, state) = (tasks.child(), Mutex::new(state));
        let lead = Arc::new(Self { seat, tasks, state, submitted, committed, reminder_set });
        outbox::resume(&lead).inspect_err(|Broken| lead.end())?;
        lead.spawn(timers::remind(Arc::clone(&lead)));
        lead.spawn(timers::expire(Arc::clone(&lead)));
        Ok(lead)
    }

    /// Commits batches until one fails.
    pub(crate) async fn commit(self: &Arc<Self>, replica: &Replica<Machine>, term: Term) {
        loop {
            let Some(entry) = self.state().gate.dispatch() else {
                self.submitted.notified().await;
                // Calls that arrived together get their turns first, and share the entry.
                tokio::task::yield_now().await;
                continue;
            };
            let result = match entry {
                Some(entry) => replica.propose(term, entry).await.map(drop),
                None if self.seat.rules.keep(Rule::ConfirmReads) => replica.confirm(term).await,
                None => Ok(()),
            };
            if let Err(error) = result {
                if !self.seat.rules.keep(Rule::FailedEntryEndsServers) {
                    let gate = &mut self.state().gate;
                    drop(gate.committed());
                    continue;
                }
                return tracing::debug!(shard = self.seat.shard, %error, "a durable shard's entry failed");
            }
            if self.seat.health.check().is_err() {
                return;
            }
            let mut state = self.state();
            let (changes, releases) = state.gate.committed();
            if let Some(feed) = &mut state.feed {
                feed.record(changes);
            }
            drop(state);
            self.committed.notify_waiters();
            releases.into_iter().for_each(|release| self.release(release));
        }
    }

    fn release(self: &Arc<Self>, release: Release) {
        match release {
            Release::Reply(responder, reply) => reply.send(responder),
            Release::Publish(publication) => self.seat.shared.publish(publication),
            Release::Forward(target) => outbox::forward(self, target),
        }
    }

    /// Ends all servers. Calls that have not begun are retried elsewhere.
    pub(crate) fn end(&self) {
        self.tasks.stop();
        let mut state = self.state();
        state.is_over = true;
        let (active, abandoned) = (std::mem::take(&mut state.active), state.gate.abandon());
        drop(state);
        drop(abandoned);
        for job in active.into_values().flat_map(|mailbox| mailbox.calls) {
            Reply::retry(LEADER_CHANGED).send(job.responder);
        }
    }

    pub(crate) fn handle(self: &Arc<Self>, operation: Operation, responder: Responder) {
        // Calls wait in their mailboxes. All else would pile up at the gate of a leader that has lost its quorum.
        if !matches!(operation, Operation::Call(_)) && self.state().gate.is_full() {
            return Reply::Retry { leader: None, cause: Error::Overloaded }.send(responder);
        }
        // A failed disk drops the responder, so the caller retries.
        let _broken = match operation {
            Operation::Call(call) => return self.call(Job { call, responder, trace: Trace::current() }),
            Operation::Deliver { source, generation, messages } => {
                outbox::receive(self, &rows::received(source, generation), messages, responder)
            }
            Operation::Scan { prefix, from, limit, with_states } => {
                queries::scan(self, (&prefix, &from), limit, with_states, responder)
            }
            Operation::Inspect(key) => queries::inspect(self, &key, responder),
            Operation::Changes { prefix, cursor } => return feed::changes(self, &prefix, cursor, responder),
            Operation::Backup(id, step) => return backup::step(self, id, step, responder),
        };
    }

    fn call(self: &Arc<Self>, job: Job) {
        let (key, bytes) = (job.call.key.clone(), job.bytes());
        if self.seat.store.shard_of(&key) != self.seat.shard {
            return Reply::Failed(Error::invalid("the key belongs to another shard")).send(job.responder);
        }
        let capacity = match self.seat.shared.kind(key.kind()) {
            Ok(kind) => kind.options().mailbox,
            // Messages to a misspelt kind fail too.
            Err(_) if job.call.message.is::<Discard>() => 1,
            Err(error) => return Reply::from(Err(error)).send(job.responder),
        };
        let mut state = self.state();
        let has_room = match state.active.get(&key) {
            Some(mailbox) => mailbox.calls.len() < capacity,
            None => state.active.len() < ACTIVE_MAX,
        };
        let refusal = if state.is_over {
            Reply::retry(LEADER_CHANGED)
        } else if !has_room || state.waiting_bytes + bytes > WAITING_BYTES_MAX {
            Reply::Failed(Error::Overloaded)
        } else {
            state.waiting_bytes += bytes;
            return self.activate(&mut state, &key).calls.push_back(job);
        };
        drop(state);
        refusal.send(job.responder);
    }

    /// Wakes the task of a key, or starts it.
    fn activate<'a>(self: &Arc<Self>, state: &'a mut State, key: &Key) -> &'a mut Mailbox {
        let mailbox = state.active.entry(key.clone()).or_insert_with(|| {
            let mailbox = Mailbox::default();
            self.spawn(key::run(Arc::clone(self), key.clone(), Arc::clone(&mailbox.wake)));
            mailbox
        });
        mailbox.wake.notify_one();
        mailbox
    }

    /// Has a key handle its reminders and messages that are due by `due_ms`.
    fn wake(self: &Arc<Self>, state: &mut State, key: &Key, due_ms: u64) {
        let mailbox = self.activate(state, key);
        mailbox.due_ms = mailbox.due_ms.max(Some(due_ms));
    }

    fn submit(&self, state: &mut State, writes: Vec<Write>, releases: impl IntoIterator<Item = Release>) {
        if !state.is_over {
            state.gate.submit(writes, releases);
            self.submitted.notify_one();
        }
    }

    /// Sends a reply when all that has been written so far is committed, and a quorum has confirmed this leader since.
    fn reply(&self, state: &mut State, responder: Responder, reply: Reply) {
        self.submit(state, Vec::new(), [Release::Reply(responder, reply)]);
    }

    /// Waits until the gate takes more.
    async fn room(&self) {
        loop {
            let committed = self.committed.notified();
            if !self.state().gate.is_full() {
                return;
            }
            committed.await;
        }
    }

    /// A task that finds the disk broken just ends: the node is about to reopen its files.
    fn spawn(&self, task: impl Future<Output = Result<(), Broken>> + Send + 'static) {
        self.tasks.spawn(async move {
            let _broken = task.await;
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }

    /// The keys in memory, the size of the outbox, and failing reminders.
    pub(crate) fn load(&self) -> (usize, u64, Vec<Failing>) {
        let state = self.state();
        (state.active.len(), state.gate.counters.outbox_bytes, state.failing.list())
    }
}

impl Job {
    fn bytes(&self) -> usize {
        JOB_BYTES + self.call.message.body.len()
    }
}

const LEADER_CHANGED: &str = "the shard's leader is changing";
/// The keys of one shard that may have a task. Beyond it calls and messages to other keys are refused.
const ACTIVE_MAX: usize = 16_384;
const WAITING_BYTES_MAX: usize = 32 << 20;
/// What a waiting call takes besides its message.
const JOB_BYTES: usize = 512;
