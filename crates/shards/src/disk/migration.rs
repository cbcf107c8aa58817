//! Moves the rows that a restore or an earlier release has left in `state.redb` into sorted files, before any replica starts.
//!
//! Those rows are the oldest layer of their table, so a plain copy goes to the end of its list. The rename of the new `state.redb`
//! is the only commit point. After a crash before it, the next start removes the unlisted copies and begins again.
//!
//! No row changes: a node may change the container of its rows, and only a leader may change a row. Replayed entries would overwrite
//! any other change, and the comparison of hashes would find it.

use std::sync::Arc;

use netkernel::host;
use redb::{ReadableTable, ReadableTableMetadata};
use sorted::SortedFile;

use super::health::{Broken, Health};
use super::state::{self, Meta};
use super::state_file::StateFile;
use super::tables::Tables;

/// The tables of `state.redb` that have rows of a replica. Any other is left from a snapshot or a merge, and is not copied.
pub(super) struct Migration {
    tables: Vec<u64>,
    rows: u64,
    /// The size of their keys and values.
    bytes: u64,
}

impl Migration {
    /// `None` if no replica has rows there. It reads all of them.
    pub(super) fn needed(file: &StateFile, meta: &Meta) -> Result<Option<Self>, Broken> {
        file.read(|read| {
            let mut migration = Self { tables: Vec::new(), rows: 0, bytes: 0 };
            for head in meta.heads.values() {
                if let Some(table) = state::read_rows(read, head.table)?
                    && !table.is_empty()?
                {
                    migration.tables.push(head.table);
                    migration.rows += table.len()?;
                    migration.bytes += table.stats()?.stored_bytes();
                }
            }
            Ok((migration.rows > 0).then_some(migration))
        })
    }

    /// An upper bound of what it writes: the rows with their lengths, filters, checksums and indexes.
    pub(super) fn written_bytes(&self) -> u64 {
        self.bytes + self.bytes / 16 + self.rows * ROW_BYTES
    }

    /// Also commits the files to `version`, because an earlier one has no sorted files.
    pub(super) fn run(
        &self,
        file: &mut StateFile,
        tables: &mut Tables,
        version: u32,
        health: &Health,
    ) -> Result<(), Broken> {
        tracing::info!(
            rows = self.rows,
            mib = self.bytes >> 20,
            "copying the durable store into sorted files"
        );
        let mut progress = Progress { rows: 0, total: self.rows };
        let copies = self.tables.iter().map(|table| copy(file, *table, tables, &mut progress, health));
        let copies = copies.collect::<Result<Vec<_>, _>>().inspect_err(|Broken| {
            // They may have filled the volume.
            let _or_by_the_next_start = tables.remove_unlisted();
        })?;
        for (table, copy) in self.tables.iter().zip(copies) {
            tables.add_oldest(*table, copy);
        }
        let lists = tables.prepare_commit().map_err(|error| health.fail_rows(&error))?;
        let rewritten = file.rewrite(|write| {
            state::write_version(write, version)?;
            state::write_lists(write, &lists)
        });
        rewritten?.map_err(|error| health.fail_file(&error))?;
        host::reached("rows have moved from state.redb to a sorted file");
        tracing::info!("the rows of the durable store are in sorted files");
        Ok(())
    }
}

struct Progress {
    rows: u64,
    total: u64,
}

impl Progress {
    fn count_row(&mut self) {
        self.rows += 1;
        if self.rows.is_multiple_of((self.total / 20).max(LOGGED_ROWS_MIN)) {
            tracing::info!(
                percent = self.rows * 100 / self.total,
                "copying the durable store into sorted files"
            );
        }
    }
}

fn copy(
    file: &StateFile,
    table: u64,
    tables: &Tables,
    progress: &mut Progress,
    health: &Health,
) -> Result<Arc<SortedFile>, Broken> {
    let mut writer = tables.folder.create(host::random());
    let written = file.read(|read| {
        for row in state::read_rows(read, table)?.expect("it was just found").iter()? {
            let (key, value) = row?;
            if let Err(error) = writer.push(key.value(), value.value()) {
                return Ok(Err(error));
            }
            progress.count_row();
        }
        Ok(writer.finish())
    })?;
    Ok(written.map_err(|error| health.fail_rows(&error))?.expect("the table has rows"))
}

/// The lengths of a row, its bits in the filter, and the frame of a large value.
const ROW_BYTES: u64 = 12;
/// Fewer take a fraction of a second.
const LOGGED_ROWS_MIN: u64 = 100_000;
