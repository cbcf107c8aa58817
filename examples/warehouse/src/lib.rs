//! Keeps the shop's purchases and refunds in PostgreSQL. `schema.sql` has the tables and the report.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use anyhow::{Result, bail};
use clusterluck::app::prelude::*;
use clusterluck::durable::{ChangeBatch, Changed, Feed, RowChange};
use shop::ledger::Purchase;
use shop::shop::{CUSTOMERS, HISTORY};
use tokio_postgres::{Client, Config, NoTls};

/// A change in a customer's log.
pub type Entry = RowChange<u64, Purchase>;

const REFUNDS: Field<Log<Purchase>> = field!(CUSTOMERS, refunds);

/// Adds the mirror to the shop.
pub fn mirrored(shop: App, warehouse: &Warehouse) -> App {
    shop.changes_with(HISTORY.changes(), feed("purchases", warehouse.clone()))
        .changes_with(REFUNDS.changes(), feed("refunds", warehouse.clone()))
}

fn feed(log: &'static str, warehouse: Warehouse) -> Feed<Entry> {
    Feed::new().timeout(BATCH_TIMEOUT).mirror("warehouse", move |batch| {
        let warehouse = warehouse.clone();
        // `{:#}` adds the causes of an error, for `clusterluck doctor`.
        async move { warehouse.apply(log, batch).await.map_err(|error| format!("{error:#}")) }
    })
}

/// The database. It connects on demand, so the shop also starts and sells while PostgreSQL is down.
#[derive(Debug, Clone)]
pub struct Warehouse {
    config: Config,
    /// At most one for each feed and each shard that this node leads.
    idle: Arc<Mutex<Vec<Client>>>,
}

impl Warehouse {
    /// A database that has the tables of `schema.sql`. Nothing is sent.
    pub fn new(config: Config) -> Self {
        Self { config, idle: Arc::default() }
    }

    /// Applies a batch of a log's feed. It may be repeated, or be older than one that is already applied.
    ///
    /// # Errors
    ///
    /// If PostgreSQL is unreachable or rejects it. The connection is then dropped, and the store retries the batch.
    pub async fn apply(&self, log: &str, batch: ChangeBatch<Entry>) -> Result<()> {
        let complete = batch.complete.map(i64::try_from).transpose()?;
        let mut columns = Columns::default();
        for change in batch.changes {
            columns.push(change)?;
        }
        let Columns { customers, versions, numbers, orders, cents, times } = columns;

        let client = self.connection().await?;
        client
            .execute(UPSERT, &[&log, &customers, &versions, &numbers, &orders, &cents, &times, &complete])
            .await?;
        // The view `bookings` already hides these rows. Erased customers should not stay in the table either.
        if orders.contains(&None) {
            client.execute(PURGE_DELETED, &[&log, &customers]).await?;
        }
        if complete.is_some() {
            client.execute(PURGE_UNSEEN, &[&log, &complete]).await?;
        }
        self.idle().push(client);
        Ok(())
    }

    async fn connection(&self) -> Result<Client> {
        while let Some(client) = self.idle().pop() {
            if !client.is_closed() {
                return Ok(client);
            }
        }
        let (client, connection) = self.config.connect(NoTls).await?;
        #[expect(clippy::disallowed_methods, reason = "it ends with its client, which reports its errors")]
        tokio::spawn(connection);
        Ok(client)
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Client>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The changes of a batch, as the arrays of `upsert.sql`.
#[derive(Default)]
struct Columns {
    customers: Vec<String>,
    versions: Vec<i64>,
    numbers: Vec<i64>,
    orders: Vec<Option<String>>,
    cents: Vec<Option<i64>>,
    times: Vec<Option<SystemTime>>,
}

impl Columns {
    fn push(&mut self, change: Changed<Entry>) -> Result<()> {
        let (number, order, cents, time) = match change.value {
            Some(RowChange::Set(number, (order, cents, time))) => {
                (number.try_into()?, Some(escape(&order)), Some(cents.try_into()?), Some(time))
            }
            Some(RowChange::DroppedBefore(number)) => (number.try_into()?, None, None, None),
            Some(RowChange::Removed(_)) => bail!("only a map removes single rows"),
            None => (i64::MAX, None, None, None), // the customer is deleted, or the log is replaced
        };
        self.customers.push(escape(&change.key));
        self.versions.push(change.version.try_into()?);
        self.numbers.push(number);
        self.orders.push(order);
        self.cents.push(cents);
        self.times.push(time);
        Ok(())
    }
}

/// A text of PostgreSQL cannot have a NUL. One order with such an id would otherwise stall the consumer.
fn escape(text: &str) -> String {
    text.replace('\\', r"\\").replace('\0', r"\0")
}

const UPSERT: &str = include_str!("upsert.sql");
const PURGE_DELETED: &str = "
    DELETE FROM entries e USING tombstones t
    WHERE t.log = $1 AND t.customer = ANY($2)
      AND t.log = e.log AND t.customer = e.customer AND t.below > e.number AND t.version > e.version";
const PURGE_UNSEEN: &str = "
    WITH superseded AS (DELETE FROM tombstones WHERE log = $1 AND version < $2)
    DELETE FROM entries WHERE log = $1 AND version < $2";
/// A server that has vanished without closing its connections is replaced after this time.
const BATCH_TIMEOUT: Duration = Duration::from_secs(60);
