//! The keys that have run their turn of a transaction, and wait for its outcome.
//!
//! ```text
//!   Ran ──prepare──▶ Prepared ──finish──▶ free
//!    │                  └──a forced recovery may have lost the decision──▶ Orphaned ──an operator──▶ free
//!    └──the home commits its own keys; abort; the leader ends──▶ free
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use keyed::Key;
use netkernel::{Responder, host};
use shards::{Broken, Gate, Leadership, Rule, Unread, encode};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client::Target;
use crate::error::Error;
use crate::format::rows::changes::Subject;
use crate::format::rows::transactions::{Prepared, TurnRecord, parse_prepared, prepared};
use crate::format::rows::{self, Row, Write};
use crate::format::wire::{Attempt, Fate, FeedRead, Operation, Reply, Table};
use crate::indexes;
use crate::leader::{Cached, Leader, Release, State, Urgency};
use crate::status::{Problem, REPORTED_MAX};
use crate::turns::record::Replaced;

#[derive(Default)]
pub(crate) struct Locks {
    by_key: BTreeMap<Key, Lock>,
    /// The size of all their records.
    bytes: usize,
}

struct Lock {
    turn: Prepared,
    stage: Stage,
    bytes: usize,
    /// Those of its index entries that `bytes` leaves out.
    index_bytes: usize,
    since: Instant,
    /// A task is asking the home.
    is_resolving: bool,
    /// Tells the key's task whether the turn has committed. An earlier leader's turn has none.
    outcome: Option<oneshot::Sender<bool>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Ran,
    Prepared,
    Orphaned,
}

impl Locks {
    pub(crate) fn load(term: &Leadership, gate: &Gate<Release>) -> Result<Self, Broken> {
        let mut locks = Self::default();
        for (row, value) in rows::all(gate, Row::Prepared.prefix())? {
            host::reached("a new leader locks a prepared key");
            let (key, turn) = (term.health.parsed(parse_prepared(&row))?, term.health.decode(&value)?);
            locks.insert(key, turn, (Stage::Prepared, value.len()), None);
        }
        Ok(locks)
    }

    fn insert(
        &mut self,
        key: Key,
        turn: Prepared,
        (stage, bytes): (Stage, usize),
        outcome: Option<oneshot::Sender<bool>>,
    ) {
        self.bytes += bytes;
        let lock =
            Lock { turn, stage, bytes, index_bytes: 0, since: Instant::now(), is_resolving: false, outcome };
        self.bytes -= self.by_key.insert(key, lock).map_or(0, |replaced| replaced.bytes);
    }

    fn take(&mut self, key: &Key, attempt: u64) -> Option<Lock> {
        self.held(key, attempt)?;
        self.by_key.remove(key).inspect(|lock| self.bytes -= lock.bytes)
    }

    fn held(&mut self, key: &Key, attempt: u64) -> Option<&mut Lock> {
        self.by_key.get_mut(key).filter(|lock| lock.turn.attempt.id == attempt)
    }

    pub(crate) fn contains(&self, key: &Key) -> bool {
        self.by_key.contains_key(key)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// The standby reminders that the turns would set: the key, the attempt and the reminder's name.
    pub(crate) fn standby_reminders(&self) -> Vec<(Key, u64, String)> {
        let reminders = self.by_key.iter().flat_map(|(key, Lock { turn, .. })| {
            turn.record.items.standby_names().map(|name| (key.clone(), turn.attempt.id, name.clone()))
        });
        reminders.collect()
    }

    pub(crate) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
    }

    /// The size of the turn that an attempt has run on a key.
    pub(super) fn bytes_of(&mut self, key: &Key, attempt: u64) -> Option<usize> {
        self.held(key, attempt).map(|lock| lock.bytes)
    }

    pub(super) fn index_bytes_of(&self, key: &Key) -> usize {
        self.by_key.get(key).map_or(0, |lock| lock.index_bytes)
    }

    pub(crate) fn any_prepared(&self) -> Option<&Key> {
        self.by_key.iter().find(|(_, lock)| lock.stage != Stage::Ran).map(|(key, _)| key)
    }

    /// The key and the attempt of each prepared turn.
    pub(crate) fn all_prepared(&self) -> Vec<(Key, u64)> {
        let prepared = self.by_key.iter().filter(|(_, lock)| lock.stage != Stage::Ran);
        prepared.map(|(key, lock)| (key.clone(), lock.turn.attempt.id)).collect()
    }

