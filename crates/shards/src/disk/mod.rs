//! The folder `durable` of a node, with one journal and one state for all of its replicas.
//!
//! The journal takes each Raft entry before it is acknowledged. `state.redb` takes the changed rows at a checkpoint. A restart
//! begins with the state and replays the journal. Every write to the state flushes the journal first, so the journal is never the
//! older of the two.
//!
//! The methods of [`Disk`] block, unless they only read memory.

mod aside;
mod cache;
mod health;
mod journal;
mod layers;
mod log;
mod machine;
mod open;
mod pressure;
mod readers;
mod restore;
mod room;
mod scrub;
mod space;
mod state;
mod state_file;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod upkeep_tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use consensus::Applied;
use netkernel::host::Limit;
use redb::WriteTransaction;
use storage::Checksums;

pub(crate) use self::aside::{condemn, set_aside};
pub use self::cache::{Loader, Unread};
pub use self::health::{Broken, Health};
use self::journal::Journal;
pub(crate) use self::layers::{Filter, Layer, View};
pub use self::layers::{Lookup, Reading};
use self::log::ReplicaLog;
pub(crate) use self::machine::{Changes, Image, Machine, Rows};
pub(crate) use self::open::{folder_in, has_files};
pub(crate) use self::restore::NewFiles;
pub use self::restore::{NotFounded, Restoring, found};
use self::room::Room;
use self::scrub::Scrub;
pub(crate) use self::state::{FoldersSeen, Head};
use self::state::{Growth, Meta};
pub(crate) use self::state_file::Rewrite;
use self::state_file::StateFile;
use crate::format::rows::Write;
use crate::format::{Folder, ShardId, StoreInfo, VERSION};
use crate::sync::locked;

pub(crate) struct Disk {
    /// This lock serialises all writes to `state.redb`.
    contents: Mutex<Contents>,
    /// A copy, for readers that must not wait for a commit.
    identity: Mutex<(Folder, Option<StoreInfo>)>,
    /// The newest folder that each member has shown. It is stored with each commit.
    pub(crate) seen: Mutex<FoldersSeen>,
    path: PathBuf,
    pub(crate) room: Arc<Room>,
    pub(crate) scrub: Arc<Scrub>,
    /// Whether the folder may still hold files that were set aside.
    may_have_aside: AtomicBool,
    pub(crate) journal: Arc<Journal>,
    pub(crate) health: Health,
    /// The bytes applied since the last checkpoint.
    unsaved: AtomicUsize,
    /// The version of the store that the files are committed to.
    version: AtomicU32,
}

struct Contents {
    meta: Meta,
    rows: BTreeMap<ShardId, Arc<Rows>>,
    file: StateFile,
}

impl Contents {
    /// Follows every commit. While a replica reads an older one, redb reuses no page, and the file grows.
    fn move_readers(&mut self) -> Result<(), Broken> {
        for (shard, rows) in &self.rows {
            let head = &self.meta.heads[shard];
            rows.thaw(head.clone(), self.file.table(head.table)?);
        }
        Ok(())
    }
}

impl Disk {
    pub(crate) fn folder(&self) -> Folder {
        locked(&self.identity).0
    }

    pub(crate) fn store(&self) -> Option<StoreInfo> {
        locked(&self.identity).1
    }

    /// The file that lists the members with another store. It exists only while there are some, and earlier releases ignore it.
    pub(crate) fn rivals_file(&self) -> PathBuf {
        self.path.join("state.rivals")
    }

    /// No release that lacks this version of the store can open the files.
    pub(crate) fn version(&self) -> u32 {
        self.version.load(Ordering::Relaxed)
    }

    /// Commits the files to a later version of the store. That cannot be undone.
    pub(crate) fn upgrade(&self, version: u32) -> Result<(), Broken> {
        assert!((self.version() + 1..=VERSION).contains(&version), "the version only rises");
        let mut contents = locked(&self.contents);
        self.health.check()?;
        contents.file.commit(|write| state::write_format(write, version + 1).map(|()| Growth(0)))?;
        contents.move_readers()?;
        drop(contents);
        self.version.store(version, Ordering::Relaxed);
        self.drain_journal(false).map(drop)
    }

