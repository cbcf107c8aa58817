//! The open `state.redb`: its commits, and the rewrite that returns the space of deleted rows.
//!
//! redb's compaction admits no reader. So the rows are copied to a new file in small steps instead, while every commit goes to both
//! files. A rename then ends it. Until that moment the new file counts for nothing, and a crash just leaves it to be removed.

use std::sync::{Arc, Weak};

use netkernel::host::Limit;
use redb::{Database, ReadTransaction, ReadableDatabase, WriteTransaction};
use storage::{DatabaseError, DatabaseFile, FileError, Scrubber};

use super::base::BaseTable;
use super::health::{Broken, Health, describe};
use super::room::Room;
use super::state::{self, Cursor, Growth};

pub(super) struct StateFile {
    current: Opened,
    /// The file that is being filled, and where the copy continues.
    next: Option<(Opened, Cursor)>,
    /// A replaced file stays open while snapshots read it. A rewrite waits for that, so there is at most one.
    replaced: Option<Opened>,
    health: Health,
    room: Arc<Room>,
}

struct Opened {
    /// `None` after the node has stopped.
    database: Option<Database>,
    file: DatabaseFile,
    /// The tables that were handed out.
    readers: Vec<Weak<BaseTable>>,
}

/// How far a rewrite has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rewrite {
    Running,
    Done,
    /// The old file stays.
    Abandoned,
}

impl StateFile {
    pub(super) fn new(file: DatabaseFile, database: Database, health: Health, room: Arc<Room>) -> Self {
        Self { current: Opened::new((file, database)), next: None, replaced: None, health, room }
    }