    /// The prepared turns that change the rows of a kind.
    pub(crate) fn changing(&self, kind: &str) -> Vec<(Key, u64)> {
        let mut turns = self.all_prepared();
        turns.retain(|(key, _)| key.kind() == kind && self.by_key[key].turn.record.changes_rows());
        turns
    }

    /// The prepared turns that a read would miss. Their callers may have a reply already.
    pub(crate) fn read_by(&self, operation: &Operation) -> Vec<(Key, u64)> {
        let read = self
            .by_key
            .iter()
            .filter(|(key, lock)| lock.stage != Stage::Ran && reads(operation, key, &lock.turn.record));
        read.map(|(key, lock)| (key.clone(), lock.turn.attempt.id)).collect()
    }

    pub(crate) fn problems(&self) -> impl Iterator<Item = Problem> {
        let is_late = |lock: &Lock| lock.stage == Stage::Orphaned || lock.since.elapsed() >= REPORTED_AFTER;
        self.by_key.iter().filter(move |(_, lock)| is_late(lock)).take(REPORTED_MAX).map(|(key, lock)| {
            Problem::Locked {
                key: key.to_string(),
                transaction: lock.turn.attempt.id,
                home: lock.turn.attempt.home,
                locked: lock.since.elapsed(),
                is_prepared: lock.stage != Stage::Ran,
                is_orphaned: lock.stage == Stage::Orphaned,
            }
        })
    }
}

/// Whether an operation must wait for the prepared turn of a key, because it reads what that turn writes.
fn reads(operation: &Operation, key: &Key, record: &TurnRecord) -> bool {
    match operation {
        Operation::Events { stream, waits: false, .. } => {
            record.events.iter().any(|event| event.stream == *stream)
        }
        Operation::HasMessage { to, .. } => record.messages.iter().any(|message| message.to == *to),
        Operation::Flush(flush) => record.messages.iter().any(|sent| flush.awaits(&sent.to, &sent.message)),
        Operation::ReadFeed { feed, read: FeedRead::Events { waits: false, .. } } => {
            record.changes_rows() && Subject::of(feed).is_some_and(|subject| subject.kind == key.kind())
        }
        Operation::Scan { prefix, .. } => record.changes_rows() && key.as_str().starts_with(prefix),
        Operation::Page { table: Table::Collection { key: read, .. }, .. }
        | Operation::Follow { key: read, .. } => record.changes_rows() && key == read,
        Operation::Page { table: Table::Index { kind, .. }, .. } => {
            record.changes_rows() && key.kind() == kind
        }
        // A call waits in the key's mailbox instead. The others read no row of a turn, or may show it later.
        Operation::Call(_)
        | Operation::Transact { .. }
        | Operation::Changes { .. }
        | Operation::Events { waits: true, .. }
        | Operation::ReadFeed { .. }
        | Operation::Deliver { .. }
        | Operation::Inspect(_)
        | Operation::Backup(..)
        | Operation::Inbox(_)
        | Operation::Retry { .. }
        | Operation::EndTurn(_)
        | Operation::RemoveConsumer { .. }
        | Operation::Catalog
        | Operation::Prepare { .. }
        | Operation::Finish { .. }
        | Operation::Resolve(_)
        | Operation::Settle { .. }
        | Operation::SkipEvent { .. }
        | Operation::HasMessages { .. }
        | Operation::FinishAll(_)
        | Operation::MergeRegister { .. }
        | Operation::HasReceipt { .. }
        | Operation::DescribeImport { .. }
        | Operation::Import(_)
        | Operation::ScanFeed { .. } => false,
    }
}

/// Keeps the turn that a key has run. The receiver gets whether it has committed.
pub(crate) fn lock(
    leader: &Leader,
    state: &mut State,
    key: &Key,
    turn: (Attempt, TurnRecord),
    (bytes, index_bytes): (usize, usize),
) -> oneshot::Receiver<bool> {
    assert!(
        !state.locks.contains(key) || !leader.term.keeps(Rule::RelockPrepared),
        "a locked key runs no turn"
    );
    let ((attempt, record), (sender, outcome)) = (turn, oneshot::channel());
    let turn = Prepared { attempt, generation: leader.term.generation, record };
    state.locks.insert(key.clone(), turn, (Stage::Ran, bytes), Some(sender));
    state.locks.by_key.get_mut(key).expect("it was just inserted").index_bytes = index_bytes;
    leader.has_locks.notify_one();
    outcome
}

