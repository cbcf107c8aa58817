//! Applies batches to a table, in any order and any number of times.
//!
//! It follows the two rules of [`ChangeBatch`](clusterluck::durable::ChangeBatch). A row is written only if its version is above those of
//! the stored row and of the tombstones that cover it, and not below the floor of the latest complete scan.

use tokio::sync::Semaphore;
use tokio_postgres::types::Type;

use crate::batch::Batch;
use crate::database::Database;
use crate::error::Failure;
use crate::schema::{Schema, Stored, quoted};
use crate::transaction::{Lock, Parameter, Transaction};

#[cfg(all(test, unix))]
mod tests;

/// One table, for all shards that this node leads.
pub(crate) struct Mirror {
    pub(crate) database: Database,
    pub(crate) schema: Schema,
    /// A table that is locked leaves connections to the others.
    writers: Semaphore,
}

impl Mirror {
    pub(crate) fn new(database: Database, schema: Schema) -> Self {
        let writers = Semaphore::new(database.settings.connections.div_ceil(2));
        Self { database, schema, writers }
    }

    pub(crate) async fn apply(&self, batch: &Batch) -> Result<(), Failure> {
        let _permit = self.writers.acquire().await.expect("it is never closed");
        let only_writes = batch.deletions.is_empty() && batch.complete.is_none();
        let lock = if only_writes { Lock::Shared } else { Lock::Exclusive };
        let (mut transaction, mut stored) = self.begin(lock).await?;
        if !batch.deletions.is_empty() {
            let deletions = Deletions::of(batch);
            self.add_tombstones(&transaction, &deletions).await?;
            // One statement for a whole collection could exceed the timeout at each attempt.
            while self.delete_rows(&transaction, &deletions).await? {
                transaction.commit().await?;
                (transaction, stored) = self.begin(lock).await?;
            }
        }
        if !batch.rows.is_empty() {
            self.write_rows(&transaction, batch, &stored).await?;
            self.schema.mark_unfilled(&transaction, &stored.undeclared).await?;
        }
        if let Some(floor) = batch.complete {
            let sql = format!(
                "UPDATE {} SET complete = $1, sweep_page = 0, tombstones = 0, is_compacting = false WHERE complete < $1",
                self.schema.state
            );
            transaction.execute(&sql, &[(&floor, Type::INT8)]).await?;
        }
        transaction.commit().await
    }

    /// Begins a transaction in which the relations fit this build. It creates what is missing.
    pub(crate) async fn begin(&self, mut lock: Lock) -> Result<(Transaction, Stored), Failure> {
        loop {
            let transaction = Transaction::begin(&self.database, self.schema.lock_id, lock).await?;
            if let Some(stored) = self.schema.read(&transaction).await? {
                return Ok((transaction, stored));
            }
            if lock == Lock::Exclusive {
                self.schema.create(&transaction).await?;
            }
            // Two holders of the shared lock would deadlock if they upgraded it.
            transaction.commit().await?;
            lock = Lock::Exclusive;
        }
    }

