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
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::client::Target;
use crate::error::Error;
use crate::format::rows::changes::Subject;
use crate::format::rows::transactions::{Prepared, TurnRecord, parse_prepared, prepared};
use crate::format::rows::{self, Row, Write};
use crate::format::wire::{Attempt, Fate, FeedRead, Operation, Reply, Table};
use crate::leader::{Cached, Leader, Release, State, Urgency};
use crate::status::{Problem, REPORTED_MAX};
use crate::turns::record::Replaced;

/// The locked keys of one shard.
#[derive(Default)]
pub(crate) struct Locks {
    by_key: BTreeMap<Key, Lock>,
    /// The size of all their records.
    bytes: usize,
    signals: Arc<Signals>,
}

#[derive(Default)]
pub(crate) struct Signals {
    /// A transaction has locked a key. One task waits for that.
    pub(crate) locked: Notify,
    pub(crate) freed: Notify,
}

pub(crate) struct Lock {
    pub(crate) turn: Prepared,
    pub(crate) stage: Stage,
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
pub(crate) enum Stage {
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

    pub(crate) fn signals(&self) -> Arc<Signals> {
        Arc::clone(&self.signals)
    }

    /// Keeps the turn that a key has run. The receiver gets whether it has committed.
    pub(crate) fn lock(
        &mut self,
        term: &Leadership,
        key: &Key,
        (attempt, record): (Attempt, TurnRecord),
        (bytes, index_bytes): (usize, usize),
    ) -> oneshot::Receiver<bool> {
        assert!(!self.contains(key) || !term.keeps(Rule::RelockPrepared), "a locked key runs no turn");
        let (sender, outcome) = oneshot::channel();
        let turn = Prepared { attempt, generation: term.generation, record };
        self.insert(key.clone(), turn, (Stage::Ran, bytes), Some(sender));
        self.locked(key).index_bytes = index_bytes;
        self.signals.locked.notify_one();
        outcome
    }

    /// Returns the write that stores the turn of a locked key.
    pub(crate) fn prepare(&mut self, key: &Key) -> Write {
        let lock = self.locked(key);
        lock.stage = Stage::Prepared;
        (prepared(key), Some(encode(&lock.turn)))
    }

    /// Only an operator can free the locked key now.
    pub(crate) fn orphan(&mut self, key: &Key) {
        self.locked(key).stage = Stage::Orphaned;
    }

    /// Frees a key that an attempt holds, and tells its task the outcome. Returns the turn, and how far it had come.
    pub(crate) fn free(&mut self, key: &Key, attempt: u64, commits: bool) -> Option<(TurnRecord, Stage)> {
        self.held(key, attempt)?;
        let Lock { turn, stage, bytes, outcome, .. } = self.by_key.remove(key)?;
        self.bytes -= bytes;
        let _unless_its_task_has_ended = outcome.map(|outcome| outcome.send(commits));
        self.signals.freed.notify_waiters();
        Some((turn.record, stage))
    }

    /// The keys that have been locked for this long, and whose homes nobody is asking. The caller must ask them.
    pub(crate) fn begin_resolving(&mut self, patience: Duration) -> Vec<(Key, Attempt)> {
        let mut overdue = Vec::new();
        for (key, lock) in &mut self.by_key {
            let is_due = lock.since.elapsed() >= patience && lock.stage != Stage::Orphaned;
            if is_due && !std::mem::replace(&mut lock.is_resolving, true) {
                overdue.push((key.clone(), lock.turn.attempt));
            }
        }
        overdue
    }

    /// The home has been asked. Returns the lock, if the attempt still holds it.
    pub(crate) fn end_resolving(&mut self, key: &Key, attempt: u64) -> Option<&Lock> {
        self.held(key, attempt)?;
        let lock = self.locked(key);
        lock.is_resolving = false;
        Some(lock)
    }

    fn locked(&mut self, key: &Key) -> &mut Lock {
        self.by_key.get_mut(key).expect("the key is locked")
    }

    pub(crate) fn get(&self, key: &Key) -> Option<&Lock> {
        self.by_key.get(key)
    }

    /// The lock of a key, if it is that of this attempt.
    pub(crate) fn held(&self, key: &Key, attempt: u64) -> Option<&Lock> {
        self.get(key).filter(|lock| lock.turn.attempt.id == attempt)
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
    pub(crate) fn bytes_of(&self, key: &Key, attempt: u64) -> Option<usize> {
        self.held(key, attempt).map(|lock| lock.bytes)
    }

    pub(crate) fn index_bytes_of(&self, key: &Key) -> usize {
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

/// Submits the prepared turns of keys. Returns false if this leader has not run them, or if a backup or split needs no key to be prepared.
pub(crate) fn prepare(leader: &Leader, state: &mut State, attempt: u64, keys: &[Key]) -> bool {
    for key in keys {
        let is_paused = state.refuses_prepares();
        match state.locks.held(key, attempt) {
            Some(lock) if lock.stage != Stage::Ran => {}
            Some(_) if is_paused => return false,
            Some(_) => {
                let mut writes = vec![state.locks.prepare(key)];
                state.indexes.adopt(&leader.node, key.kind(), &mut writes);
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
    match state.locks.get(key) {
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
    let Some((record, stage)) = state.locks.free(key, attempt, commits) else { return };
    writes.extend((stage != Stage::Ran).then(|| (prepared(key), None)));
    if commits {
        record.apply_admitted(leader, state, (key, replaced), (writes, releases));
    }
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
    let causes_work = |lock: &Lock| {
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
    let reply = match state.locks.get(&key).map(|lock| (lock.stage, lock.turn.attempt.id)) {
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
    let signals = leader.state().locks.signals();
    loop {
        let unlocked = signals.freed.notified();
        turns.retain(|(key, attempt)| leader.state().locks.held(key, *attempt).is_some());
        if turns.is_empty() {
            return;
        }
        unlocked.await;
    }
}

/// Waits until a key is free of the turn that an earlier leader has prepared.
pub(crate) async fn await_inherited(leader: &Leader, key: &Key) {
    let attempt = leader.state().locks.get(key).map(|lock| lock.turn.attempt.id);
    if let Some(attempt) = attempt.filter(|_| leader.term.keeps(Rule::RelockPrepared)) {
        await_free(leader, vec![(key.clone(), attempt)]).await;
    }
}

/// Asks the homes of keys that stay locked. A home that has ended, or whose message was lost, tells them nothing by itself.
pub(crate) async fn watch(leader: Arc<Leader>) -> Result<(), Broken> {
    let signals = leader.state().locks.signals();
    loop {
        if leader.state().locks.len() == 0 {
            signals.locked.notified().await;
        }
        tokio::time::sleep(PATIENCE).await;
        let overdue = leader.state().locks.begin_resolving(PATIENCE);
        for (key, attempt) in overdue {
            leader.spawn(resolve(Arc::clone(&leader), key, attempt));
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
    let Some(lock) = state.locks.end_resolving(&key, attempt.id) else { return Ok(()) };
    let is_recovered = lock.turn.generation != term.generation;
    let commits = match (fate, lock.stage) {
        (Ok(Fate::Committed), _) => true,
        // Without a prepared turn the home cannot commit, whatever it is doing.
        (Ok(Fate::Aborted | Fate::Lost) | Err(_), Stage::Ran) => false,
        (Ok(Fate::Aborted), _) if !is_recovered => false,
        (Ok(Fate::Aborted | Fate::Lost), _) => {
            state.locks.orphan(&key);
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
