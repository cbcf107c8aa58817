//! The periodic check of a table. It asks the store for a scan of all keys when one is needed, and deletes dead rows.
//!
//! | a scan follows | how the check sees it |
//! |---|---|
//! | a new, dropped or emptied table | the table of rows lacks its marker, a row that the view hides |
//! | a restore or a failover of PostgreSQL | `origin` has another start time of the server, or another id of the table |
//! | a new column | it is in `unfilled`, and no build without it has been seen for a while |
//! | many deletions | `tombstones` exceeds the number of rows. Only a scan's floor can replace tombstones, since a batch may be late by any time |
//!
//! The scan is requested inside the transaction that clears its reasons. So a crash may repeat the request, and cannot lose it.
//! The store then finishes that scan through any change of leaders.

use std::sync::Arc;

use clusterluck::durable::Caller;
use tokio::sync::Mutex;
use tokio_postgres::types::Type;

use crate::error::Failure;
use crate::mirror::Mirror;
use crate::schema::Schema;
use crate::transaction::{Lock, Transaction};

pub(crate) struct Upkeep {
    mirror: Arc<Mirror>,
    consumer: String,
    /// The leader of each shard runs the upkeep. One of those on this node holds the lock, and the others stand by.
    reported: Mutex<Reported>,
}

#[derive(Default)]
struct Reported {
    /// The latest failure that was logged.
    failure: Option<String>,
    /// The store has been given work that shows a conflict.
    conflict: bool,
}

