//! A database that fails delays only its mirror.

use std::time::Duration;

use anyhow::Result;
use clusterluck::app::prelude::*;
use clusterluck_postgres::Mirrors;
use testkit::{Signal, signal, until_ok};
use tokio::task::JoinSet;
use tokio_postgres::NoTls;

use crate::customers::{CUSTOMERS, CustomerMethods, names};
use crate::site::{Site, database, doctor_names, stop, with_tables};

/// `doctor` reports a consumer after 30 seconds, so all faults share one wait.
#[tokio::test(flavor = "multi_thread")]
async fn doctor_names_each_fault_with_the_error_of_postgresql_and_the_mirrors_catch_up() -> Result<()> {
    let site = Site::new()?;
    let mut other = Site::new()?;
    let shared =
        database(&site.postgres.url("postgres")).timeout(Duration::from_secs(2)).connections(16).build()?;
    let tables = ["healthy", "locked", "slow", "rejecting"].map(|table| (table, names(&shared, table)));
    let [healthy, locked, slow, rejecting] = tables;
    let down = ("down", names(&other.database()?, "down"));
    let node = site.start(with_tables([healthy, locked, slow, rejecting, down])?).await?;
    for table in ["locked", "slow", "rejecting"] {
        site.await_scan(&node, table).await?;
    }

    other.postgres.crash()?;
    site.postgres.query(
        "ALTER TABLE _rejecting_rows ADD CONSTRAINT polite CHECK (name <> 'private');
         CREATE FUNCTION dawdle() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep_until(''infinity''); RETURN NEW; END';
         CREATE TRIGGER dawdle BEFORE INSERT ON _slow_rows FOR EACH ROW EXECUTE FUNCTION dawdle()",
    )?;
    let (locker, connection) = tokio_postgres::connect(&site.postgres.url("postgres"), NoTls).await?;
    let mut connections = JoinSet::new();
    connections.spawn(connection);
    locker.batch_execute("BEGIN; LOCK TABLE _locked_rows").await?;

    node.get(CUSTOMERS).key("1").rename("private".into()).await?;
    site.expect("SELECT * FROM healthy", "1|private").await?;
    let expected = [
        ("down", "the table `down`: error connecting to server"),
        ("locked", "canceling statement due to lock timeout (SQLSTATE 55P03)"),
        ("slow", "canceling statement due to statement timeout (SQLSTATE 57014)"),
        ("rejecting", "violates check constraint"),
    ];
    let report = doctor_names(&node, &expected).await?;
    assert!(!report.contains("healthy") && !report.contains("private"), "{report}");

    other.postgres.start()?;
    locker.batch_execute("COMMIT").await?;
    site.postgres.query("DROP TRIGGER dawdle ON _slow_rows")?;
    site.postgres.query("ALTER TABLE _rejecting_rows DROP CONSTRAINT polite")?;
    for table in ["locked", "slow", "rejecting"] {
        site.expect(&format!("SELECT * FROM {table}"), "1|private").await?;
    }
    other.expect("SELECT * FROM down", "1|private").await?;
    stop(node).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_column_with_another_type_is_an_error_until_an_operator_drops_it() -> Result<()> {
    let site = Site::new()?;
    let node = site.start(App::new().mirror(names(&site.database()?, "customer"))?).await?;
    node.get(CUSTOMERS).key("1").rename("Ada".into()).await?;
    site.await_scan(&node, "customer").await?;
    stop(node).await;

    // The feed is idle from here on.
    let lengths = site.database()?.table("customer", CUSTOMERS).key::<String>("id");
    let node = site
        .start(App::new().mirror(lengths.column("name", |customer| customer.profile.name.len()))?)
        .await?;
    doctor_names(
        &node,
        &[("postgres", "the column `name` has the type text, and this build writes numeric")],
    )
    .await?;
    assert_eq!(site.postgres.query("SELECT * FROM customer")?, "1|Ada");

    site.postgres.query("ALTER TABLE _customer_rows DROP COLUMN name CASCADE")?;
    site.expect("SELECT * FROM customer", "1|3").await?;
    stop(node).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connection_that_never_answers_is_replaced() -> Result<()> {
    let site = Site::new()?;
    let single =
        database(&site.postgres.url("postgres")).timeout(Duration::from_secs(1)).connections(1).build()?;
    let node = site.start(App::new().mirror(names(&single, "customer"))?).await?;
    site.await_scan(&node, "customer").await?;

    // A process that is stopped inside a transaction would keep its locks, which only the server can release.
    let backend = "SELECT pid FROM pg_stat_activity WHERE application_name = 'clusterluck'";
    let frozen = until_ok(async || {
        let process = site.postgres.query(backend)?.parse()?;
        signal(process, Signal::STOP)?;
        let frozen = Frozen(process);
        let locks = site.postgres.query(&format!("SELECT count(*) FROM pg_locks WHERE pid = {process}"))?;
        anyhow::ensure!(locks == "0", "it is in a transaction");
        Ok(frozen)
    })
    .await?;
    node.get(CUSTOMERS).key("1").rename("Ada".into()).await?;
    site.expect("SELECT * FROM customer", "1|Ada").await?;
    drop(frozen);
    stop(node).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_accepts_and_never_answers_is_dialled_again() -> Result<()> {
    let site = Site::new()?;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    let silent = database(&format!("postgres://ada@{}/shop", listener.local_addr()?));
    let silent = silent.timeout(Duration::from_millis(200)).connections(1).build()?;
    let node = site.start(App::new().mirror(names(&silent, "customer"))?).await?;
    let _first = testkit::in_time(listener.accept()).await?;
    let _second = testkit::in_time(listener.accept()).await?;
    stop(node).await;
    Ok(())
}

/// A stopped process of the test's server. Dropping it resumes the process.
struct Frozen(u32);

impl Drop for Frozen {
    fn drop(&mut self) {
        let _gone = signal(self.0, Signal::CONT);
    }
}
