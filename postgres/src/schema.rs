//! The relations of one mirror, and how they are created and extended.
//!
//! | relation of the table `film` | contents |
//! |---|---|
//! | `film` | a view of the live rows, with the user's columns |
//! | `_film_rows` | those columns, after `_key`, `_entry` and `_version` |
//! | `_film_tombstones` | the deleted ranges of entries, each with its version |
//! | `_film_state` | one row, with the floor of the latest complete scan and the pending [upkeep](crate::upkeep) |
//!
//! Each transaction reads the catalog, because another build or an operator may have changed it since the previous one.

use std::collections::BTreeSet;

use tokio_postgres::types::Type;

use crate::error::{Error, Failure};
use crate::source::hash;
use crate::transaction::Transaction;

/// What this build declares. The names of the relations are quoted.
pub(crate) struct Schema {
    pub(crate) name: String,
    pub(crate) feed: String,
    pub(crate) columns: Vec<ColumnType>,
    pub(crate) view: String,
    pub(crate) rows: String,
    pub(crate) tombstones: String,
    pub(crate) state: String,
    /// Of its advisory lock.
    pub(crate) lock_id: i64,
}

#[derive(Debug)]
pub(crate) struct ColumnType {
    pub(crate) name: String,
    /// As `format_type` spells it.
    pub(crate) sql_type: String,
}

/// What a transaction knows of relations that fit this build.
pub(crate) struct Stored {
    /// The floor of the latest complete scan.
    pub(crate) complete: i64,
    /// The columns that only other builds declare.
    pub(crate) undeclared: Vec<String>,
}

/// What exists in the database.
#[derive(Default)]
struct Catalog {
    /// The quoted names of the mirror's relations.
    relations: BTreeSet<String>,
    /// The user's columns in the table of rows.
    columns: Vec<ColumnType>,
    /// Those that PostgreSQL computes. An operator may add some.
    generated: BTreeSet<String>,
    view_columns: Vec<String>,
}

impl Schema {
    pub(crate) fn new(name: String, feed: String, columns: Vec<ColumnType>) -> Result<Self, Error> {
        if let Err(reason) = check_names(&name, &columns) {
            return Err(Error::Table { table: name, reason });
        }
        let [view, rows, tombstones, state] = relation_names(&name).map(|name| quoted(&name));
        let [a, b, c, d, e, f, g, h, ..] = hash(name.as_bytes());
        let lock_id = i64::from_be_bytes([a, b, c, d, e, f, g, h]);
        Ok(Self { name, feed, columns, view, rows, tombstones, state, lock_id })
    }

    /// Returns `None` if something must be [created](Self::create) first.
    pub(crate) async fn read(&self, transaction: &Transaction) -> Result<Option<Stored>, Failure> {
        let catalog = self.catalog(transaction).await?;
        let complete = self.complete(transaction, &catalog).await?;
        let is_whole = self.missing_columns(&catalog)?.is_empty()
            && catalog.relations.contains(&self.tombstones)
            && catalog.view_columns.iter().eq(catalog.columns.iter().map(|column| &column.name));
        let is_undeclared = |name: &String| {
            !catalog.generated.contains(name) && self.columns.iter().all(|declared| declared.name != *name)
        };
        let undeclared =
            catalog.columns.into_iter().map(|column| column.name).filter(is_undeclared).collect();
        Ok(complete.filter(|_| is_whole).map(|complete| Stored { complete, undeclared }))
    }

    /// Creates the missing relations and columns, and drops nothing. It needs the exclusive lock.
    pub(crate) async fn create(&self, transaction: &Transaction) -> Result<(), Failure> {
        let Self { view, rows, tombstones, state, .. } = self;
        let catalog = self.catalog(transaction).await?;
        let missing = self.missing_columns(&catalog)?;
        let is_new = !catalog.relations.contains(rows);
        // New readers queue behind a change of the schema, so it must not wait long for a report.
        transaction.script("SET LOCAL lock_timeout = '2s'").await?;
        // A reader locks the view first. The other order could end its query with a deadlock.
        if !is_new && catalog.relations.contains(view) {
            transaction.script(&format!("LOCK TABLE {view}")).await?;
        }
        for (table, definition) in [(rows, ROWS), (tombstones, TOMBSTONES), (state, STATE)] {
            if !catalog.relations.contains(table) {
                transaction.script(&format!("CREATE TABLE {table} {definition}")).await?;
            }
        }
        let claim = format!("INSERT INTO {state} (feed) SELECT $1 WHERE NOT EXISTS (SELECT FROM {state})");
        transaction.execute(&claim, &[(&self.feed, Type::TEXT)]).await?;
        for ColumnType { name, sql_type } in &missing {
            transaction.script(&format!("ALTER TABLE {rows} ADD COLUMN {} {sql_type}", quoted(name))).await?;
        }
        if !is_new {
            let added = Vec::from_iter(missing.iter().map(|column| column.name.clone()));
            self.mark_unfilled(transaction, &added).await?;
        }
        let columns = catalog.columns.iter().chain(missing);
        let columns = Vec::from_iter(columns.map(|column| quoted(&column.name))).join(", ");
        // A view that precedes the table of rows is someone else's. The join also makes the view read-only.
        let create = if is_new { "CREATE" } else { "CREATE OR REPLACE" };
        let sql = format!(
            "{create} VIEW {view} AS
             SELECT {columns} FROM {rows}, (SELECT coalesce(max(complete), 0) AS _floor FROM {state}) AS _scan
             WHERE _version >= _floor"
        );
        transaction.script(&sql).await
    }

