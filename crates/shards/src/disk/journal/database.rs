//! `journal.redb`: the votes, and the entries that are needed beyond one epoch of the write-ahead log.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use consensus::{LogWrite, ReplicaId};
use redb::{
    Database, ReadableDatabase, ReadableTable, ReadableTableMetadata, TableDefinition, TableError,
    WriteTransaction,
};

use super::Change;
use crate::format::rows::BATCH_BYTES_MAX;
use crate::format::{Doubt, encode};

const ENTRIES: TableDefinition<'_, (u64, u64), &[u8]> = TableDefinition::new("entries");
const VOTES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("votes");
const PURGED: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("purged");
const FOLDER: TableDefinition<'_, (), u64> = TableDefinition::new("folder");
const EPOCH: TableDefinition<'_, (), u64> = TableDefinition::new("epoch");
/// The replicas that may have lost acknowledged writes, and whether damage is certain.
const DOUBTS: TableDefinition<'_, u64, bool> = TableDefinition::new("doubts");

/// The encoded parts of one replica's log.
pub(super) struct Stored {
    pub(super) vote: Option<Vec<u8>>,
    pub(super) purged: Option<Vec<u8>>,
    pub(super) last_entry: Option<Vec<u8>>,
}

/// All that the database holds.
pub(super) struct Contents {
    folder: Option<u64>,
    epoch: u64,
    entries: Vec<((u64, u64), Vec<u8>)>,
    /// The rows of [`VOTES`] and of [`PURGED`].
    states: [Vec<(u64, Vec<u8>)>; 2],
    doubts: Vec<(u64, bool)>,
}

impl Contents {
    /// `None` if the entries take more than `bytes_max`.
    pub(super) fn read(database: &Database, bytes_max: usize) -> Result<Option<Self>, redb::Error> {
        let ((folder, epoch), read) = (identify(database)?, database.begin_read()?);
        let (mut entries, mut bytes) = (Vec::new(), 0);
        for row in read.open_table(ENTRIES)?.range(..)? {
            let (key, entry) = row?;
            bytes += entry.value().len();
            if bytes > bytes_max {
                return Ok(None);
            }
            entries.push((key.value(), entry.value().to_vec()));
        }
        let (mut states, mut doubts) = ([Vec::new(), Vec::new()], Vec::new());
        for (table, rows) in [VOTES, PURGED].into_iter().zip(&mut states) {
            for row in read.open_table(table)?.range(..)? {
                rows.push(row.map(|(id, state)| (id.value(), state.value().to_vec()))?);
            }
        }
        for row in read.open_table(DOUBTS)?.range(..)? {
            doubts.push(row.map(|(id, doubt)| (id.value(), doubt.value()))?);
        }
        Ok(Some(Self { folder, epoch, entries, states, doubts }))
    }

    /// Fills an empty database.
    pub(super) fn write(&self, database: &Database) -> Result<(), redb::Error> {
        let write = begin_write(database)?;
        if let Some(folder) = self.folder {
            write.open_table(FOLDER)?.insert((), folder)?;
        }
        write_epoch(&write, self.epoch)?;
        let (mut entries, mut doubts) = (write.open_table(ENTRIES)?, write.open_table(DOUBTS)?);
        self.entries.iter().try_for_each(|(key, entry)| entries.insert(key, &entry[..]).map(drop))?;
        self.doubts.iter().try_for_each(|(id, doubt)| doubts.insert(id, doubt).map(drop))?;
        drop((entries, doubts));
        for (table, rows) in [VOTES, PURGED].into_iter().zip(&self.states) {
            let mut table = write.open_table(table)?;
            rows.iter().try_for_each(|(id, state)| table.insert(id, &state[..]).map(drop))?;
        }
        Ok(write.commit()?)
    }
}

pub(in crate::disk) fn initialize(database: &Database, folder: u64) -> Result<(), redb::Error> {
    let write = database.begin_write()?;
    write.open_table(ENTRIES)?;
    write.open_table(VOTES)?;
    write.open_table(PURGED)?;
    write.open_table(FOLDER)?.insert((), folder)?;
    Ok(write.commit()?)
}

/// The id that ties the files of a folder together, and the epoch of the log. A new journal has epoch 0.
pub(in crate::disk) fn identify(database: &Database) -> Result<(Option<u64>, u64), redb::Error> {
    let read = database.begin_read()?;
    let epoch = match read.open_table(EPOCH) {
        Err(TableError::TableDoesNotExist(_)) => None,
        table => table?.get(())?.map(|epoch| epoch.value()),
    };
    Ok((read.open_table(FOLDER)?.get(())?.map(|id| id.value()), epoch.unwrap_or(0)))
}

/// After a crash redb takes damage to the last commit for a torn write, and silently rolls it back, unless it had two phases.
pub(super) fn begin_write(database: &Database) -> Result<WriteTransaction, redb::Error> {
    let mut write = database.begin_write()?;
    write.set_two_phase_commit(true);
    Ok(write)
}