/// Submits the prepared turns of keys. Returns false if this leader has not run them, or if a backup or split needs no key to be prepared.
pub(crate) fn prepare(leader: &Leader, state: &mut State, attempt: u64, keys: &[Key]) -> bool {
    for key in keys {
        let is_paused = state.refuses_prepares();
        match state.locks.held(key, attempt) {
            Some(lock) if lock.stage != Stage::Ran => {}
            Some(_) if is_paused => return false,
            Some(lock) => {
                lock.stage = Stage::Prepared;
                let mut writes = vec![(prepared(key), Some(encode(&lock.turn)))];
                indexes::adopt(leader, state, key.kind(), &mut writes);
                leader.submit(state, writes, []);
            }
            None if leader.term.keeps(Rule::FencePrepares) => return false,
            None => {}
        }
    }
    true
}

/// What the turn of a locked key replaces if it commits.
pub(super) fn read_replaced(state: &State, cached: &Cached<'_>, key: &Key) -> Result<Replaced, Unread> {
    match state.locks.by_key.get(key) {
        Some(lock) => lock.turn.record.read_replaced(state, cached, key),
        None => Ok(Replaced::default()),
    }
}

/// Frees a key. If the turn commits, it adds its writes and releases, which the caller must submit under the same lock.
pub(super) fn free(
    leader: &Leader,
    state: &mut State,
    (key, replaced): (&Key, &Replaced),
    (attempt, commits): (u64, bool),
    (writes, releases): (&mut Vec<Write>, &mut Vec<Release>),
) {
    let Some(Lock { turn, stage, outcome, .. }) = state.locks.take(key, attempt) else { return };
    writes.extend((stage != Stage::Ran).then(|| (prepared(key), None)));
    if commits {
        turn.record.apply_admitted(leader, state, (key, replaced), (writes, releases));
    }
    let _unless_its_task_has_ended = outcome.map(|outcome| outcome.send(commits));
    leader.unlocked.notify_waiters();
}

/// Applies a home's decisions. It may be repeated.
///
/// The keys are free at once, because the home keeps each decision until this reply, which follows the commit.
pub(crate) async fn finish_all(
    leader: Arc<Leader>,
    attempts: Vec<(u64, Vec<Key>)>,
    commits: bool,
    responder: Responder,
) -> Result<(), Broken> {
    for (attempt, keys) in attempts {
        let read = |state: &State, cached: &Cached<'_>| {
            keys.iter().map(|key| read_replaced(state, cached, key)).collect::<Result<Vec<_>, _>>()
        };
        let (mut state, replaced) = leader.lock_with(read).await?;
        for key in keys.iter().zip(&replaced) {
            finish(&leader, &mut state, attempt, key, commits);
        }
    }
    let reply = Release::Reply(responder, Reply::done(&()));
    leader.submit_as(Urgency::Lazy, &mut leader.state(), Vec::new(), [reply]);
    Ok(())
}

pub(super) fn finish(
    leader: &Leader,
    state: &mut State,
    attempt: u64,
    (key, replaced): (&Key, &Replaced),
    commits: bool,
) {
    // The home has committed only what was prepared.
    let commits = commits && state.locks.held(key, attempt).is_some_and(|lock| lock.stage != Stage::Ran);
    let causes_work = |lock: &mut Lock| {
        let TurnRecord { messages, events, items, .. } = &lock.turn.record;
        !messages.is_empty() || !events.is_empty() || items.earliest_ms.is_some()
    };
    let urgency =
        if state.locks.held(key, attempt).is_some_and(causes_work) { Urgency::Urgent } else { Urgency::Lazy };
    let (mut writes, mut releases) = (Vec::new(), Vec::new());
    free(leader, state, (key, replaced), (attempt, commits), (&mut writes, &mut releases));
    if !writes.is_empty() {
        leader.submit_as(urgency, state, writes, releases);
    }
}

