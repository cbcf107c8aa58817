//! A private PostgreSQL, and a node in the test's own process.

use std::time::Duration;

use anyhow::{Result, ensure};
use clusterluck::app::prelude::*;
use clusterluck::durable::Feed;
use clusterluck_postgres::{Database, DatabaseBuilder, Table};
use tempfile::TempDir;
use testkit::{PATIENCE, Postgres, until_ok};

use crate::customers::{CUSTOMERS, Customer};

pub(crate) struct Site {
    pub(crate) postgres: Postgres,
    pub(crate) server_folder: TempDir,
    pub(crate) node_folder: TempDir,
}

impl Site {
    pub(crate) fn new() -> Result<Self> {
        let server_folder = tempfile::tempdir()?;
        let postgres = Postgres::create(server_folder.path())?;
        Ok(Self { postgres, server_folder, node_folder: tempfile::tempdir()? })
    }

    pub(crate) fn database(&self) -> Result<Database> {
        Ok(database(&self.postgres.url("postgres")).build()?)
    }

    /// Starts the node with the customers. It has the data of the previous one.
    pub(crate) async fn start(&self, app: App) -> Result<Node> {
        let builder = Cluster::builder("n1").cookie(Cookie::generate()?).data_dir(self.node_folder.path());
        let node = app.server(CUSTOMERS).shards(2).start(builder).await?;
        node.store().ready(PATIENCE).await?;
        Ok(node)
    }

    /// Waits until a query has this result.
    pub(crate) async fn expect(&self, sql: &str, expected: &str) -> Result<()> {
        until_ok(async || {
            let rows = self.postgres.query(sql)?;
            ensure!(rows == expected, "`{sql}` returns `{rows}`, and not `{expected}`");
            Ok(())
        })
        .await
    }

    /// Waits until the latest scan of a table has ended. Only a later request can then bring missing rows back.
    pub(crate) async fn await_scan(&self, node: &Node, table: &str) -> Result<()> {
        let sql = format!(
            "SELECT origin IS NOT NULL AND NOT is_compacting AND sweep_page IS NULL FROM _{table}_state"
        );
        self.expect(&sql, "t").await?;
        until_ok(async || {
            let catalog = node.store().catalog().await?;
            let mut consumers = catalog.streams.iter().flat_map(|stream| &stream.consumers);
            ensure!(consumers.all(|consumer| consumer.lag == 0), "a consumer lags");
            Ok(())
        })
        .await
    }
}

pub(crate) fn database(url: &str) -> DatabaseBuilder {
    Database::builder(url).check_interval(Duration::from_millis(200))
}

/// An app in which each of these tables has its own consumer.
pub(crate) fn with_tables<const N: usize>(tables: [(&str, Table<Server<Customer>>); N]) -> Result<App> {
    let mut feed = Feed::new();
    for (consumer, table) in tables {
        feed = table.add_to(feed, consumer)?;
    }
    Ok(App::new().changes_with(CUSTOMERS.changes(), feed))
}

/// Waits until `doctor` names each of these consumers with its text, and returns all that it says.
pub(crate) async fn doctor_names(node: &Node, expected: &[(&str, &str)]) -> Result<String> {
    until_ok(async || {
        let findings = node.health().await.findings;
        let stalled = findings.iter().filter(|finding| finding.code == "consumer-stalled");
        let problems = Vec::from_iter(stalled.map(|finding| finding.problem.as_str()));
        for (consumer, text) in expected {
            let names_it =
                |problem: &&str| problem.contains(&format!("{consumer:?}")) && problem.contains(text);
            ensure!(problems.iter().any(names_it), "`{consumer}` lacks `{text}` in {problems:#?}");
        }
        Ok(problems.join("\n"))
    })
    .await
}

pub(crate) async fn stop(node: Node) {
    let _stopped = node.shutdown(PATIENCE).await;
}
