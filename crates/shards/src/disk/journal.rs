//! The journal: the Raft logs and votes of all replicas on a node.
//!
//! One record of `journal.wal` takes what all replicas have written since the last flush. `journal.redb` takes those records in bulk:
//! when the log is full, before each write to the state, and at a start. Only it is ever read.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use consensus::{Entry, Flushed, LogState, LogWrite, Position, ReplicaId, Vote};
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, TableError, WriteTransaction};
use storage::{DatabaseError, DatabaseFile, WriteAheadLog};
use tokio::sync::Notify;

use super::health::{Broken, Health};
use crate::format::encode;
use crate::format::rows::BATCH_BYTES_MAX;
use crate::sync::locked;

const ENTRIES: TableDefinition<'_, (u64, u64), &[u8]> = TableDefinition::new("entries");
const VOTES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("votes");
const PURGED: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("purged");
const FOLDER: TableDefinition<'_, (), u64> = TableDefinition::new("folder");
const EPOCH: TableDefinition<'_, (), u64> = TableDefinition::new("epoch");

pub(crate) struct Journal {
    database: Database,
    file: DatabaseFile,
    pub(super) health: Health,
    /// Raft has a few entries of each replica in flight, which bounds it.
    queue: Mutex<Queue>,
    queued: Notify,
    /// Keeps the flushes in the order of the queue.
    writer: Mutex<Writer>,
}

struct Writer {
    log: WriteAheadLog,
    /// What `log` holds, and the database does not.
    logged: Vec<Change>,
}

/// A write of a replica. `None` deletes all that the replica has written.
type Change = (ReplicaId, Option<LogWrite>);

#[derive(Default)]
struct Queue {
    changes: Vec<Change>,
    waiting: Vec<Flushed>,
    /// No task flushes any more, so nobody may wait for it.
    is_abandoned: bool,
}

/// Fails all who wait for a flush, however the journal's task ends.
struct Flusher(Arc<Journal>);

impl Drop for Flusher {
    fn drop(&mut self) {
        let mut queue = locked(&self.0.queue);
        queue.is_abandoned = true;
        queue.waiting.clear();
    }
}

impl Journal {
    pub(super) fn initialize(database: &Database, folder: u64) -> Result<(), redb::Error> {
        let write = database.begin_write()?;
        write.open_table(ENTRIES)?;
        write.open_table(VOTES)?;
        write.open_table(PURGED)?;
        write.open_table(FOLDER)?.insert((), folder)?;
        Ok(write.commit()?)
    }

    /// The id that ties the files of a folder together, and the epoch of the log. A new journal has epoch 0.
    pub(super) fn identify(database: &Database) -> Result<(Option<u64>, u64), redb::Error> {
        let read = database.begin_read()?;
        let epoch = match read.open_table(EPOCH) {
            Err(TableError::TableDoesNotExist(_)) => None,
            table => table?.get(())?.map(|epoch| epoch.value()),
        };
        Ok((read.open_table(FOLDER)?.get(())?.map(|id| id.value()), epoch.unwrap_or(0)))
    }

    pub(super) fn new(file: DatabaseFile, database: Database, log: WriteAheadLog, health: Health) -> Self {
        let writer = Mutex::new(Writer { log, logged: Vec::new() });
        Self { database, file, health, queue: Mutex::default(), queued: Notify::new(), writer }
    }

    /// Commits the records that the log held when it was opened. It blocks.
    pub(super) fn replay(&self, records: &[Vec<u8>]) -> Result<(), Broken> {
        let mut writer = locked(&self.writer);
        for record in records {
            writer.logged.extend(self.health.decode::<Vec<Change>>(record)?);
        }
        self.commit(&mut writer)
    }

    pub(super) fn push(&self, replica: ReplicaId, write: Option<LogWrite>, flushed: Option<Flushed>) {
        let mut queue = locked(&self.queue);
        queue.changes.push((replica, write));
        if !queue.is_abandoned {
            queue.waiting.extend(flushed);
        }
        self.queued.notify_one();
    }

    /// Flushes what is queued, until the disk fails.
    pub(crate) fn run(self: Arc<Self>) -> impl Future<Output = ()> + Send {
        let flusher = Flusher(self);
        async move {
            let (flusher, mut flushed) = (flusher, Ok(()));
            while flushed.is_ok() {
                flusher.0.queued.notified().await;
                let journal = Arc::clone(&flusher.0);
                flushed = flusher.0.health.blocking(move || journal.flush()).await;
            }
        }
    }

    /// When this returns, all that was pushed before is on disk. It blocks.
    pub(super) fn flush(&self) -> Result<(), Broken> {
        self.flush_with(|writer, changes| {
            if changes.is_empty() {
                return Ok(());
            }
            let appended = writer.log.append(&encode(&changes));
            let is_logged = appended.map_err(|error| self.health.fail_file(&DatabaseError::from(error)))?;
            writer.logged.extend(changes);
            if is_logged { Ok(()) } else { self.commit(writer) }
        })
    }

    /// Like [`flush`](Self::flush), and all of it can be read. It blocks.
    pub(super) fn flush_to_database(&self) -> Result<(), Broken> {
        self.flush_with(|writer, changes| {
            writer.logged.extend(changes);
            if writer.logged.is_empty() { Ok(()) } else { self.commit(writer) }
        })
    }

