//! The keys that have a task, and the work that waits for each. No key can use up what the keys of a shard share.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use genserver::Callers;
use genserver::signature::Signatures;
use keyed::Key;
use netkernel::Responder;
use netkernel::host::{self, Limit};
use netkernel::trace::Trace;
use tokio::time::Instant;

use super::{LEADER_CHANGED, Leader};
use crate::activity::Activity;
use crate::error::Error;
use crate::format::rows::turns::SlotCall;
use crate::format::signed;
use crate::format::wire::{self, Call, Delete, Discard, Identity, Ran, Reply};
use crate::status::{Problem, REPORTED_MAX};
use crate::turns::key;

pub(crate) struct Mailboxes {
    active: HashMap<Key, Mailbox>,
    /// The size of all calls in the mailboxes.
    waiting_bytes: usize,
    /// The mailboxes that are `is_reminded`, by kind.
    reminded: BTreeMap<String, Reminded>,
    /// The keys that may have a task. Half of them may be reminded, and one kind can take half of those.
    active_max: usize,
}

struct Reminded {
    keys: usize,
    /// When one of them last finished, or the first was woken.
    progressed: Instant,
}

/// Whether the leader's own tasks may wake another key of a kind. Calls and other kinds must still find room.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Room {
    Free,
    /// The kind has used its share, and its keys are finishing.
    Soon,
    /// The kind has used its share, and its keys hang or are slow.
    Stalled,
}

#[derive(Default)]
struct Mailbox {
    calls: VecDeque<Job>,
    bytes: usize,
    /// Reminders and messages up to this time are due.
    due_ms: Option<u64>,
    advances: BTreeMap<Bytes, Advance>,
    /// One of the leader's own tasks has woken the key, and it has not handled all that is due.
    is_reminded: bool,
    activity: Arc<Activity>,
}

/// A call that waits for its turn.
pub(crate) struct Job {
    pub(crate) call: Call,
    pub(crate) signatures: Signatures,
    pub(crate) callers: Callers,
    /// Of a call with an idempotency key.
    pub(crate) in_slot: Option<SlotCall>,
    /// A durable handler awaits it.
    pub(crate) is_read: bool,
    pub(crate) responder: Responder,
    pub(crate) trace: Trace,
}

/// Moves an item to an earlier time, unless its due time has changed meanwhile.
#[derive(Clone, Copy)]
pub(crate) struct Advance {
    pub(crate) from_ms: u64,
    pub(crate) to_ms: u64,
}

/// What a key's task does next.
#[derive(Default)]
pub(crate) struct Work {
    pub(crate) job: Option<Job>,
    /// By the row of their item.
    pub(crate) advances: BTreeMap<Bytes, Advance>,
}

/// Puts a call into its key's mailbox, or rejects it.
pub(crate) fn admit(leader: &Arc<Leader>, job: Job) {
    match job.call.identity {
        Identity::Part { is_retry: true, .. } => return Reply::done(&Ran::Unknown).send(job.responder),
        // Nobody would ever decide it, unless a split has just made that shard.
        Identity::Part { attempt, .. } if !leader.view().shards().contains(attempt.home) => {
            let cause = Error::invalid("the transaction's home is no shard");
            return Reply::Retry { leader: None, cause }.send(job.responder);
        }
        _ => {}
    }
    if !leader.owns(&job.call.key) {
        return Reply::Failed(Error::invalid("the key belongs to another shard")).send(job.responder);
    }
    let capacity = match leader.node.kind(job.call.key.kind()) {
        Ok(kind) => kind.options().mailbox,
        // Messages to a misspelt kind fail too, and a kind that no build has any more leaves its keys behind.
        Err(_) if job.is_discard() || job.call.message.is::<Delete>() => 1,
        Err(error) => {
            let cause = leader.node.client.admission.error().unwrap_or(error);
            return Reply::Retry { leader: None, cause }.send(job.responder);
        }
    };
    let mut state = leader.state();
    let abandoned = state.mailboxes.take_first_abandoned(&job.call.key);
    let refusal = match state.is_over {
        true => Some(Reply::retry(LEADER_CHANGED)),
        false => state.mailboxes.check(&job, capacity).err().map(Reply::Failed),
    };
    match refusal {
        Some(refusal) => {
            drop(state);
            refusal.send(job.responder);
        }
        None => {
            state.mailboxes.push(leader, job);
            drop(state);
        }
    }
    reject_abandoned(abandoned);
}

/// Their callers may not have noticed their own deadline yet.
pub(crate) fn reject_abandoned(jobs: Vec<Job>) {
    for job in jobs {
        Reply::Failed(Error::timed_out_waiting()).send(job.responder);
    }
}

impl Mailboxes {
    pub(super) fn new(scale: u16) -> Self {
        let (active, reminded) = Default::default();
        Self { active, waiting_bytes: 0, reminded, active_max: ACTIVE_MAX * usize::from(scale) }
    }