    /// Also removes the tombstones that the new ones cover. A log that is trimmed at each turn keeps only one.
    async fn add_tombstones(
        &self,
        transaction: &Transaction,
        deletions: &Deletions<'_>,
    ) -> Result<(), Failure> {
        let Schema { tombstones, state, .. } = &self.schema;
        let insert = format!(
            "INSERT INTO {tombstones} AS _old SELECT * FROM {DELETIONS}
             ON CONFLICT (_key, _first, _last) DO UPDATE SET _version = excluded._version
             WHERE excluded._version > _old._version"
        );
        let added = transaction.execute(&insert, &deletions.parameters()).await?;
        let merge = format!(
            "WITH _covered AS (
                 DELETE FROM {tombstones} AS _old USING {DELETIONS}
                 WHERE _old._key = _new._key AND _old._first = _new._first
                   AND _old._last < _new._last AND _old._version <= _new._version
                 RETURNING 1
             )
             UPDATE {state} SET tombstones = tombstones + {added} - (SELECT count(*) FROM _covered)"
        );
        transaction.execute(&merge, &deletions.parameters()).await.map(drop)
    }

    /// Deletes a limited number of rows. Returns whether more may be left.
    async fn delete_rows(
        &self,
        transaction: &Transaction,
        deletions: &Deletions<'_>,
    ) -> Result<bool, Failure> {
        let rows = &self.schema.rows;
        // Ranges may overlap, so it can find more rows than it deletes. The inner limit keeps the planner to one lookup for each range.
        let sql = format!(
            "WITH _found AS (
                 SELECT _range.ctid FROM {DELETIONS}, LATERAL (
                     SELECT ctid FROM {rows} AS _old
                     WHERE _old._key = _new._key AND _old._entry BETWEEN _new._first AND _new._last
                       AND _old._version < _new._version
                     LIMIT {DELETED_ROWS_MAX}
                 ) AS _range
                 LIMIT {DELETED_ROWS_MAX}
             ), _deleted AS (
                 DELETE FROM {rows} WHERE ctid = ANY(ARRAY(SELECT ctid FROM _found))
             )
             SELECT count(*) = {DELETED_ROWS_MAX} FROM _found"
        );
        Ok(transaction.query_one(&sql, &deletions.parameters()).await?.try_get(0)?)
    }

    /// One statement, with an array for each column.
    async fn write_rows(
        &self,
        transaction: &Transaction,
        batch: &Batch,
        stored: &Stored,
    ) -> Result<(), Failure> {
        let keys = Vec::from_iter(batch.rows.keys().map(|id| &id.key[..]));
        let entries = Vec::from_iter(batch.rows.keys().map(|id| &id.entry[..]));
        let versions = Vec::from_iter(batch.rows.values().map(|row| row.version));
        let column = |at: usize| Vec::from_iter(batch.rows.values().map(|row| row.cells[at].as_deref()));
        let columns = Vec::from_iter((0..self.schema.columns.len()).map(column));
        let mut parameters: Vec<Parameter<'_>> = vec![
            (&stored.complete, Type::INT8),
            (&keys, Type::BYTEA_ARRAY),
            (&entries, Type::BYTEA_ARRAY),
            (&versions, Type::INT8_ARRAY),
        ];
        for column in &columns {
            parameters.push((column, Type::TEXT_ARRAY));
        }
        transaction.execute(&self.upsert(&stored.undeclared), &parameters).await.map(drop)
    }

    /// The undeclared columns become NULL, because their values belong to an earlier state.
    fn upsert(&self, undeclared: &[String]) -> String {
        let Schema { rows, tombstones, columns, .. } = &self.schema;
        let mut names = String::new();
        let mut values = String::new();
        for (number, column) in (5..).zip(columns) {
            names += &format!(", {}", quoted(&column.name));
            values += &format!(", unnest(${number})::{}", column.sql_type);
        }
        let mut updates = String::new();
        for name in columns.iter().map(|column| &column.name).chain(undeclared) {
            updates += &format!(", {0} = excluded.{0}", quoted(name));
        }
        // `OFFSET 0` makes it look each row up in the index. A join would compare it with all tombstones of its key.
        format!(
            "INSERT INTO {rows} AS _old (_key, _entry, _version{names})
             SELECT * FROM (SELECT unnest($2) AS _key, unnest($3) AS _entry, unnest($4) AS _version{values}) AS _new
             WHERE _new._version >= $1 AND NOT EXISTS (
                 SELECT FROM {tombstones} AS _deleted
                 WHERE _deleted._key = _new._key AND _deleted._first = ANY(ARRAY[''::bytea, _new._entry])
                   AND _deleted._last >= _new._entry AND _deleted._version > _new._version
                 OFFSET 0
             )
             ON CONFLICT (_key, _entry) DO UPDATE SET _version = excluded._version{updates}
             WHERE excluded._version > _old._version"
        )
    }
}

/// The deletions of a batch, as the parameters of [`DELETIONS`].
struct Deletions<'a> {
    keys: Vec<&'a [u8]>,
    firsts: Vec<&'a [u8]>,
    lasts: Vec<&'a [u8]>,
    versions: Vec<i64>,
}

impl<'a> Deletions<'a> {
    fn of(Batch { deletions, .. }: &'a Batch) -> Self {
        Self {
            keys: deletions.keys().map(|deletion| &deletion.key[..]).collect(),
            firsts: deletions.keys().map(|deletion| &deletion.first[..]).collect(),
            lasts: deletions.keys().map(|deletion| &deletion.last[..]).collect(),
            versions: deletions.values().copied().collect(),
        }
    }

    fn parameters(&self) -> [Parameter<'_>; 4] {
        [
            (&self.keys, Type::BYTEA_ARRAY),
            (&self.firsts, Type::BYTEA_ARRAY),
            (&self.lasts, Type::BYTEA_ARRAY),
            (&self.versions, Type::INT8_ARRAY),
        ]
    }
}

const DELETIONS: &str = "unnest($1, $2, $3, $4) AS _new (_key, _first, _last, _version)";
/// In one transaction. It takes milliseconds, and a few seconds if each row must be read from a disk.
const DELETED_ROWS_MAX: u64 = 5_000;
