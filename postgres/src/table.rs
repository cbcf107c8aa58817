//! The declaration of a table: its source and its columns.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use clusterluck::app::App;
use clusterluck::durable::names::Field;
use clusterluck::durable::{ChangeBatch, Changed, Feed, RowChange};

use crate::batch::Batch;
use crate::column::{Cell, Column};
use crate::database::Database;
use crate::error::{Error, Failure};
use crate::mirror::Mirror;
use crate::schema::{ColumnType, Schema};
use crate::source::Source;
use crate::upkeep::Upkeep;

/// A table that mirrors a [`Source`], from [`Database::table`]. It has only the columns that are declared here.
///
/// The type of a column follows from the [result](Column) of its function. That function must depend only on its argument.
#[must_use = "nothing is mirrored until it is passed to `App::mirror`"]
pub struct Table<S: Source> {
    database: Database,
    name: String,
    source: S,
    columns: Vec<ColumnType>,
    functions: Functions<S>,
}

/// Adds [`mirror`](Self::mirror) to `App`.
pub trait Mirrors: Sized {
    /// Declares the feed of a table's source, with a consumer named `postgres` that keeps the table up to date.
    ///
    /// For a feed with settings or further consumers, use [`Table::add_to`].
    ///
    /// # Errors
    ///
    /// [`Error::Table`]
    fn mirror<S: Source>(self, table: Table<S>) -> Result<Self, Error>;
}

impl Mirrors for App {
    fn mirror<S: Source>(self, table: Table<S>) -> Result<Self, Error> {
        Ok(self.changes_with(table.source.feed(), table.add_to(Feed::new(), "postgres")?))
    }
}

impl<S: Source> Table<S> {
    pub(crate) fn new(database: Database, name: &str, source: S) -> Self {
        Self {
            database,
            name: name.to_owned(),
            source,
            columns: Vec::new(),
            functions: Functions(Vec::new()),
        }
    }

    /// Adds a column with the server's key: `.key::<String>("email")` or `.key::<i32>("film_id")`. It is NULL if the key is no `K`.
    pub fn key<K: Column + FromStr>(self, name: &str) -> Self {
        self.key_with(name, |key| key.parse::<K>().ok())
    }

    /// Adds a column that is computed from the server's key, such as the tenant of `acme/17`.
    pub fn key_with<C: Column>(self, name: &str, value: impl Fn(&str) -> C + Send + Sync + 'static) -> Self {
        self.add(name, move |key, _, _| value(key))
    }

    /// Adds a column that is computed from the state, or from the value of the row.
    pub fn column<C: Column>(
        self,
        name: &str,
        value: impl Fn(&S::Value) -> C + Send + Sync + 'static,
    ) -> Self {
        self.add(name, move |_, _, row| value(row))
    }

    /// Adds the table to its source's feed, as the consumer with this name. Declare the result with `App::changes_with`.
    ///
    /// # Errors
    ///
    /// [`Error::Table`]
    pub fn add_to(self, feed: Feed<S::Change>, consumer: &str) -> Result<Feed<S::Change>, Error> {
        let (mirror, functions) = self.into_parts()?;
        let mirror = Arc::new(mirror);
        let upkeep = Arc::new(Upkeep::new(Arc::clone(&mirror), consumer));
        let consume = move |changes| {
            let mirror = Arc::clone(&mirror);
            let batch = functions.batch(&mirror.schema, changes);
            async move {
                let applied = async { mirror.apply(&batch?).await }.await;
                applied.map_err(|failure| format!("the table `{}`: {failure}", mirror.schema.name))
            }
        };
        Ok(feed.mirror_with_upkeep(consumer, consume, move |store| Arc::clone(&upkeep).run(store)))
    }

    pub(crate) fn into_parts(self) -> Result<(Mirror, Functions<S>), Error> {
        let schema = Schema::new(self.name, self.source.feed().name(), self.columns)?;
        Ok((Mirror::new(self.database, schema), self.functions))
    }

    fn add<C: Column>(
        mut self,
        name: &str,
        value: impl Fn(&str, &S::Entry, &S::Value) -> C + Send + Sync + 'static,
    ) -> Self {
        self.columns.push(ColumnType { name: name.to_owned(), sql_type: C::sql_type() });
        self.functions.0.push(Box::new(move |key, entry, row| value(key, entry, row).into_cell()));
        self
    }
}

impl<Collection> Table<Field<Collection>>
where
    Field<Collection>: Source,
{
    /// Adds a column with the key of a row in a `Map`, or with the number of an entry in a `Log`.
    pub fn entry(self, name: &str) -> Self
    where
        <Field<Collection> as Source>::Entry: Column + Clone,
    {
        self.entry_with(name, Clone::clone)
    }

    /// Adds a column that is computed from that key or number, such as one part of a tuple.
    pub fn entry_with<C: Column>(
        self,
        name: &str,
        value: impl Fn(&<Field<Collection> as Source>::Entry) -> C + Send + Sync + 'static,
    ) -> Self {
        self.add(name, move |_, entry, _| value(entry))
    }
}

impl<S: Source> fmt::Debug for Table<S> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = formatter.debug_struct("Table");
        table.field("name", &self.name).field("columns", &self.columns).finish_non_exhaustive()
    }
}

/// The function of each column.
pub(crate) struct Functions<S: Source>(Vec<Box<Function<S::Entry, S::Value>>>);

type Function<Entry, Value> = dyn Fn(&str, &Entry, &Value) -> Cell + Send + Sync;

impl<S: Source> Functions<S> {
    /// Computes the rows and the deletions of some changes.
    pub(crate) fn batch(&self, schema: &Schema, changes: ChangeBatch<S::Change>) -> Result<Batch, Failure> {
        let entry_id = |entry| {
            S::entry_id(&entry)
                .map_err(|reason| Failure::Value { part: "the key of a row".to_owned(), reason })
        };
        let mut batch = Batch::new(changes.complete);
        for Changed { key, version, value, .. } in changes.changes {
            match value.map(S::row_change) {
                Some(RowChange::Set(entry, row)) => {
                    let cells = self.0.iter().zip(&schema.columns).map(|(function, column)| {
                        let part = || format!("the column `{}`", column.name);
                        function(&key, &entry, &row).map_err(|reason| Failure::Value { part: part(), reason })
                    });
                    let cells = cells.collect::<Result<_, _>>()?;
                    batch.set(&key, entry_id(entry)?, version, cells);
                }
                Some(RowChange::Removed(entry)) => batch.remove(&key, entry_id(entry)?, version),
                Some(RowChange::DroppedBefore(number)) => batch.drop_before(&key, number, version),
                None => batch.clear(&key, version),
            }
        }
        Ok(batch)
    }
}