    fn check(&self, job: &Job, capacity: usize) -> Result<(), Error> {
        let key = &job.call.key;
        let (has_room, own_bytes) = match self.active.get(key) {
            None => (!self.is_full(), 0),
            Some(mailbox) if mailbox.activity.waits_among(&job.callers) => {
                return Err(Error::Cycle { key: key.to_string() });
            }
            // An operator needs no place in a full mailbox.
            Some(mailbox) if job.is_discard() => {
                mailbox.activity.yield_to_discard()?;
                (mailbox.calls.len() <= capacity.saturating_add(DISCARDS_MAX), 0)
            }
            Some(mailbox) => (mailbox.calls.len() < capacity, mailbox.bytes),
        };
        // A key gets no more than remains free: the dynamic threshold of Choudhury and Hahne, from shared-memory switches.
        let is_within_share = own_bytes + job.bytes() <= WAITING_BYTES_MAX - self.waiting_bytes;
        if has_room && is_within_share { Ok(()) } else { Err(Error::Overloaded) }
    }

    fn push(&mut self, leader: &Arc<Leader>, job: Job) {
        self.waiting_bytes += job.bytes();
        let mailbox = self.activate(leader, &job.call.key);
        mailbox.bytes += job.bytes();
        if job.is_discard() { mailbox.calls.push_front(job) } else { mailbox.calls.push_back(job) }
    }

    /// Wakes the task of a key, or starts it.
    fn activate(&mut self, leader: &Arc<Leader>, key: &Key) -> &mut Mailbox {
        let mailbox = self.active.entry(key.clone()).or_insert_with(|| {
            let mailbox = Mailbox::default();
            leader.spawn(key::run(Arc::clone(leader), key.clone(), Arc::clone(&mailbox.activity)));
            mailbox
        });
        mailbox.activity.wake.notify_one();
        mailbox
    }

    /// Has a key handle its reminders and messages that are due by `due_ms`.
    pub(crate) fn wake(&mut self, leader: &Arc<Leader>, key: &Key, due_ms: u64) {
        let mailbox = self.activate(leader, key);
        mailbox.due_ms = mailbox.due_ms.max(Some(due_ms));
    }

    /// Has a key look at its inbox, if it is in memory. Returns whether it is.
    pub(crate) fn wake_if_active(&mut self, key: &Key) -> bool {
        let Some(mailbox) = self.active.get_mut(key) else { return false };
        mailbox.due_ms.get_or_insert(0);
        mailbox.activity.wake.notify_one();
        true
    }

    /// Like [`wake`](Self::wake), for a task of the leader that has checked for [room](Self::room_to_remind).
    pub(crate) fn remind(&mut self, leader: &Arc<Leader>, key: &Key, due_ms: u64) {
        let mailbox = self.activate(leader, key);
        mailbox.due_ms = mailbox.due_ms.max(Some(due_ms));
        if !std::mem::replace(&mut mailbox.is_reminded, true) {
            let none = || Reminded { keys: 0, progressed: Instant::now() };
            self.reminded.entry(key.kind().to_owned()).or_insert_with(none).keys += 1;
        }
    }

    /// Has a key move one of its items, and handle it. Only the key's task writes its items, because it caches their due times.
    pub(crate) fn advance(&mut self, leader: &Arc<Leader>, key: &Key, row: Bytes, advance: Advance) {
        self.remind(leader, key, 0);
        self.activate(leader, key).advances.insert(row, advance);
    }

    /// Takes a key's next work, and raises `due_ms` to the time that it was woken for. A woken key that `stays` in memory keeps
    /// its part of its kind's share.
    pub(crate) fn take(&mut self, key: &Key, due_ms: &mut Option<u64>, stays: bool) -> Work {
        let Some(mailbox) = self.active.get_mut(key) else { return Work::default() };
        *due_ms = mailbox.due_ms.take().max(*due_ms);
        if due_ms.is_none() && !stays && std::mem::take(&mut mailbox.is_reminded) {
            let kind = self.reminded.get_mut(key.kind()).expect("a reminded key is counted");
            (kind.keys, kind.progressed) = (kind.keys - 1, Instant::now());
            if kind.keys == 0 {
                self.reminded.remove(key.kind());
            }
        }
        let job = mailbox.calls.pop_front();
        let bytes = job.as_ref().map_or(0, Job::bytes);
        (mailbox.bytes, self.waiting_bytes) = (mailbox.bytes - bytes, self.waiting_bytes - bytes);
        Work { job, advances: std::mem::take(&mut mailbox.advances) }
    }

    /// Removes a key, unless work has arrived for it.
    pub(crate) fn retire(&mut self, key: &Key) -> bool {
        let is_idle =
            self.active.get(key).is_none_or(|mailbox| mailbox.calls.is_empty() && mailbox.due_ms.is_none());
        if is_idle && let Some(mailbox) = self.active.remove(key) {
            assert!(mailbox.bytes == 0 && !mailbox.is_reminded, "an idle key holds nothing that keys share");
        }
        is_idle
    }

