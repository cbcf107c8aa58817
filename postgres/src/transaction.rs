//! A transaction that holds a table's advisory lock, and in which each request has a deadline.
//!
//! All settings are local to it and no statement is prepared, so it leaves no state in the session.

use std::time::Duration;

use deadpool_postgres::Object;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use crate::database::Database;
use crate::error::Failure;

/// Dropping it closes the connection, which rolls it back. That connection may be blocked or broken.
pub(crate) struct Transaction {
    /// `None` once it has committed.
    connection: Option<Object>,
    deadline: Duration,
}

/// How a transaction holds the lock of its table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lock {
    /// It only inserts and updates rows, in the order of their primary key. So several run at once without a deadlock.
    Shared,
    /// It deletes rows, or changes the schema. A concurrent insert would not see its tombstones, and it would not see that row.
    Exclusive,
}

pub(crate) type Parameter<'a> = (&'a (dyn ToSql + Sync), Type);

impl Transaction {
    pub(crate) async fn begin(database: &Database, lock_id: i64, lock: Lock) -> Result<Self, Failure> {
        let timeout = database.settings.timeout;
        // The server's limit comes first, because its error names the cause.
        let this = Self { connection: Some(database.connection().await?), deadline: timeout + timeout / 4 };
        let timeout_ms = timeout.as_millis();
        let lock_timeout_ms = timeout_ms / 2;
        let function = match lock {
            Lock::Shared => "pg_advisory_xact_lock_shared",
            Lock::Exclusive => "pg_advisory_xact_lock",
        };
        // Each later statement must see what the previous holder of the lock has committed.
        // The statistics of a table that is being filled would lead the planner to sequential scans.
        // The store forgets a batch after the commit, so that must be durable.
        this.script(&format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED;
             SET LOCAL statement_timeout = {timeout_ms};
             SET LOCAL lock_timeout = {lock_timeout_ms};
             SET LOCAL idle_in_transaction_session_timeout = {timeout_ms};
             SET LOCAL enable_seqscan = off;
             SET LOCAL jit = off;
             SELECT set_config('synchronous_commit', 'local', true) WHERE current_setting('synchronous_commit') = 'off';
             SELECT {function}({lock_id})"
        ))
        .await?;
        Ok(this)
    }

    /// Executes statements without parameters.
    pub(crate) async fn script(&self, sql: &str) -> Result<(), Failure> {
        self.in_time(self.connection().batch_execute(sql)).await
    }

    /// Returns how many rows the statement has changed.
    pub(crate) async fn execute(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<u64, Failure> {
        self.in_time(self.connection().execute_typed(sql, parameters)).await
    }

    pub(crate) async fn query(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<Vec<Row>, Failure> {
        self.in_time(self.connection().query_typed(sql, parameters)).await
    }

    pub(crate) async fn query_one(&self, sql: &str, parameters: &[Parameter<'_>]) -> Result<Row, Failure> {
        self.in_time(self.connection().query_typed_one(sql, parameters)).await
    }

    /// Commits, and returns the connection to the pool.
    pub(crate) async fn commit(mut self) -> Result<(), Failure> {
        self.script("COMMIT").await?;
        self.connection = None;
        Ok(())
    }

    fn connection(&self) -> &Object {
        self.connection.as_ref().expect("a commit consumes the transaction")
    }

    async fn in_time<T>(
        &self,
        request: impl Future<Output = Result<T, tokio_postgres::Error>>,
    ) -> Result<T, Failure> {
        Ok(tokio::time::timeout(self.deadline, request)
            .await
            .map_err(|_| Failure::Timeout(self.deadline))??)
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if let Some(connection) = self.connection.take() {
            drop(Object::take(connection));
        }
    }
}
