//! The format of `state.redb`: the heads that name each replica's table, and the rows or the list of files of each table.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::Sum;

use consensus::{Applied, Membership, Position, ReplicaId, Term};
use netkernel::{NodeId, host};
use redb::{
    ReadTransaction, ReadableTable, ReadableTableMetadata, TableDefinition, TableError, TableHandle,
    TableStats, WriteTransaction,
};
use serde::{Deserialize, Serialize};

use super::base::BaseTable;
use crate::format::rows::BATCH_BYTES_MAX;
use crate::format::{Folder, ShardId, StoreInfo, encode};

const FORMAT: TableDefinition<'_, (), u32> = TableDefinition::new("format");
const META: TableDefinition<'_, (), &[u8]> = TableDefinition::new("meta");
const SEEN: TableDefinition<'_, (), &[u8]> = TableDefinition::new("seen");
const OWNER: TableDefinition<'_, (), &str> = TableDefinition::new("owner");
const LISTS: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("files");
const ROWS_PREFIX: &str = "rows ";
/// How many folders of one member are remembered. They travel in every heartbeat to it.
const FOLDERS_MAX: usize = 4;

/// The shape of the rows and heads. The *format* of a folder is one above its store's [version](crate::format::VERSION):
///
/// | format | files |
/// |---|---|
/// | 1 | no `journal.wal`. It is upgraded when it is opened |
/// | 2 | those of release 0.1.2 |
/// | 3 | `journal.wal` has a checksum for each sector |
/// | 4 | the same files, whose rows release 0.1.3 would misread |
/// | 5 | the same files, whose rows release 0.1.4 would misread |
/// | 6 | sorted files, which lie over the tables of rows |
pub(super) const CURRENT_FORMAT: u32 = 2;
const _: () = assert!(CURRENT_FORMAT == crate::format::rows::FORMAT);

/// All that the file holds besides rows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Meta {
    pub(super) folder: Folder,
    pub(super) store: Option<StoreInfo>,
    pub(super) heads: BTreeMap<ShardId, Head>,
}

/// The newest state of each member's last few folders. A member that later shows an older one was restored from a copy.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct FoldersSeen {
    /// The latest last.
    folders: Vec<(NodeId, Folder)>,
    /// Since it was stored.
    #[serde(skip)]
    pub(crate) has_changed: bool,
}

impl FoldersSeen {
    pub(crate) fn record(&mut self, node: &NodeId, folder: Folder) {
        match self.folders.iter_mut().find(|(_, known)| known.id == folder.id) {
            Some((_, known)) if known.commits >= folder.commits => return,
            Some((_, known)) => *known = folder,
            None => {
                // A node is often started on an empty folder before somebody puts a copy of the old one back.
                let earlier: Vec<_> =
                    (0..self.folders.len()).filter(|at| self.folders[*at].0 == *node).collect();
                if earlier.len() >= FOLDERS_MAX {
                    self.folders.remove(earlier[0]);
                }
                self.folders.push((node.clone(), folder));
            }
        }
        self.has_changed = true;
    }

    pub(crate) fn retain(&mut self, members: &[NodeId]) {
        self.folders.retain(|(node, _)| members.contains(node));
    }

    pub(crate) fn folders(&self, of: &NodeId) -> Vec<Folder> {
        self.folders.iter().filter(|(node, _)| node == of).map(|(_, folder)| *folder).collect()
    }
}

/// The identity of a replica, and how far its table has come.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Head {
    /// Random, and never used again: a node that has lost its disk must not vote as its former self.
    pub(crate) id: ReplicaId,
    /// Rises when the shard is recovered by force.
    pub(crate) generation: u64,
    pub(crate) applied: Applied,
    pub(crate) table: u64,
}

impl Head {
    /// A replica that waits for a leader's snapshot.
    pub(crate) fn empty(generation: u64) -> Self {
        Self { id: ReplicaId(host::random()), generation, applied: Applied::default(), table: host::random() }
    }

    /// The first replica of a new Raft group, and its only voter.
    pub(crate) fn founding(generation: u64, node: &NodeId) -> Self {
        let head = Self::empty(generation);
        let position = Some(Position { term: Term { number: 0, leader: head.id }, index: 0 });
        let nodes = BTreeMap::from([(head.id, node.clone())]);
        let membership = Membership { voters: vec![BTreeSet::from([head.id])], nodes };
        Self { applied: Applied { position, membership, membership_at: position }, ..head }
    }
}

/// The sorted files of one table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FileList {
    /// The newest first.
    pub(super) ids: Vec<u64>,
    /// The time of day since which it may have replaced or deleted rows in an older layer.
    pub(super) unmerged_since_ms: Option<u64>,
}

/// By how many bytes a transaction has changed the size of the rows.
#[derive(Debug, Clone, Copy)]
pub(super) struct Growth(pub(super) i64);