    /// Takes the oldest calls of a key whose callers have given up.
    fn take_first_abandoned(&mut self, key: &Key) -> Vec<Job> {
        let Some(mailbox) = self.active.get_mut(key) else { return Vec::new() };
        let count = mailbox.calls.iter().take_while(|job| job.is_abandoned()).count();
        let jobs: Vec<_> = mailbox.calls.drain(..count).collect();
        let bytes: usize = jobs.iter().map(Job::bytes).sum();
        (mailbox.bytes, self.waiting_bytes) = (mailbox.bytes - bytes, self.waiting_bytes - bytes);
        jobs
    }

    /// Takes all calls whose callers have given up.
    pub(crate) fn take_abandoned(&mut self) -> Vec<Job> {
        let mut abandoned = Vec::new();
        for mailbox in host::values(&mut self.active) {
            for job in std::mem::take(&mut mailbox.calls) {
                if job.is_abandoned() {
                    (mailbox.bytes, self.waiting_bytes) =
                        (mailbox.bytes - job.bytes(), self.waiting_bytes - job.bytes());
                    abandoned.push(job);
                } else {
                    mailbox.calls.push_back(job);
                }
            }
        }
        abandoned
    }

    /// Removes all keys, and returns their calls.
    pub(super) fn clear(&mut self) -> Vec<Job> {
        (self.waiting_bytes, self.reminded) = Default::default();
        host::values(std::mem::take(&mut self.active)).flat_map(|mailbox| mailbox.calls).collect()
    }

    pub(crate) fn activity(&self, key: &Key) -> Option<&Activity> {
        self.active.get(key).map(|mailbox| &*mailbox.activity)
    }

    /// Some of the keys whose turn takes long.
    pub(crate) fn stuck(&self) -> impl Iterator<Item = Problem> {
        let stuck =
            self.active.iter().filter_map(|(key, mailbox)| Some((key, mailbox.activity.stuck_for()?)));
        let stuck = stuck.collect::<BTreeMap<_, _>>().into_iter().take(REPORTED_MAX);
        stuck.map(|(key, running)| Problem::Stuck { key: key.to_string(), running })
    }

    pub(crate) fn len(&self) -> usize {
        self.active.len()
    }

    /// Whether calls and messages to further keys are refused.
    pub(crate) fn is_full(&self) -> bool {
        self.active.len() >= self.active_max
    }

    /// A kind gets no more than remains free, as a key does of the waiting calls.
    pub(crate) fn room_to_remind(&self, key: &Key) -> Room {
        let free = (self.active_max / 2).saturating_sub(self.reminded.values().map(|kind| kind.keys).sum());
        match self.reminded.get(key.kind()) {
            _ if self.active.get(key).is_some_and(|mailbox| mailbox.is_reminded) => Room::Free,
            Some(kind) if kind.keys >= free && kind.progressed.elapsed() >= STALLED => Room::Stalled,
            kind if kind.map_or(0, |kind| kind.keys) >= free => Room::Soon,
            _ => Room::Free,
        }
    }

    /// Whether idle keys should leave memory at once.
    pub(crate) fn is_crowded(&self, depth: u8) -> bool {
        self.active.len() > (RESIDENT_MAX.get() >> depth).min(self.active_max / 4)
    }
}

impl Job {
    /// The trailer of a call has its callers.
    pub(crate) fn new(call: Call, trailer: &[u8], responder: Responder) -> Self {
        let wire::Trailer { callers, in_slot, mut signatures, is_read } = wire::Trailer::parse(trailer);
        Self {
            call,
            in_slot,
            signatures: signatures.pop().unwrap_or_default(),
            callers,
            is_read,
            responder,
            trace: Trace::current(),
        }
    }

    pub(crate) fn is_discard(&self) -> bool {
        self.call.message.is::<Discard>() && !matches!(self.call.identity, Identity::Part { .. })
    }

    fn is_abandoned(&self) -> bool {
        self.responder.is_cancelled() || self.responder.remaining().is_zero()
    }

    fn bytes(&self) -> usize {
        JOB_BYTES + self.call.message.body.len() + signed::size(&self.signatures)
    }
}

/// The keys of one shard that may have a task.
const ACTIVE_MAX: usize = 16_384;
const STALLED: Duration = Duration::from_secs(1);
/// How many keys of a store stay in memory while they are idle, over all shards. Memory then does not grow with the number of keys.
const RESIDENT_MAX: Limit = Limit::new("resident keys", 8_192, 1);
/// One key can take half of it.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// What a waiting call takes besides its message.
const JOB_BYTES: usize = 512;
const DISCARDS_MAX: usize = 8;