/// Finishes an orphaned key as an operator has decided.
pub(crate) async fn settle(
    leader: Arc<Leader>,
    key: Key,
    commits: bool,
    responder: Responder,
) -> Result<(), Broken> {
    let (mut state, replaced) = leader.lock_with(|state, cached| read_replaced(state, cached, &key)).await?;
    let state = &mut *state;
    let reply = match state.locks.by_key.get(&key).map(|lock| (lock.stage, lock.turn.attempt.id)) {
        None => Reply::done(&false),
        Some((Stage::Orphaned, attempt)) => {
            tracing::warn!(key = key.as_str(), commits, "an operator has resolved a prepared transaction");
            finish(&leader, state, attempt, (&key, &replaced), commits);
            Reply::done(&true)
        }
        Some(_) => Reply::Failed(Error::invalid(format_args!(
            "the transaction of `{key}` can still be decided by its home: bring that shard back, or recover it"
        ))),
    };
    leader.reply(state, responder, reply);
    Ok(())
}

/// Waits until these turns are finished.
pub(crate) async fn await_free(leader: &Leader, mut turns: Vec<(Key, u64)>) {
    loop {
        let unlocked = leader.unlocked.notified();
        turns.retain(|(key, attempt)| leader.state().locks.held(key, *attempt).is_some());
        if turns.is_empty() {
            return;
        }
        unlocked.await;
    }
}

/// Waits until a key is free of the turn that an earlier leader has prepared.
pub(crate) async fn await_inherited(leader: &Leader, key: &Key) {
    let attempt = leader.state().locks.by_key.get(key).map(|lock| lock.turn.attempt.id);
    if let Some(attempt) = attempt.filter(|_| leader.term.keeps(Rule::RelockPrepared)) {
        await_free(leader, vec![(key.clone(), attempt)]).await;
    }
}

/// Asks the homes of keys that stay locked. A home that has ended, or whose message was lost, tells them nothing by itself.
pub(crate) async fn watch(leader: Arc<Leader>) -> Result<(), Broken> {
    loop {
        if leader.state().locks.by_key.is_empty() {
            leader.has_locks.notified().await;
        }
        tokio::time::sleep(PATIENCE).await;
        for (key, lock) in &mut leader.state().locks.by_key {
            let is_due = lock.since.elapsed() >= PATIENCE && lock.stage != Stage::Orphaned;
            if is_due && !std::mem::replace(&mut lock.is_resolving, true) {
                leader.spawn(resolve(Arc::clone(&leader), key.clone(), lock.turn.attempt));
            }
        }
    }
}

async fn resolve(leader: Arc<Leader>, key: Key, attempt: Attempt) -> Result<(), Broken> {
    let (term, deadline) = (&leader.term, Instant::now() + ASK_WITHIN);
    let fate = match term.keeps(Rule::AwaitDecision) {
        true => {
            leader
                .node
                .client
                .ask(Target::Number(term.store.id, attempt.home), &Operation::Resolve(attempt), deadline)
                .await
        }
        false => Ok(Fate::Aborted),
    };
    let is_undone =
        leader.node.client.router.is_undone(term.store.id, attempt.home, Some(attempt.generation));
    let fate = fate.or_else(|error| if is_undone { Ok(Fate::Lost) } else { Err(error) });
    let (mut state, replaced) = leader.lock_with(|state, cached| read_replaced(state, cached, &key)).await?;
    let state = &mut *state;
    let Some(lock) = state.locks.held(&key, attempt.id) else { return Ok(()) };
    lock.is_resolving = false;
    let is_recovered = lock.turn.generation != term.generation;
    let commits = match (fate, lock.stage) {
        (Ok(Fate::Committed), _) => true,
        // Without a prepared turn the home cannot commit, whatever it is doing.
        (Ok(Fate::Aborted | Fate::Lost) | Err(_), Stage::Ran) => false,
        (Ok(Fate::Aborted), _) if !is_recovered => false,
        (Ok(Fate::Aborted | Fate::Lost), _) => {
            lock.stage = Stage::Orphaned;
            return Ok(());
        }
        (Ok(Fate::Running) | Err(_), _) => return Ok(()),
    };
    host::reached("a locked key asks its home");
    finish(&leader, state, attempt.id, (&key, &replaced), commits);
    Ok(())
}

/// Far longer than a healthy transaction holds a key.
const PATIENCE: Duration = Duration::from_millis(200);
const ASK_WITHIN: Duration = Duration::from_secs(2);
/// By then a call with the default timeout has failed behind it.
const REPORTED_AFTER: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 64 << 20;
