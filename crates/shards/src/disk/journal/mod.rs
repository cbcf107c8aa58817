//! The journal: the Raft logs and votes of all replicas on a node.
//!
//! One record of `journal.wal` takes what all replicas have written since the last flush. A *drain* moves those records into
//! `journal.redb`, which alone is ever read, and empties the log. It follows a checkpoint and its purges. So unless a replica lags,
//! most entries never reach the database.

pub(super) mod database;
mod queue;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard};

use consensus::{Entry, Flushed, LogState, LogWrite, Position, ReplicaId, Vote};
use redb::{Database, WriteTransaction};
use storage::{DatabaseError, DatabaseFile, Scrubber, WriteAheadLog};
use tokio::sync::Notify;

pub(crate) use self::queue::Backlog;
use self::queue::Queue;
use super::health::{Broken, Health, describe};
use super::quota::Quota;
use super::space;
use crate::format::{Doubt, encode};
use crate::sync::locked;

pub(crate) struct Journal {
    /// Only a compaction and a renewal take it exclusively.
    database: RwLock<(DatabaseFile, Database)>,
    pub(super) health: Health,
    queue: Mutex<Queue>,
    queued: Notify,
    /// The log is half full, or too much has been applied.
    pub(super) checkpoint_wanted: Notify,
    /// Keeps the flushes in the order of the queue.
    writer: Mutex<Writer>,
    /// A drain lets go of `writer` for a while, and no other may begin then. Take this first.
    draining: Mutex<()>,
}

/// `journal.wal`, as it was opened.
pub(super) struct LogFile {
    pub(super) path: PathBuf,
    pub(super) owner: u64,
    pub(super) log: WriteAheadLog,
}

struct Writer {
    file: LogFile,
    /// What the log holds, and the database may lack.
    logged: Vec<Change>,
    /// The log has been half full since the last drain.
    has_filled: bool,
}

/// The first changes of an epoch, which the database has.
#[derive(Clone, Copy)]
struct Committed {
    epoch: u64,
    changes: usize,
}

/// A write of a replica. `None` deletes all that the replica has written.
type Change = (ReplicaId, Option<LogWrite>);

/// Fails all who wait for a flush, however the journal's task ends.
struct Flusher(Arc<Journal>);

impl Drop for Flusher {
    fn drop(&mut self) {
        locked(&self.0.queue).abandon();
    }
}

impl Journal {
    pub(super) fn new(file: DatabaseFile, database: Database, log: LogFile, health: Health) -> Self {
        let writer = Mutex::new(Writer { file: log, logged: Vec::new(), has_filled: false });
        let (queue, queued, checkpoint_wanted, draining) = Default::default();
        Self { database: (file, database).into(), health, queue, queued, checkpoint_wanted, writer, draining }
    }

    /// Commits the records that the log held when it was opened. If more may have followed, all `replicas` are in doubt. It blocks.
    pub(super) fn replay(&self, records: &[Vec<u8>], replicas: &[ReplicaId]) -> Result<(), Broken> {
        let mut writer = locked(&self.writer);
        for record in records {
            writer.logged.extend(self.health.decode::<Vec<Change>>(record)?);
        }
        let doubted = if writer.file.log.is_in_doubt() { replicas } else { &[] };
        let doubt = if writer.file.log.has_first_layout() { Doubt::TornOrDamaged } else { Doubt::Damaged };
        if !doubted.is_empty() {
            tracing::warn!(
                path = writer.file.path.display().to_string(),
                ?doubt,
                "the last record of the journal is unreadable; this node's replicas vote again once all other voters have answered"
            );
        }
        self.begin_epoch(&mut writer, |write| database::write_doubts(write, doubted, doubt))
    }

    /// A write without `flushed` waits for the next flush, and causes none.
    pub(super) fn push(&self, replica: ReplicaId, write: Option<LogWrite>, flushed: Option<Flushed>) {
        let is_awaited = flushed.is_some();
        locked(&self.queue).push((replica, write), flushed);
        if is_awaited {
            self.queued.notify_one();
        }
    }

