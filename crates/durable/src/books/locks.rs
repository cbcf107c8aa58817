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
use netkernel::host;
use shards::{Broken, Gate, Leadership, Rule, encode};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use super::Release;
use crate::format::rows::changes::Subject;
use crate::format::rows::transactions::{Prepared, TurnRecord, parse_prepared, prepared};
use crate::format::rows::{self, Row, Write};
use crate::format::wire::{Attempt, FeedRead, Operation};
use crate::status::{Problem, REPORTED_MAX};

/// The locked keys of one shard.
#[derive(Default)]
pub(crate) struct Locks {
    by_key: BTreeMap<Key, Lock>,
    /// The size of all their records.
    bytes: usize,
    signals: Arc<Signals>,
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
        Operation::Follow { key: read, .. } => record.changes_rows() && key == read,
        Operation::Page { table, .. } | Operation::Count { table, .. } => {
            record.changes_rows() && table.owner().map_or(key.kind() == table.kind(), |owner| owner == key)
        }
        Operation::Migrate(migrate) => record.changes_rows() && key.kind() == migrate.kind,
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
        | Operation::ScanFeed { .. }
        | Operation::Schemas(_) => false,
    }
}

/// By then a call with the default timeout has failed behind it.
const REPORTED_AFTER: Duration = Duration::from_secs(5);
const BYTES_MAX: usize = 64 << 20;