    fn flush_with(
        &self,
        store: impl FnOnce(&mut Writer, Vec<Change>) -> Result<(), Broken>,
    ) -> Result<(), Broken> {
        let mut writer = locked(&self.writer);
        let (changes, waiting) = {
            let mut queue = locked(&self.queue);
            (std::mem::take(&mut queue.changes), std::mem::take(&mut queue.waiting))
        };
        self.health.check()?;
        store(&mut writer, changes)?;
        waiting.into_iter().for_each(|flushed| flushed.complete(Ok(())));
        Ok(())
    }

    /// Moves the logged changes into the database, and empties the log.
    fn commit(&self, writer: &mut Writer) -> Result<(), Broken> {
        let epoch = writer.log.epoch() + 1;
        self.using(|database| {
            let transaction = database.begin_write()?;
            write_all(&transaction, &writer.logged)?;
            transaction.open_table(EPOCH)?.insert((), epoch)?;
            Ok(transaction.commit()?)
        })?;
        writer.logged.clear();
        writer.log.begin(epoch);
        Ok(())
    }

    /// The state of a replica's log. It blocks.
    pub(super) fn state(&self, ReplicaId(id): ReplicaId) -> Result<LogState, Broken> {
        let (vote, purged, last) = self.using(|database| {
            let read = database.begin_read()?;
            let get = |table: TableDefinition<'_, u64, &[u8]>| -> Result<Option<Vec<u8>>, redb::Error> {
                Ok(read.open_table(table)?.get(id)?.map(|value| value.value().to_vec()))
            };
            let entries = read.open_table(ENTRIES)?;
            let last = entries.range((id, 0)..=(id, u64::MAX))?.next_back().transpose()?;
            Ok((get(VOTES)?, get(PURGED)?, last.map(|(_, entry)| entry.value().to_vec())))
        })?;
        let vote = vote.map(|vote| self.health.decode::<Vote>(&vote)).transpose()?;
        let purged = purged.map(|purged| self.health.decode::<Position>(&purged)).transpose()?;
        let last = last.map(|last| self.health.decode::<Entry>(&last)).transpose()?;
        Ok(LogState { vote, purged, last: last.map(|last| last.position).or(purged) })
    }

    /// The first entries of a range, about a turn's limit in all. It blocks.
    pub(super) fn read(&self, ReplicaId(id): ReplicaId, indexes: Range<u64>) -> Result<Vec<Entry>, Broken> {
        let entries = self.using(|database| {
            let (mut entries, mut bytes) = (Vec::new(), 0);
            let table = database.begin_read()?.open_table(ENTRIES)?;
            for row in table.range((id, indexes.start)..(id, indexes.end))? {
                let entry = row?.1.value().to_vec();
                bytes += entry.len();
                entries.push(entry);
                if bytes >= BATCH_BYTES_MAX {
                    break;
                }
            }
            Ok(entries)
        })?;
        entries.iter().map(|entry| self.health.decode(entry)).collect()
    }

    /// Queues the deletion of the logs of all other replicas, which a crash may have left behind. It blocks.
    pub(super) fn retain(&self, replicas: &[ReplicaId]) -> Result<(), Broken> {
        // A replica stores a vote before its first entry, and a founder's log begins purged.
        let known = self.using(|database| {
            let (read, mut known) = (database.begin_read()?, Vec::new());
            for table in [VOTES, PURGED] {
                for row in read.open_table(table)?.range(..)? {
                    known.push(ReplicaId(row?.0.value()));
                }
            }
            Ok(known)
        })?;
        known.into_iter().filter(|id| !replicas.contains(id)).for_each(|id| self.push(id, None, None));
        Ok(())
    }

    fn using<T>(&self, work: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, Broken> {
        work(&self.database).map_err(|error| self.health.fail_file(&self.file.classify(error)))
    }
}

fn write_all(transaction: &WriteTransaction, changes: &[Change]) -> Result<(), redb::Error> {
    let mut entries = transaction.open_table(ENTRIES)?;
    for (ReplicaId(id), write) in changes {
        let id = *id;
        match write {
            Some(LogWrite::Append(appended)) => {
                for entry in appended {
                    entries.insert((id, entry.position.index), &encode(entry)[..])?;
                }
            }
            Some(LogWrite::Vote(vote)) => drop(transaction.open_table(VOTES)?.insert(id, &encode(vote)[..])?),
            Some(LogWrite::Truncate { from }) => {
                entries.retain_in((id, *from)..=(id, u64::MAX), |_, _| false)?;
            }
            Some(LogWrite::Purge(position)) => {
                entries.retain_in((id, 0)..=(id, position.index), |_, _| false)?;
                transaction.open_table(PURGED)?.insert(id, &encode(position)[..])?;
            }
            None => {
                entries.retain_in((id, 0)..=(id, u64::MAX), |_, _| false)?;
                transaction.open_table(VOTES)?.remove(id)?;
                transaction.open_table(PURGED)?.remove(id)?;
            }
        }
    }
    Ok(())
}