impl Sum for Growth {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        Self(all.map(|Self(bytes)| bytes).sum())
    }
}

/// The next row that a rewrite copies.
#[derive(Debug, Clone, Default)]
pub(super) struct Cursor {
    table: u64,
    row: Vec<u8>,
}

/// What one step of a rewrite copies.
pub(super) struct Part {
    content: Content,
    pub(super) next: Option<Cursor>,
}

enum Content {
    Rows(u64, Vec<(Vec<u8>, Vec<u8>)>),
    /// The last part: all other tables.
    Rest {
        format: u32,
        meta: Vec<u8>,
        seen: Option<Vec<u8>>,
        owner: Option<String>,
        lists: Option<BTreeMap<u64, Vec<u8>>>,
    },
}

impl Part {
    pub(super) fn read(read: &ReadTransaction, cursor: &Cursor) -> Result<Self, redb::Error> {
        let Some(table) = tables(read)?.into_iter().find(|table| *table >= cursor.table) else {
            let format = read_format(read)?.unwrap_or(CURRENT_FORMAT);
            let content = Content::Rest {
                format,
                meta: read_meta(read)?,
                seen: read_seen(read)?,
                owner: read_owner(read)?,
                lists: read_lists(read)?,
            };
            return Ok(Self { content, next: None });
        };
        let first = if table == cursor.table { &cursor.row[..] } else { &[] };
        let (mut rows, mut bytes) = (Vec::new(), 0);
        let mut next = Cursor { table: table.saturating_add(1), row: Vec::new() };
        for row in read.open_table(definition(&name(table)))?.range(first..)? {
            let (key, value) = row?;
            if bytes >= BATCH_BYTES_MAX {
                next = Cursor { table, row: key.value().to_vec() };
                break;
            }
            bytes += key.value().len() + value.value().len();
            rows.push((key.value().to_vec(), value.value().to_vec()));
        }
        Ok(Self { content: Content::Rows(table, rows), next: Some(next) })
    }

    pub(super) fn write(&self, write: &WriteTransaction) -> Result<(), redb::Error> {
        match &self.content {
            Content::Rows(table, rows) => {
                write_rows(write, *table, rows.iter().map(|(key, value)| (&key[..], Some(&value[..]))))?;
            }
            Content::Rest { format, meta, seen, owner, lists } => {
                write_format(write, *format)?;
                write.open_table(META)?.insert((), &meta[..])?;
                if let Some(seen) = seen {
                    write.open_table(SEEN)?.insert((), &seen[..])?;
                }
                if let Some(owner) = owner {
                    write.open_table(OWNER)?.insert((), owner.as_str())?;
                }
                if let Some(lists) = lists {
                    let mut table = write.open_table(LISTS)?;
                    lists.iter().try_for_each(|(number, list)| table.insert(number, &list[..]).map(drop))?;
                }
            }
        }
        Ok(())
    }
}

/// The number of rows of every table, by its name.
pub(super) fn sizes(read: &ReadTransaction) -> Result<BTreeMap<String, u64>, redb::Error> {
    read.list_tables()?
        .map(|table| Ok((table.name().to_owned(), read.open_untyped_table(table)?.len()?)))
        .collect()
}

/// The numbers of the tables of rows, in order.
pub(super) fn tables(read: &ReadTransaction) -> Result<Vec<u64>, redb::Error> {
    let number = |name: &str| u64::from_str_radix(name.strip_prefix(ROWS_PREFIX)?, 16).ok();
    Ok(read.list_tables()?.filter_map(|table| number(table.name())).collect())
}

/// The size of a table's pages. It reads all of them.
pub(super) fn page_bytes(read: &ReadTransaction, table: u64) -> Result<u64, redb::Error> {
    match read.open_table(definition(&name(table))) {
        Err(TableError::TableDoesNotExist(_)) => Ok(0),
        table => Ok(total_bytes(&table?.stats()?)),
    }
}

pub(super) fn total_bytes(stats: &TableStats) -> u64 {
    stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes()
}

pub(super) fn read_format(read: &ReadTransaction) -> Result<Option<u32>, redb::Error> {
    Ok(read.open_table(FORMAT)?.get(())?.map(|format| format.value()))
}

pub(super) fn read_meta(read: &ReadTransaction) -> Result<Vec<u8>, redb::Error> {
    Ok(read.open_table(META)?.get(())?.map(|meta| meta.value().to_vec()).unwrap_or_default())
}

pub(super) fn read_seen(read: &ReadTransaction) -> Result<Option<Vec<u8>>, redb::Error> {
    match read.open_table(SEEN) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(table?.get(())?.map(|seen| seen.value().to_vec())),
    }
}

/// The id of the node whose replicas these are.
pub(super) fn read_owner(read: &ReadTransaction) -> Result<Option<String>, redb::Error> {
    match read.open_table(OWNER) {
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        table => Ok(table?.get(())?.map(|owner| owner.value().to_owned())),
    }
}