    /// The writes that are not on disk yet.
    pub(crate) fn backlog(&self) -> Backlog {
        locked(&self.queue).backlog()
    }

    /// Flushes what is queued, until the disk fails.
    pub(crate) fn run(self: Arc<Self>) -> impl Future<Output = ()> + Send {
        let flusher = Flusher(self);
        async move {
            let (flusher, mut flushed) = (flusher, Ok(()));
            while flushed.is_ok() {
                flusher.0.queued.notified().await;
                // The last flush may have taken the write that notified.
                if locked(&flusher.0.queue).is_awaited() {
                    let journal = Arc::clone(&flusher.0);
                    flushed = flusher.0.health.blocking(move || journal.flush()).await;
                }
            }
        }
    }

    /// When this returns, all that was pushed before is on disk. It blocks.
    pub(super) fn flush(&self) -> Result<(), Broken> {
        let mut writer = locked(&self.writer);
        let (changes, waiting) = locked(&self.queue).take();
        self.health.check()?;
        if !changes.is_empty() {
            let appended = writer.file.log.append(&encode(&changes));
            let is_logged = appended.map_err(|error| self.health.fail_file(&error.into()))?;
            writer.logged.extend(changes);
            if !is_logged {
                self.begin_epoch(&mut writer, |_| Ok(()))?;
            }
            if (!is_logged || writer.is_used(2)) && !std::mem::replace(&mut writer.has_filled, true) {
                self.checkpoint_wanted.notify_one();
            }
        }
        locked(&self.queue).flushed();
        waiting.into_iter().for_each(|flushed| flushed.complete(Ok(())));
        Ok(())
    }

    /// Whether a drain is worth its commit. On an idle node that is so for any change. It blocks.
    pub(crate) fn needs_drain(&self, is_idle: bool) -> bool {
        let writer = locked(&self.writer);
        writer.has_filled
            || writer.is_used(4)
            || (is_idle && !(writer.logged.is_empty() && locked(&self.queue).is_empty()))
    }

    /// When this returns, all that was pushed before can be read. Flushes wait only for its last, small commit. It blocks.
    ///
    /// It also enlarges a log that fills quickly.
    pub(super) fn drain(&self, quota: Option<Quota>) -> Result<(), Broken> {
        let _draining = locked(&self.draining);
        self.flush()?;
        let mut writer = locked(&self.writer);
        let capacity = writer.next_capacity(quota);
        if writer.is_used(8) {
            let committed = self.commit_logged(writer)?;
            writer = locked(&self.writer);
            writer.forget(committed);
        }
        self.begin_epoch(&mut writer, |_| Ok(()))?;
        writer.has_filled = false;
        if capacity != writer.file.log.capacity_bytes() || writer.file.log.has_first_layout() {
            self.replace_log(&mut writer, capacity)?;
        }
        drop(writer);
        self.shrink()
    }

    /// Returns the space of a log that has grown. It blocks.
    pub(crate) fn shrink_log(&self) -> Result<(), Broken> {
        let (_draining, mut writer) = (locked(&self.draining), locked(&self.writer));
        let capacity = LOG_BYTES_MIN as u64;
        if writer.file.log.capacity_bytes() > capacity {
            self.begin_epoch(&mut writer, |_| Ok(()))?;
            self.replace_log(&mut writer, capacity)?;
        }
        Ok(())
    }