    pub(super) fn read<T>(
        &self,
        work: impl FnOnce(&ReadTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, Broken> {
        work(&self.begin_read()?).map_err(|error| self.fail(error))
    }

    /// It must end before a rewrite does.
    pub(super) fn begin_read(&self) -> Result<ReadTransaction, Broken> {
        self.current.begin_read().map_err(|error| self.fail(error))
    }

    /// The rows of a table after the last commit. redb reuses no page that is freed later until they are dropped.
    pub(super) fn table(&mut self, table: u64) -> Result<Option<Arc<BaseTable>>, Broken> {
        let table = self.read(|read| state::read_rows(read, table))?.map(Arc::new);
        self.current.readers.extend(table.as_ref().map(Arc::downgrade));
        Ok(table)
    }

    /// Commits `work`. It runs once for each file.
    pub(super) fn commit(
        &mut self,
        work: impl Fn(&WriteTransaction) -> Result<Growth, redb::Error>,
    ) -> Result<(), Broken> {
        let Growth(growth_bytes) = self.current.commit(&work).map_err(|error| self.fail(error))?;
        self.room.committed(self.used_bytes()?, growth_bytes);
        if let Some((next, _)) = &self.next
            && let Err(error) = next.commit(&work)
        {
            self.abandon(&describe(&next.file.classify(error)));
        }
        self.current.readers.retain(|reader| reader.strong_count() > 0);
        Ok(())
    }

    /// Copies some rows to the new file, or replaces the old one. After [`Rewrite::Done`] readers must move to the new file.
    pub(super) fn rewrite(&mut self, is_first_step: bool) -> Result<Rewrite, Broken> {
        if is_first_step {
            match self.current.file.create_replacement() {
                Ok(next) => self.next = Some((Opened::new(next), Cursor::default())),
                Err(error) => return Ok(self.abandon(&describe(&error))),
            }
        }
        let Some((next, cursor)) = &self.next else { return Ok(Rewrite::Abandoned) };
        if !self.room.usage().fits(0) {
            return Ok(self.abandon("the volume is full"));
        }
        let part = self.read(|read| state::Part::read(read, cursor))?;
        if let Err(error) = next.commit(|write| part.write(write)) {
            return Ok(self.abandon(&describe(&next.file.classify(error))));
        }
        match (part.next, &mut self.next) {
            (Some(next), Some((_, cursor))) => *cursor = next,
            _ => return self.replace(),
        }
        self.room.changed.notify_one();
        Ok(Rewrite::Running)
    }

    fn replace(&mut self) -> Result<Rewrite, Broken> {
        let (next, _) = self.next.as_ref().expect("a rewrite is running");
        let copied = next.begin_read().and_then(|read| state::sizes(&read));
        if copied.ok() != Some(self.read(state::sizes)?) {
            return Ok(self.abandon("the new file lacks rows"));
        }
        let (Opened { database, file, .. }, _) = self.next.take().expect("it was just read");
        let file = file.replace(&self.current.file).map_err(|error| self.fail_io(error))?;
        let next = Opened { database, file, readers: Vec::new() };
        self.replaced = Some(std::mem::replace(&mut self.current, next));
        let used_bytes = self.used_bytes()?;
        self.room.counted(used_bytes, used_bytes);
        Ok(Rewrite::Done)
    }

    fn abandon(&mut self, reason: &str) -> Rewrite {
        tracing::warn!(
            reason,
            "cannot return the space of deleted rows now; the durable store retries later"
        );
        if let Some((next, _)) = self.next.take() {
            // The next start removes it too.
            let _failed = storage::remove(next.file.path());
        }
        Rewrite::Abandoned
    }

    /// Closes the replaced file if nothing reads it any more, which frees its space. Returns whether none is left.
    pub(super) fn close_replaced(&mut self) -> bool {
        let is_unread = |old: &mut Opened| old.readers.iter().all(|reader| reader.strong_count() == 0);
        if self.replaced.take_if(is_unread).is_some() {
            self.room.changed.notify_one();
        }
        self.replaced.is_none()
    }

    /// Lets the next start skip the verification of a large file. Nothing can be read or written afterwards.
    pub(super) fn close(&mut self) {
        let usage = self.room.usage();
        let Opened { database, file, .. } = &mut self.current;
        if let Some(database) = database.take_if(|_| usage.used_bytes >= LARGE_BYTES.get() as u64)
            && let Err(error) = file.close(database, usage.state_live_bytes())
        {
            tracing::warn!(error = describe(&error), "the next start verifies the whole durable store");
        }
    }

    pub(super) fn scrubber(&self) -> Result<Scrubber, Broken> {
        self.current.file.scrubber().map_err(|error| self.fail_io(error))
    }

    pub(super) fn used_bytes(&self) -> Result<u64, Broken> {
        self.current.file.used_bytes().map_err(|error| self.fail_io(error))
    }

    fn fail(&self, error: redb::Error) -> Broken {
        self.health.fail_file(&self.current.file.classify(error))
    }

    fn fail_io(&self, error: FileError) -> Broken {
        self.health.fail_file(&DatabaseError::Io(error))
    }
}

impl Opened {
    fn new((file, database): (DatabaseFile, Database)) -> Self {
        Self { database: Some(database), file, readers: Vec::new() }
    }

    fn database(&self) -> Result<&Database, redb::Error> {
        self.database.as_ref().ok_or(redb::Error::DatabaseClosed)
    }

    fn begin_read(&self) -> Result<ReadTransaction, redb::Error> {
        Ok(self.database()?.begin_read()?)
    }

    fn commit<T>(
        &self,
        work: impl Fn(&WriteTransaction) -> Result<T, redb::Error>,
    ) -> Result<T, redb::Error> {
        let mut write = self.database()?.begin_write()?;
        // Otherwise redb takes damage to the last commit for a torn write, and returns to rows whose entries the journal has dropped.
        write.set_two_phase_commit(true);
        let outcome = work(&write)?;
        write.commit()?;
        Ok(outcome)
    }
}

/// A smaller file is verified at each start, which finds damage before its replicas vote.
const LARGE_BYTES: Limit = Limit::new("bytes of a state that keeps its hashes", 64 << 20, 0);