    /// Records that some rows lack the values of these columns, as of now.
    pub(crate) async fn mark_unfilled(
        &self,
        transaction: &Transaction,
        columns: &[String],
    ) -> Result<(), Failure> {
        if !columns.is_empty() {
            let sql = format!(
                "UPDATE {} SET unfilled = unfilled || (SELECT jsonb_object_agg(name, clock_timestamp()) FROM unnest($1) AS name)",
                self.state
            );
            transaction.execute(&sql, &[(&columns, Type::TEXT_ARRAY)]).await?;
        }
        Ok(())
    }

    async fn catalog(&self, transaction: &Transaction) -> Result<Catalog, Failure> {
        let names = relation_names(&self.name).to_vec();
        let mut catalog = Catalog::default();
        for row in transaction.query(CATALOG, &[(&names, Type::TEXT_ARRAY)]).await? {
            let relation = quoted(row.try_get("relation")?);
            let name: String = row.try_get("name")?;
            if relation == self.view {
                catalog.view_columns.push(name);
            } else if relation == self.rows && !name.starts_with('_') {
                if row.try_get("is_generated")? {
                    catalog.generated.insert(name.clone());
                }
                catalog.columns.push(ColumnType { name, sql_type: row.try_get("sql_type")? });
            }
            catalog.relations.insert(relation);
        }
        Ok(catalog)
    }

    /// `None` without the row of the state.
    async fn complete(&self, transaction: &Transaction, catalog: &Catalog) -> Result<Option<i64>, Failure> {
        if !catalog.relations.contains(&self.state) {
            return Ok(None);
        }
        let rows = transaction.query(&format!("SELECT feed, complete FROM {}", self.state), &[]).await?;
        let Some(row) = rows.first() else { return Ok(None) };
        let stored: String = row.try_get("feed")?;
        // The scans of each feed would delete the rows of the other.
        if stored != self.feed {
            return Err(Failure::OtherFeed { stored, declared: self.feed.clone() });
        }
        Ok(Some(row.try_get("complete")?))
    }

    fn missing_columns(&self, catalog: &Catalog) -> Result<Vec<&ColumnType>, Failure> {
        let mut missing = Vec::new();
        for declared in &self.columns {
            match catalog.columns.iter().find(|stored| stored.name == declared.name) {
                None => missing.push(declared),
                Some(stored) if stored.sql_type == declared.sql_type => {}
                Some(stored) => {
                    return Err(Failure::TypeChanged {
                        column: declared.name.clone(),
                        stored: stored.sql_type.clone(),
                        declared: declared.sql_type.clone(),
                        rows: self.rows.clone(),
                    });
                }
            }
        }
        Ok(missing)
    }
}

/// A name as an identifier of SQL.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

fn relation_names(table: &str) -> [String; 4] {
    [table.to_owned(), format!("_{table}_rows"), format!("_{table}_tombstones"), format!("_{table}_state")]
}

fn check_names(table: &str, columns: &[ColumnType]) -> Result<(), String> {
    check_name(table, NAME_BYTES_MAX - "__tombstones".len())?;
    // A catalog of that name would hide the view.
    if table.starts_with("pg_") {
        return Err("names that begin with `pg_` are reserved".to_owned());
    }
    if columns.is_empty() {
        return Err("it has no column".to_owned());
    }
    let mut seen = BTreeSet::new();
    for ColumnType { name, .. } in columns {
        check_name(name, NAME_BYTES_MAX)?;
        if !seen.insert(name) {
            return Err(format!("it has the column `{name}` twice"));
        }
    }
    Ok(())
}

fn check_name(name: &str, bytes_max: usize) -> Result<(), String> {
    if name.is_empty() || name.len() > bytes_max || name.contains('\0') || name.starts_with('_') {
        return Err(format!(
            "the name {name:?} must have 1 to {bytes_max} bytes, no NUL, and no leading `_`"
        ));
    }
    Ok(())
}

const CATALOG: &str = "
    SELECT relname::text AS relation, attname::text AS name, format_type(atttypid, atttypmod) AS sql_type,
           attgenerated <> '' AS is_generated
    FROM pg_class JOIN pg_attribute ON attrelid = pg_class.oid
    WHERE relname = ANY($1::name[]) AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = current_schema())
      AND attnum > 0 AND NOT attisdropped
    ORDER BY attnum";
/// The free space lets an update stay in its page, where it changes no index.
const ROWS: &str =
    "(_key bytea, _entry bytea, _version bigint NOT NULL, PRIMARY KEY (_key, _entry)) WITH (fillfactor = 90)";
const TOMBSTONES: &str =
    "(_key bytea, _first bytea, _last bytea, _version bigint NOT NULL, PRIMARY KEY (_key, _first, _last))";
const STATE: &str = "(
    feed text PRIMARY KEY,
    complete bigint NOT NULL DEFAULT 0,
    origin text,
    unfilled jsonb NOT NULL DEFAULT '{}',
    tombstones bigint NOT NULL DEFAULT 0,
    is_compacting boolean NOT NULL DEFAULT false,
    sweep_page bigint
)";
/// PostgreSQL silently truncates longer names.
const NAME_BYTES_MAX: usize = 63;