/// Whether the pages of the entries take less than `bytes`. It reads them only if there are few.
pub(super) fn holds_less(database: &Database, bytes: u64) -> Result<bool, redb::Error> {
    let entries = database.begin_read()?.open_table(ENTRIES)?;
    let total =
        |stats: redb::TableStats| stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes();
    Ok(entries.len()? < 256 && total(entries.stats()?) < bytes)
}

pub(super) fn write_epoch(write: &WriteTransaction, epoch: u64) -> Result<(), redb::Error> {
    write.open_table(EPOCH)?.insert((), epoch)?;
    Ok(())
}

/// Applies changes, without the entries that later ones purge. Applying a list again over its own beginning has the same result.
pub(super) fn write_changes(write: &WriteTransaction, changes: &[Change]) -> Result<(), redb::Error> {
    let mut purged = BTreeMap::new();
    for (ReplicaId(id), change) in changes {
        match change {
            Some(LogWrite::Purge(position)) => drop(purged.insert(*id, position.index)),
            None => drop(purged.insert(*id, u64::MAX)),
            Some(_) => {}
        }
    }
    let mut entries = write.open_table(ENTRIES)?;
    for (ReplicaId(id), change) in changes {
        let id = *id;
        match change {
            Some(LogWrite::Append(appended)) => {
                for entry in appended.iter().filter(|entry| Some(&entry.position.index) > purged.get(&id)) {
                    entries.insert((id, entry.position.index), &encode(entry)[..])?;
                }
            }
            Some(LogWrite::Vote(vote)) => drop(write.open_table(VOTES)?.insert(id, &encode(vote)[..])?),
            Some(LogWrite::Truncate { from }) => {
                entries.retain_in((id, *from)..=(id, u64::MAX), |_, _| false)?;
            }
            Some(LogWrite::Purge(position)) => {
                entries.retain_in((id, 0)..=(id, position.index), |_, _| false)?;
                write.open_table(PURGED)?.insert(id, &encode(position)[..])?;
            }
            None => {
                entries.retain_in((id, 0)..=(id, u64::MAX), |_, _| false)?;
                write.open_table(VOTES)?.remove(id)?;
                write.open_table(PURGED)?.remove(id)?;
                write.open_table(DOUBTS)?.remove(id)?;
            }
        }
    }
    Ok(())
}

pub(super) fn write_doubts(
    write: &WriteTransaction,
    replicas: &[ReplicaId],
    doubt: Doubt,
) -> Result<(), redb::Error> {
    let mut doubts = write.open_table(DOUBTS)?;
    replicas.iter().try_for_each(|ReplicaId(id)| Ok(doubts.insert(id, doubt == Doubt::Damaged).map(drop)?))
}

pub(super) fn delete_doubt(write: &WriteTransaction, ReplicaId(id): ReplicaId) -> Result<(), redb::Error> {
    write.open_table(DOUBTS)?.remove(id)?;
    Ok(())
}

pub(super) fn read_doubt(
    database: &Database,
    ReplicaId(id): ReplicaId,
) -> Result<Option<Doubt>, redb::Error> {
    let is_damaged = database.begin_read()?.open_table(DOUBTS)?.get(id)?.map(|row| row.value());
    Ok(is_damaged.map(|is_damaged| if is_damaged { Doubt::Damaged } else { Doubt::TornOrDamaged }))
}

pub(super) fn read_log(database: &Database, ReplicaId(id): ReplicaId) -> Result<Stored, redb::Error> {
    let read = database.begin_read()?;
    let get = |table: TableDefinition<'_, u64, &[u8]>| -> Result<Option<Vec<u8>>, redb::Error> {
        Ok(read.open_table(table)?.get(id)?.map(|value| value.value().to_vec()))
    };
    let entries = read.open_table(ENTRIES)?;
    let last = entries.range((id, 0)..=(id, u64::MAX))?.next_back().transpose()?;
    Ok(Stored {
        vote: get(VOTES)?,
        purged: get(PURGED)?,
        last_entry: last.map(|(_, entry)| entry.value().to_vec()),
    })
}

/// The first entries of a range, about a batch's limit in all.
pub(super) fn read_entries(
    database: &Database,
    ReplicaId(id): ReplicaId,
    indexes: Range<u64>,
) -> Result<Vec<Vec<u8>>, redb::Error> {
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for row in database.begin_read()?.open_table(ENTRIES)?.range((id, indexes.start)..(id, indexes.end))? {
        let entry = row?.1.value().to_vec();
        bytes += entry.len();
        entries.push(entry);
        if bytes >= BATCH_BYTES_MAX {
            break;
        }
    }
    Ok(entries)
}

/// All replicas that have a log. A replica stores a vote before its first entry, and a founder's log begins purged.
pub(super) fn read_replicas(database: &Database) -> Result<BTreeSet<ReplicaId>, redb::Error> {
    let (read, mut replicas) = (database.begin_read()?, BTreeSet::new());
    for table in [VOTES, PURGED] {
        for row in read.open_table(table)?.range(..)? {
            replicas.insert(ReplicaId(row?.0.value()));
        }
    }
    Ok(replicas)
}