    /// Replaces both files with new ones, so that no purged entry stays in their free space. Flushes wait meanwhile. It blocks.
    ///
    /// The database stays if it has many entries, or the disk is full. Otherwise this returns the scrub of the new one.
    pub(super) fn renew(&self) -> Result<Option<Scrubber>, Broken> {
        let (_draining, mut writer) = (locked(&self.draining), locked(&self.writer));
        let capacity = writer.file.log.capacity_bytes();
        self.begin_epoch(&mut writer, |_| Ok(()))?;
        self.replace_log(&mut writer, capacity)?;
        let mut opened = self.database.write().unwrap_or_else(PoisonError::into_inner);
        let fail = |error: DatabaseError| self.health.fail_file(&error);
        let (old, database) = &*opened;
        let contents = database::Contents::read(database, RENEWED_BYTES_MAX)
            .map_err(|error| fail(old.classify(error)))?;
        let Some(contents) = contents else { return Ok(None) };
        let copied = old.create_replacement().and_then(|(file, database)| match contents.write(&database) {
            Ok(()) => Ok((file, database)),
            Err(error) => {
                // The next start removes it too.
                let _failed = storage::remove(file.path());
                Err(file.classify(error))
            }
        });
        let Ok((file, database)) = copied.inspect_err(|error| {
            tracing::warn!(error = describe(error), "the journal keeps its database file");
        }) else {
            return Ok(None);
        };
        *opened = (file.replace(old).map_err(|error| fail(error.into()))?, database);
        opened.0.scrubber().map(Some).map_err(|error| fail(error.into()))
    }

    /// Returns the space that a lagging replica has needed. It waits until few entries are left, so it is quick, and flushes go on.
    fn shrink(&self) -> Result<(), Broken> {
        let used_bytes =
            self.opened().0.used_bytes().map_err(|error| self.health.fail_file(&error.into()))?;
        if used_bytes >= SHRINK_BYTES_MIN
            && self.using(|database| database::holds_less(database, SHRINK_BYTES_MIN / 4))?
            && let Ok(mut opened) = self.database.try_write()
        {
            let (file, database) = &mut *opened;
            file.compact(database).map_err(|error| self.health.fail_file(&error))?;
        }
        Ok(())
    }

    /// Commits what is logged so far, while flushes go on.
    fn commit_logged(&self, writer: MutexGuard<'_, Writer>) -> Result<Committed, Broken> {
        let (epoch, changes) = (writer.file.log.epoch(), writer.logged.clone());
        self.using(|database| {
            // redb has one writer. So a flush that finds the log full commits after this, and never before.
            let write = database::begin_write(database)?;
            drop(writer);
            database::write_changes(&write, &changes)?;
            Ok(write.commit()?)
        })?;
        Ok(Committed { epoch, changes: changes.len() })
    }

    /// Commits the logged changes together with `work`, and empties the log.
    fn begin_epoch(
        &self,
        writer: &mut Writer,
        work: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), Broken> {
        self.health.check()?;
        let epoch = writer.file.log.epoch() + 1;
        self.using(|database| {
            let write = database::begin_write(database)?;
            database::write_changes(&write, &writer.logged)?;
            database::write_epoch(&write, epoch)?;
            work(&write)?;
            Ok(write.commit()?)
        })?;
        writer.logged.clear();
        writer.file.log.begin(epoch);
        Ok(())
    }

    /// Replaces a log that is empty. A full disk keeps the old one.
    fn replace_log(&self, writer: &mut Writer, capacity: u64) -> Result<(), Broken> {
        let LogFile { path, owner, log } = &mut writer.file;
        let capacity = usize::try_from(capacity).expect("a log was read into memory, and grows to 32 MiB");
        if let Err(error) = WriteAheadLog::create(path, *owner, capacity) {
            tracing::warn!(error = DatabaseError::from(error).to_string(), "the journal keeps its log file");
        }
        // After an error the path may have either file.
        let epoch = log.epoch();
        (*log, _) =
            WriteAheadLog::open(path, *owner, epoch - 1).map_err(|error| self.health.fail_file(&error))?;
        log.begin(epoch);
        Ok(())
    }

    /// Whether a replica may have lost acknowledged writes. It blocks.
    pub(super) fn doubt(&self, replica: ReplicaId) -> Result<Option<Doubt>, Broken> {
        self.using(|database| database::read_doubt(database, replica))
    }