impl Upkeep {
    pub(crate) fn new(mirror: Arc<Mirror>, consumer: &str) -> Self {
        Self { mirror, consumer: consumer.to_owned(), reported: Mutex::default() }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(self: Arc<Self>, store: Caller) {
        let mut reported = self.reported.lock().await;
        loop {
            match self.check(&store).await {
                Ok(()) => reported.failure = None,
                Err(failure) => self.report(&store, &failure, &mut reported).await,
            }
            tokio::time::sleep(self.mirror.database.settings.check_interval).await;
        }
    }

    async fn check(&self, store: &Caller) -> Result<(), Failure> {
        let (transaction, stored) = self.mirror.begin(Lock::Exclusive).await?;
        // A scan would not fill the columns that this build lacks, so the others wait while it leads a shard.
        self.mirror.schema.mark_unfilled(&transaction, &stored.undeclared).await?;
        self.scan_if_needed(&transaction, store).await?;
        let mut has_more = sweep(&transaction, &self.mirror.schema).await?;
        transaction.commit().await?;
        while has_more {
            let (transaction, _) = self.mirror.begin(Lock::Exclusive).await?;
            has_more = sweep(&transaction, &self.mirror.schema).await?;
            transaction.commit().await?;
        }
        Ok(())
    }

    async fn scan_if_needed(&self, transaction: &Transaction, store: &Caller) -> Result<(), Failure> {
        let Schema { name, feed, columns, rows, state, .. } = &self.mirror.schema;
        let declared = Vec::from_iter(columns.iter().map(|column| &column.name));
        let quiet_seconds = (self.mirror.database.settings.check_interval * QUIET_CHECKS).as_secs_f64();
        let sql = format!(
            "SELECT origin IS DISTINCT FROM {ORIGIN} AS is_elsewhere,
                    NOT EXISTS (SELECT FROM {rows} WHERE _key = '') AS is_emptied,
                    ARRAY(
                        SELECT key FROM jsonb_each_text(unfilled)
                        WHERE key = ANY($2) AND value::timestamptz < clock_timestamp() - make_interval(secs => $3)
                    ) AS unfilled,
                    NOT is_compacting AND tombstones > greatest({TOMBSTONES_MIN}, reltuples) AS is_cluttered
             FROM {state}, pg_class WHERE pg_class.oid = $1::regclass"
        );
        let parameters = [
            (rows as _, Type::TEXT),
            (&declared as _, Type::TEXT_ARRAY),
            (&quiet_seconds as _, Type::FLOAT8),
        ];
        let found = transaction.query_one(&sql, &parameters).await?;
        let unfilled: Vec<String> = found.try_get("unfilled")?;
        let reason = if found.try_get("is_emptied")? {
            "the table is new, or was emptied"
        } else if found.try_get("is_elsewhere")? {
            "PostgreSQL has restarted, failed over or been restored"
        } else if !unfilled.is_empty() {
            "the table has new columns"
        } else if found.try_get("is_cluttered")? {
            "the table has more tombstones than rows"
        } else {
            return Ok(());
        };
        let mark =
            format!("INSERT INTO {rows} (_key, _entry, _version) VALUES ('', '', -1) ON CONFLICT DO NOTHING");
        transaction.script(&mark).await?;
        let clear =
            format!("UPDATE {state} SET origin = {ORIGIN}, unfilled = unfilled - $2, is_compacting = true");
        transaction.execute(&clear, &[(rows, Type::TEXT), (&unfilled, Type::TEXT_ARRAY)]).await?;
        store.rescan(feed, &self.consumer).await?;
        tracing::info!(table = name, feed, reason, "a mirror in PostgreSQL gets all keys");
        Ok(())
    }

    async fn report(&self, store: &Caller, failure: &Failure, reported: &mut Reported) {
        let Schema { name, feed, .. } = &self.mirror.schema;
        let error = failure.to_string();
        if reported.failure.as_ref() != Some(&error) {
            tracing::warn!(
                table = name,
                feed,
                error,
                "the check of a mirror in PostgreSQL failed, and is retried"
            );
            reported.failure = Some(error);
        }
        // `doctor` names only a consumer that has work. A faulty deploy must show while the feed is idle too.
        if matches!(failure, Failure::TypeChanged { .. } | Failure::OtherFeed { .. }) && !reported.conflict {
            reported.conflict = store.rescan(feed, &self.consumer).await.is_ok();
        }
    }
}

/// Deletes the rows and tombstones below the floor from the next pages of their tables. Returns whether pages are left.
///
/// The view already hides those rows. An index of versions would find them faster, and slow each update down.
pub(crate) async fn sweep(transaction: &Transaction, schema: &Schema) -> Result<bool, Failure> {
    let Schema { rows, tombstones, state, .. } = schema;
    let sql = format!(
        "SELECT complete, sweep_page,
                greatest(pg_relation_size($1::regclass), pg_relation_size($2::regclass)) / current_setting('block_size')::bigint AS pages
         FROM {state}"
    );
    let found = transaction.query_one(&sql, &[(rows, Type::TEXT), (tombstones, Type::TEXT)]).await?;
    let Some(first) = found.try_get::<_, Option<i64>>("sweep_page")? else { return Ok(false) };
    let floor: i64 = found.try_get("complete")?;
    let end = first + SWEPT_PAGES;
    for table in [rows, tombstones] {
        // The marker has a negative version.
        let sql = format!(
            "DELETE FROM {table} WHERE ctid >= '({first},0)' AND ctid < '({end},0)' AND _version >= 0 AND _version < $1"
        );
        transaction.execute(&sql, &[(&floor, Type::INT8)]).await?;
    }
    let next = (end < found.try_get("pages")?).then_some(end);
    transaction.execute(&format!("UPDATE {state} SET sweep_page = $1"), &[(&next, Type::INT8)]).await?;
    Ok(next.is_some())
}

/// Changes whenever committed writes may have been lost. A restart looks like a restore from a snapshot. `$1` is the table of rows.
const ORIGIN: &str = "concat($1::regclass::oid, ' ', extract(epoch FROM pg_postmaster_start_time()))";
/// A build is gone when it has missed this many checks. A wrong guess only costs another scan.
const QUIET_CHECKS: u32 = 3;
/// Fewer take too little space to be worth a scan.
const TOMBSTONES_MIN: u32 = 10_000;
/// In one transaction: 2 MiB of each table.
const SWEPT_PAGES: i64 = 256;