/// The encoded [`FileList`] of each table. `None` if the folder has never had a sorted file.
pub(super) fn read_lists(read: &ReadTransaction) -> Result<Option<BTreeMap<u64, Vec<u8>>>, redb::Error> {
    let table = match read.open_table(LISTS) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        table => table?,
    };
    let lists = table.range(..)?.map(|row| row.map(|(number, list)| (number.value(), list.value().to_vec())));
    Ok(Some(lists.collect::<Result<_, _>>()?))
}

/// `None` deletes a list.
pub(super) fn write_lists(
    write: &WriteTransaction,
    lists: &[(u64, Option<FileList>)],
) -> Result<(), redb::Error> {
    for (number, list) in lists {
        let mut table = write.open_table(LISTS)?;
        match list.as_ref().filter(|list| !list.ids.is_empty()) {
            Some(list) => table.insert(number, &encode(list)[..])?,
            None => table.remove(number)?,
        };
    }
    Ok(())
}

pub(super) fn write_owner(write: &WriteTransaction, owner: &NodeId) -> Result<(), redb::Error> {
    write.open_table(OWNER)?.insert((), owner.as_str())?;
    Ok(())
}

pub(super) fn write_seen(write: &WriteTransaction, seen: &mut FoldersSeen) -> Result<(), redb::Error> {
    seen.has_changed = false;
    write.open_table(SEEN)?.insert((), &encode(seen)[..])?;
    Ok(())
}

pub(super) fn write_format(write: &WriteTransaction, format: u32) -> Result<(), redb::Error> {
    write.open_table(FORMAT)?.insert((), format)?;
    Ok(())
}

pub(super) fn write_meta(write: &WriteTransaction, meta: &Meta) -> Result<(), redb::Error> {
    write.open_table(META)?.insert((), &encode(meta)[..])?;
    Ok(())
}

/// `None` if the table has no rows here.
pub(super) fn read_rows(read: &ReadTransaction, table: u64) -> Result<Option<BaseTable>, redb::Error> {
    let table = match read.open_table(definition(&name(table))) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(None),
        table => table?,
    };
    let rows = table.len()?;
    Ok((rows > 0).then_some(BaseTable { table, rows }))
}

/// Creates the table if it does not exist.
pub(super) fn write_rows<'a>(
    write: &WriteTransaction,
    table: u64,
    rows: impl IntoIterator<Item = (&'a [u8], Option<&'a [u8]>)>,
) -> Result<Growth, redb::Error> {
    let (mut table, mut growth) = (write.open_table(definition(&name(table)))?, 0);
    for (key, value) in rows {
        let size = |value: &[u8]| (key.len() + value.len()).cast_signed() as i64;
        let old = match value {
            Some(value) => table.insert(key, value)?,
            None => table.remove(key)?,
        };
        growth += value.map_or(0, size) - old.map_or(0, |old| size(old.value()));
    }
    Ok(Growth(growth))
}

pub(super) fn delete_rows(write: &WriteTransaction, table: u64) -> Result<Growth, redb::Error> {
    delete(write, &name(table))
}

/// Deletes the first rows of a table, about `bytes` in all, and the table itself with its last row.
pub(super) fn delete_first_rows(
    write: &WriteTransaction,
    table: u64,
    bytes: usize,
) -> Result<Growth, redb::Error> {
    let (mut rows, mut deleted) = (write.open_table(definition(&name(table)))?, 0);
    while deleted < bytes
        && let Some((key, value)) = rows.pop_first()?
    {
        deleted += key.value().len() + value.value().len();
    }
    if rows.is_empty()? {
        write.delete_table(rows)?;
    }
    Ok(Growth(-(deleted as u64).cast_signed()))
}

/// Deletes the tables of snapshots that were never installed, and those whose rows a sorted file has taken over.
pub(super) fn delete_orphans(write: &WriteTransaction, meta: &Meta) -> Result<Growth, redb::Error> {
    let used: BTreeSet<String> = meta.heads.values().map(|head| name(head.table)).collect();
    let names: Vec<String> = write.list_tables()?.map(|table| table.name().to_owned()).collect();
    let orphans = names.iter().filter(|name| name.starts_with(ROWS_PREFIX) && !used.contains(*name));
    orphans.map(|name| delete(write, name)).sum()
}

fn delete(write: &WriteTransaction, name: &str) -> Result<Growth, redb::Error> {
    let bytes = total_bytes(&write.open_table(definition(name))?.stats()?);
    write.delete_table(definition(name))?;
    Ok(Growth(-bytes.cast_signed()))
}

fn name(table: u64) -> String {
    format!("{ROWS_PREFIX}{table:016x}")
}

fn definition(name: &str) -> TableDefinition<'_, &'static [u8], &'static [u8]> {
    TableDefinition::new(name)
}