    /// The replica has written again all that it may have lost. It blocks.
    pub(crate) fn end_doubt(&self, replica: ReplicaId) -> Result<(), Broken> {
        self.flush()?;
        self.using(|database| {
            let write = database::begin_write(database)?;
            database::delete_doubt(&write, replica)?;
            Ok(write.commit()?)
        })
    }

    /// The state of a replica's log, as of the last drain. It blocks.
    pub(super) fn state(&self, replica: ReplicaId) -> Result<LogState, Broken> {
        let stored = self.using(|database| database::read_log(database, replica))?;
        let vote = stored.vote.map(|vote| self.health.decode::<Vote>(&vote)).transpose()?;
        let purged = stored.purged.map(|purged| self.health.decode::<Position>(&purged)).transpose()?;
        let last = stored.last_entry.map(|last| self.health.decode::<Entry>(&last)).transpose()?;
        Ok(LogState { vote, purged, last: last.map(|last| last.position).or(purged) })
    }

    /// The first entries of a range as of the last drain, about a batch's limit in all. It blocks.
    pub(super) fn read(&self, replica: ReplicaId, indexes: Range<u64>) -> Result<Vec<Entry>, Broken> {
        let entries = self.using(|database| database::read_entries(database, replica, indexes))?;
        entries.iter().map(|entry| self.health.decode(entry)).collect()
    }

    /// Queues the deletion of the logs of all other replicas, which a crash may have left behind. It blocks.
    pub(super) fn retain(&self, replicas: &[ReplicaId]) -> Result<(), Broken> {
        let known = self.using(database::read_replicas)?;
        known.into_iter().filter(|id| !replicas.contains(id)).for_each(|id| self.push(id, None, None));
        Ok(())
    }

    /// Replaces a log of the first layout, which takes no records. It has just been replayed. It blocks.
    pub(super) fn replace_old_log(&self) -> Result<(), Broken> {
        let mut writer = locked(&self.writer);
        if writer.file.log.has_first_layout() {
            self.replace_log(&mut writer, LOG_BYTES_MIN as u64)?;
        }
        Ok(())
    }

    fn using<T>(&self, work: impl FnOnce(&Database) -> Result<T, redb::Error>) -> Result<T, Broken> {
        let (file, database) = &*self.opened();
        work(database).map_err(|error| self.health.fail_file(&file.classify(error)))
    }

    fn opened(&self) -> RwLockReadGuard<'_, (DatabaseFile, Database)> {
        self.database.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Writer {
    fn forget(&mut self, Committed { epoch, changes }: Committed) {
        // A flush may have found the log full meanwhile. What is logged is then all new.
        if self.file.log.epoch() == epoch {
            self.logged.drain(..changes);
        }
    }

    /// Whether at least one of this many parts of the log is used.
    fn is_used(&self, parts: u64) -> bool {
        let log = &self.file.log;
        (log.capacity_bytes() - log.free_bytes()) * parts >= log.capacity_bytes()
    }

    /// A log that is half full has forced an early checkpoint. It grows, but only on a volume with much room.
    fn next_capacity(&self, quota: Option<Quota>) -> u64 {
        let capacity = self.file.log.capacity_bytes();
        let larger = (capacity * 4).min(LOG_BYTES_MAX).max(capacity);
        let folder = self.file.path.parent().expect("the log is in the store's folder");
        let has_room = || space::of(folder, quota).is_ok_and(|space| space.available_bytes / 64 >= larger);
        if larger > capacity && self.has_filled && has_room() { larger } else { capacity }
    }
}

/// Room for 256 flushes. A node that is seldom written to never needs more.
pub(super) const LOG_BYTES_MIN: usize = 1 << 20;
/// Twice what may be applied between two checkpoints.
const LOG_BYTES_MAX: u64 = 32 << 20;
/// A smaller database is not worth compacting.
const SHRINK_BYTES_MIN: u64 = 4 << 20;
/// Twice what a checkpoint may leave in it while no replica lags.
const RENEWED_BYTES_MAX: usize = 32 << 20;