    /// Drains the journal if that is due, and returns whether it was.
    pub(crate) fn drain_journal(&self, is_idle: bool) -> Result<bool, Broken> {
        let layout =
            Some(Checksums::PerSector).filter(|new| self.version() > 1 && self.journal.checksums() != *new);
        let is_due = self.journal.needs_drain(is_idle) || layout.is_some();
        if is_due {
            self.journal.drain(layout)?;
        }
        Ok(is_due)
    }

    /// Makes this node part of a store, with these replicas and the first rows of each. It returns none if the node has a store already.
    pub(crate) fn join(
        self: &Arc<Self>,
        store: StoreInfo,
        heads: BTreeMap<ShardId, Head>,
        rows: &[Write],
    ) -> Result<Vec<Machine>, Broken> {
        let mut contents = locked(&self.contents);
        if contents.meta.store.is_some() {
            return Ok(Vec::new());
        }
        contents.meta.store = Some(store);
        self.create_all(&mut contents, heads, rows)
    }

    /// Creates a replica of a shard that this node has none of.
    pub(crate) fn create(
        self: &Arc<Self>,
        shard: ShardId,
        head: Head,
        rows: &[Write],
    ) -> Result<Machine, Broken> {
        let created = self.create_all(&mut locked(&self.contents), BTreeMap::from([(shard, head)]), rows)?;
        Ok(created.into_iter().next().expect("one head makes one replica"))
    }

    fn create_all(
        self: &Arc<Self>,
        contents: &mut Contents,
        heads: BTreeMap<ShardId, Head>,
        rows: &[Write],
    ) -> Result<Vec<Machine>, Broken> {
        for (shard, head) in &heads {
            assert!(
                contents.meta.heads.insert(*shard, head.clone()).is_none(),
                "a node has one replica of a shard"
            );
        }
        let rows = Layer::from_iter(rows.iter().cloned());
        self.commit(contents, |write| {
            heads.values().map(|head| state::write_rows(write, head.table, borrowed(&rows))).sum()
        })?;
        heads.into_iter().map(|(shard, head)| self.load(contents, shard, head)).collect()
    }

    fn load(
        self: &Arc<Self>,
        contents: &mut Contents,
        shard: ShardId,
        head: Head,
    ) -> Result<Machine, Broken> {
        let table = contents.file.table(head.table)?;
        let log = Arc::new(ReplicaLog::load(&self.journal, head.id, &head.applied)?);
        let rows = Arc::new(Rows::new(head, table, self.health.clone()));
        contents.rows.insert(shard, Arc::clone(&rows));
        Ok(Machine { shard, rows, log, disk: Arc::clone(self) })
    }

    /// Deletes a replica that has stopped.
    pub(crate) fn delete(&self, shard: ShardId) -> Result<(), Broken> {
        let mut contents = locked(&self.contents);
        contents.rows.remove(&shard);
        let Some(head) = contents.meta.heads.remove(&shard) else { return Ok(()) };
        self.commit(&mut contents, |write| state::delete_rows(write, head.table))?;
        // Only now: a crash must not leave a replica that has forgotten its vote.
        self.journal.push(head.id, None, None);
        Ok(())
    }

    /// Turns the rows of a replica that has stopped into those of a new replica.
    pub(crate) fn refound(self: &Arc<Self>, shard: ShardId, head: Head) -> Result<Machine, Broken> {
        let mut contents = locked(&self.contents);
        let (old, changes) = contents.rows.remove(&shard).expect("the caller has found the replica").freeze();
        let head = Head { table: old.table, ..head };
        contents.meta.heads.insert(shard, head.clone());
        self.commit(&mut contents, |write| state::write_rows(write, head.table, borrowed(&changes)))?;
        self.journal.push(old.id, None, None);
        self.load(&mut contents, shard, head)
    }

    /// Adds rows to the table of a snapshot that is arriving.
    pub(crate) fn stage(&self, table: u64, rows: &[(Bytes, Bytes)]) -> Result<(), Broken> {
        let rows = rows.iter().map(|(key, value)| (&key[..], Some(&value[..])));
        self.commit(&mut locked(&self.contents), |write| state::write_rows(write, table, rows.clone()))
    }

