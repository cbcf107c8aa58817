//! The leader of a shard, for one term: it runs the shard's servers, and commits their turns.
//!
//! Everything here belongs to that term. When the term ends or an entry fails, all servers end, and the next leader loads them from
//! the committed rows.

mod backup;
mod failing;
mod feed;
mod key;
mod outbox;
mod queries;
mod receipts;
mod schedule;
mod timers;
mod turn;

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, Weak};

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use netkernel::trace::Trace;
use netkernel::{BoxFuture, Refusal, Responder, Role};
use shards::{Application, Broken, Gate, Leadership, Rule, Serving};
use tokio::sync::Notify;

use self::backup::Backup;
use self::failing::Failures;
use self::feed::Feed;
use self::timers::Timers;
use crate::effects::Publication;
use crate::error::Error;
use crate::node::Node;
use crate::rows::{self, Scheduled, Write};
use crate::status::{Problem, Status};
use crate::sync::locked;
use crate::wire::{Call, Discard, Operation, Reply, ShardId, encode};

/// Runs durable servers on the shards that this node leads.
pub(crate) struct Leaders {
    node: Arc<Node>,
    shards: Mutex<BTreeMap<ShardId, Weak<Leader>>>,
}

impl Leaders {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node, shards: Mutex::default() }
    }

    pub(crate) fn report(&self, status: &mut Status) {
        let leaders: Vec<_> = locked(&self.shards).values().filter_map(Weak::upgrade).collect();
        for state in leaders.iter().map(|leader| leader.state()).filter(|state| !state.is_over) {
            status.counts.active_keys += state.active.len() as u64;
            status.counts.outbox_bytes += state.gate.counters.outbox_bytes;
            status.problems.extend(state.failing.list().into_iter().map(Problem::Failing));
        }
    }
}

impl Application for Leaders {
    fn kinds(&self) -> Vec<String> {
        self.node.kinds()
    }

    fn lead(&self, term: Leadership) -> Result<Arc<dyn Serving>, Broken> {
        let leader = Leader::start(Arc::clone(&self.node), term)?;
        locked(&self.shards).insert(leader.term.shard, Arc::downgrade(&leader));
        Ok(leader)
    }
}

pub(crate) struct Leader {
    node: Arc<Node>,
    term: Leadership,
    state: Mutex<State>,
    /// The gate has a batch to commit.
    submitted: Notify,
    /// A batch was committed.
    committed: Notify,
    /// A reminder is due before the timer task would wake.
    reminder_set: Notify,
}

/// What waits for a commit.
enum Release {
    Reply(Responder, Reply),
    Publish(Publication),
    /// The outbox has new messages for this shard.
    Forward(ShardId),
    /// A register has changed.
    Change(Write),
}

impl shards::Release for Release {
    fn bytes(&self) -> usize {
        match self {
            Self::Reply(_, Reply::Done(body)) => body.len(),
            _ => 0,
        }
    }
}

struct State {
    gate: Gate<Release>,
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

impl Leader {
    fn start(node: Arc<Node>, term: Leadership) -> Result<Arc<Self>, Broken> {
        let state = State {
            gate: term.gate()?,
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
        let state = Mutex::new(state);
        let leader = Arc::new(Self { node, term, state, submitted, committed, reminder_set });
        outbox::resume(&leader).inspect_err(|Broken| leader.end())?;
        leader.spawn(timers::remind(Arc::clone(&leader)));
        leader.spawn(timers::expire(Arc::clone(&leader)));
        Ok(leader)
    }

    /// Commits batches until one fails.
    async fn commit_all(self: Arc<Self>) {
        loop {
            let Some(entry) = self.state().gate.dispatch() else {
                self.submitted.notified().await;
                // Calls that arrived together get their turns first, and share the entry.
                tokio::task::yield_now().await;
                continue;
            };
            if !self.term.replicate(entry).await {
                if self.term.keeps(Rule::FailedEntryEndsServers) {
                    return;
                }
                drop(self.state().gate.committed());
                continue;
            }
            let releases = self.state().gate.committed();
            releases.into_iter().for_each(|release| self.release(release));
            self.committed.notify_waiters();
        }
    }

    fn release(self: &Arc<Self>, release: Release) {
        match release {
            Release::Reply(responder, reply) => reply.send(responder),
            Release::Publish(publication) => self.node.publish(publication),
            Release::Forward(target) => outbox::forward(self, target),
            Release::Change(change) => self.state().feed.iter_mut().for_each(|feed| feed.record(&change)),
        }
    }

    fn execute(self: &Arc<Self>, operation: Operation, responder: Responder) {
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
        if self.term.store.shard_of(key.as_str()) != self.term.shard {
            return Reply::Failed(Error::invalid("the key belongs to another shard")).send(job.responder);
        }
        let capacity = match self.node.kind(key.kind()) {
            Ok(kind) => kind.options().mailbox,
            // Messages to a misspelt kind fail too.
            Err(_) if job.call.message.is::<Discard>() => 1,
            Err(error) => return crate::wire::reply(Err(error)).send(job.responder),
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
            let changes = writes.iter().filter(|(row, _)| feed::is_watchable(row));
            let changes: Vec<_> = changes.cloned().map(Release::Change).collect();
            state.gate.submit(writes, changes.into_iter().chain(releases));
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
        self.term.tasks.spawn(async move {
            let _broken = task.await;
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        locked(&self.state)
    }
}

impl Serving for Leader {
    fn commit(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(self.commit_all())
    }

    fn handle(self: Arc<Self>, from: Role, operation: &[u8], responder: Responder) {
        match postcard::from_bytes(operation) {
            Ok(Operation::Deliver { .. }) if from != Role::Node => responder.refuse(Refusal::NotAllowed),
            Ok(operation) => self.execute(operation, responder),
            Err(_) => responder.refuse(Refusal::NoProc),
        }
    }

    /// Ends all servers. Calls that have not begun are retried elsewhere.
    fn end(&self) {
        self.term.tasks.stop();
        let mut state = self.state();
        state.is_over = true;
        let (active, abandoned) = (std::mem::take(&mut state.active), state.gate.abandon());
        drop(state);
        drop(abandoned);
        for job in active.into_values().flat_map(|mailbox| mailbox.calls) {
            Reply::retry(LEADER_CHANGED).send(job.responder);
        }
    }
}

impl State {
    /// Adds the writes that put a message at the end of a key's inbox.
    fn enqueue(&self, writes: &mut Vec<Write>, key: &Key, message: Tagged) {
        let row = rows::message(key, self.gate.next_number());
        writes.push((rows::due(0, &row), Some(Bytes::new())));
        writes.push((row, Some(encode(&Scheduled::once(0, message)))));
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
