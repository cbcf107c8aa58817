//! Creating the files of a new store from rows, such as those of a backup.

use std::collections::BTreeMap;
use std::fmt;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use netkernel::NodeId;
use redb::Database;
use storage::DatabaseFile;

use super::open::{JournalFile, STATE, STATE_CACHE_BYTES, folder_in, has_files, initialize, unusable};
use super::state::{self, Head, Meta};
use super::{Broken, Layer, borrowed};
use crate::error::OpenError;
use crate::format::{Folder, ShardId, StoreInfo, VERSION, encode, rows};
use crate::settings::Settings;

/// Why [`found`] has created no store.
#[derive(Debug)]
pub enum NotFounded<E> {
    /// This folder already has a store.
    Exists(PathBuf),
    /// A setting is out of range, or the files cannot be written.
    Open(OpenError),
    /// The caller's own error.
    Rows(E),
}

/// The files of a new store while they are being filled.
pub struct Restoring<'a> {
    database: &'a Database,
    store: StoreInfo,
    heads: &'a BTreeMap<ShardId, Head>,
    unwritten: BTreeMap<ShardId, Layer>,
    bytes: usize,
    format: u32,
    failure: Option<redb::Error>,
}

/// Founds a new store in the data directory of a node that is not running, with the rows that `fill` inserts. It blocks.
///
/// # Errors
///
/// [`NotFounded`]
pub fn found<E>(
    data_dir: &Path,
    node: &NodeId,
    settings: &Settings,
    fill: impl FnOnce(&mut Restoring<'_>) -> Result<Result<(), E>, Broken>,
) -> Result<(), NotFounded<E>> {
    settings.check().map_err(NotFounded::Open)?;
    let (folder, (store, first_rows)) = (folder_in(data_dir), settings.new_store(1));
    if has_files(&folder) {
        return Err(NotFounded::Exists(folder));
    }
    let journal = JournalFile::open(&folder).map_err(NotFounded::Open)?;
    let heads = (0..store.shards).map(|shard| (shard, Head::founding(0, node))).collect();
    let meta = Meta { folder: Folder { id: journal.id, commits: 0 }, store: Some(store), heads };
    let mut refusal = None;
    // The file gets its name only if this closure succeeds.
    let created = DatabaseFile::open(&folder.join(STATE), STATE_CACHE_BYTES, |database| {
        initialize(database, &meta, node)?;
        let heads = &meta.heads;
        let unwritten = heads.keys().map(|shard| (*shard, Layer::from_iter(first_rows.clone()))).collect();
        let mut files = Restoring {
            database,
            store,
            heads,
            unwritten,
            bytes: 0,
            format: state::CURRENT_FORMAT,
            failure: None,
        };
        match fill(&mut files) {
            Ok(Ok(())) => return files.write(),
            Ok(Err(error)) => refusal = Some(error),
            Err(Broken) => {}
        }
        Err(files.failure.unwrap_or_else(|| redb::Error::Io(ErrorKind::Interrupted.into())))
    });
    refusal.map_or(Ok(()), |error| Err(NotFounded::Rows(error)))?;
    created.map(drop).map_err(|error| NotFounded::Open(unusable(&folder, &error)))
}

impl Restoring<'_> {
    /// The new store.
    #[must_use]
    pub fn store(&self) -> StoreInfo {
        self.store
    }

    /// Adds a row to one of the store's shards.
    ///
    /// # Errors
    ///
    /// The files cannot be written. [`found`] reports the cause.
    pub fn insert(&mut self, shard: ShardId, row: Bytes, value: Bytes) -> Result<(), Broken> {
        self.bytes += row.len() + value.len();
        self.unwritten.entry(shard).or_default().insert(row, Some(value));
        if self.bytes >= COMMIT_BYTES
            && let Err(error) = self.write()
        {
            self.failure = Some(error);
            return Err(Broken);
        }
        Ok(())
    }

    /// Gives the store the newest version, for rows that an earlier release would misread.
    ///
    /// # Errors
    ///
    /// As for [`insert`](Self::insert).
    pub fn upgrade(&mut self) -> Result<(), Broken> {
        self.upgrade_to(VERSION)
    }

    /// Like [`upgrade`](Self::upgrade), to the version that has written the rows. So the release of that version can open the store.
    ///
    /// # Errors
    ///
    /// As for [`insert`](Self::insert).
    ///
    /// # Panics
    ///
    /// Unless the version is between 2 and the newest.
    pub fn upgrade_to(&mut self, version: u32) -> Result<(), Broken> {
        assert!((2..=VERSION).contains(&version), "this release has no version {version} to upgrade to");
        self.format = version + 1;
        (0..self.store.shards).try_for_each(|shard| self.insert(shard, rows::VERSION, encode(&version)))
    }

    fn write(&mut self) -> Result<(), redb::Error> {
        let write = self.database.begin_write()?;
        for (shard, rows) in std::mem::take(&mut self.unwritten) {
            state::write_rows(&write, self.heads[&shard].table, borrowed(&rows))?;
        }
        state::write_format(&write, self.format)?;
        self.bytes = 0;
        Ok(write.commit()?)
    }
}

impl fmt::Debug for Restoring<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Restoring").field("store", &self.store).finish_non_exhaustive()
    }
}

const COMMIT_BYTES: usize = 8 << 20;
