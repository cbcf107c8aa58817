//! A mirror that has lost rows or gained columns is filled again, while its feed is idle and without an operator.

use std::fs;
use std::process::Command;

use anyhow::Result;
use clusterluck::app::prelude::*;
use clusterluck_postgres::Mirrors;
use testkit::{output, until_ok};

use crate::customers::{CUSTOMERS, CustomerMethods, TAGS, names};
use crate::site::{Site, stop};

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_or_emptied_mirror_is_filled_again() -> Result<()> {
    let site = Site::new()?;
    let node = start_with_two_customers(&site).await?;
    for loss in [
        "TRUNCATE _customer_rows",
        "DELETE FROM _customer_rows",
        "TRUNCATE _customer_rows, _customer_tombstones, _customer_state",
        "DROP VIEW customer",
        "DROP TABLE _customer_rows CASCADE",
        "DROP TABLE _customer_state CASCADE",
        "DROP SCHEMA public CASCADE; CREATE SCHEMA public",
    ] {
        println!("{loss}");
        // It may lose a deadlock with the mirror.
        until_ok(async || site.postgres.query(loss)).await?;
        site.expect(ALL, "1|Ada\n2|Bob").await?;
        site.await_scan(&node, "customer").await?;
    }

    let mut psql = Command::new(site.postgres.psql());
    psql.env_clear().arg(site.postgres.url("template1"));
    output(psql.args(["-c", "DROP DATABASE postgres WITH (FORCE)", "-c", "CREATE DATABASE postgres"]))?;
    site.expect(ALL, "1|Ada\n2|Bob").await?;
    stop(node).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_that_is_put_back_from_a_snapshot_gets_the_later_changes() -> Result<()> {
    let mut site = Site::new()?;
    let node = start_with_two_customers(&site).await?;
    let data = site.server_folder.path().join("data");
    let snapshot = site.server_folder.path().join("snapshot");
    site.postgres.stop()?;
    output(Command::new("cp").arg("-Rp").arg(&data).arg(&snapshot))?;
    site.postgres.start()?;

    node.get(CUSTOMERS).key("1").delete().await?;
    node.get(CUSTOMERS).key("3").rename("Eve".into()).await?;
    site.expect(ALL, "2|Bob\n3|Eve").await?;
    site.await_scan(&node, "customer").await?;

    site.postgres.stop()?;
    fs::remove_dir_all(&data)?;
    fs::rename(&snapshot, &data)?;
    site.postgres.start()?;
    site.expect(ALL, "2|Bob\n3|Eve").await?;
    site.expect("SELECT count(*) FROM _customer_rows WHERE name = 'Ada'", "0").await?;
    stop(node).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_rows_get_the_values_of_a_new_column() -> Result<()> {
    let site = Site::new()?;
    stop(start_with_two_customers(&site).await?).await;
    site.postgres.query("CREATE VIEW report AS SELECT count(name) FROM customer")?;

    let table = names(&site.database()?, "customer").column("loud", |it| it.profile.name.to_uppercase());
    let node = site.start(App::new().mirror(table)?).await?;
    site.expect(ALL, "1|Ada|ADA\n2|Bob|BOB").await?;
    assert_eq!(site.postgres.query("SELECT * FROM report")?, "2");
    stop(node).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstones_do_not_pile_up() -> Result<()> {
    let site = Site::new()?;
    let node = site.start(App::new().mirror(site.database()?.table("tag", TAGS).entry("tag"))?).await?;
    let customer = node.get(CUSTOMERS).key("1");
    customer.tag(vec!["kept".into()]).await?;
    site.await_scan(&node, "tag").await?;
    for round in 0..11 {
        if round == 10 {
            site.expect("SELECT count(*) FROM _tag_tombstones", "10000").await?;
        }
        let tags = Vec::from_iter((0..1_000).map(|number| format!("{round}-{number}")));
        customer.tag(tags.clone()).timeout(testkit::PATIENCE).await?;
        customer.untag(tags).timeout(testkit::PATIENCE).await?;
    }
    site.expect("SELECT count(*) <= 1000 FROM _tag_tombstones", "t").await?;
    site.expect("SELECT * FROM tag", "kept").await?;
    stop(node).await;
    Ok(())
}

async fn start_with_two_customers(site: &Site) -> Result<Node> {
    let node = site.start(App::new().mirror(names(&site.database()?, "customer"))?).await?;
    node.get(CUSTOMERS).key("1").rename("Ada".into()).await?;
    node.get(CUSTOMERS).key("2").rename("Bob".into()).await?;
    site.await_scan(&node, "customer").await?;
    site.expect(ALL, "1|Ada\n2|Bob").await?;
    Ok(node)
}

const ALL: &str = "SELECT * FROM customer ORDER BY id";