    /// Deletes a staged table, unless it was installed.
    pub(crate) fn unstage(&self, table: u64) -> Result<(), Broken> {
        let mut contents = locked(&self.contents);
        if contents.meta.heads.values().any(|head| head.table == table) {
            return Ok(());
        }
        self.commit(&mut contents, |write| state::delete_rows(write, table))
    }

    /// Replaces a replica's rows with a staged table.
    fn install(&self, shard: ShardId, rows: &Arc<Rows>, table: u64, applied: Applied) -> Result<(), Broken> {
        let mut contents = locked(&self.contents);
        if !contents.rows.get(&shard).is_some_and(|current| Arc::ptr_eq(current, rows)) {
            return Err(Broken);
        }
        let staged = contents.file.table(table)?;
        let old = rows.stored();
        let head = Head { table, applied, ..old };
        contents.meta.heads.insert(shard, head.clone());
        contents.rows.remove(&shard);
        self.commit(&mut contents, |write| state::delete_rows(write, old.table))?;
        rows.replace(head, staged);
        contents.rows.insert(shard, Arc::clone(rows));
        Ok(())
    }

    /// Stores all that the replicas have applied.
    pub(crate) fn checkpoint(&self) -> Result<(), Broken> {
        let mut contents = locked(&self.contents);
        self.health.check()?;
        self.unsaved.store(0, Ordering::Relaxed);
        let changed = contents.rows.iter().filter(|(_, rows)| rows.has_changes());
        let frozen: Vec<_> = changed.map(|(shard, rows)| (*shard, rows.freeze())).collect();
        if frozen.is_empty() {
            return Ok(());
        }
        contents.meta.heads.extend(frozen.iter().map(|(shard, (head, _))| (*shard, head.clone())));
        self.commit(&mut contents, |write| {
            frozen
                .iter()
                .map(|(_, (head, changes))| state::write_rows(write, head.table, borrowed(changes)))
                .sum()
        })
    }

    /// Shortens the next start. All replicas have stopped.
    pub(crate) fn close(&self) -> Result<(), Broken> {
        self.checkpoint()?;
        self.drain_journal(true)?;
        locked(&self.contents).file.close();
        Ok(())
    }

    /// Stores [`seen`](Self::seen) on an idle node. It does not count as a commit, or two nodes would answer each other's for ever.
    pub(crate) fn store_seen(&self) -> Result<(), Broken> {
        let mut contents = locked(&self.contents);
        self.health.check()?;
        contents
            .file
            .commit(|write| state::write_seen(write, &mut locked(&self.seen)).map(|()| Growth(0)))?;
        contents.move_readers()
    }

    /// Commits `work` together with the meta data, and moves all readers to the new transaction.
    fn commit(
        &self,
        contents: &mut Contents,
        work: impl Fn(&WriteTransaction) -> Result<Growth, redb::Error>,
    ) -> Result<(), Broken> {
        self.journal.flush()?;
        contents.meta.folder.commits += 1;
        contents.file.commit(|write| {
            state::write_meta(write, &contents.meta)?;
            state::write_seen(write, &mut locked(&self.seen))?;
            work(write)
        })?;
        contents.move_readers()?;
        *locked(&self.identity) = (contents.meta.folder, contents.meta.store);
        Ok(())
    }

    fn applied(&self, bytes: usize) {
        if self.unsaved.fetch_add(bytes, Ordering::Relaxed) + bytes >= self.room.checkpoint_bytes() {
            self.room.changed.notify_one();
            self.journal.checkpoint_wanted.notify_one();
        }
    }

    /// Waits until the next checkpoint is due.
    pub(crate) async fn checkpoint_due(&self) {
        let _elapsed =
            tokio::time::timeout(CHECKPOINT_PERIOD.millis(), self.journal.checkpoint_wanted.notified()).await;
    }
}

fn borrowed(layer: &Layer) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
    layer.iter().map(|(key, value)| (&key[..], value.as_deref()))
}

/// A restart replays at most this much.
const CHECKPOINT_PERIOD: Limit = Limit::new("ms between checkpoints", 5_000, 250);
