//! The mirror, in a real PostgreSQL.

mod earlier;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use clusterluck::app::prelude::*;
use clusterluck::durable::ChangeBatch;
use shop::ledger::{Cart, CustomerMethods, ProductMethods};
use shop::outside::{Outside, Post};
use shop::provider::Provider;
use shop::shop::{CUSTOMERS, HISTORY, ORDERS, PRODUCTS, SHIPPED};
use testkit::{PATIENCE, Postgres, in_time, until_ok};
use tokio_postgres::Config;
use warehouse::{Entry, Warehouse, mirrored};

use self::earlier::CustomerMethods as _;

#[tokio::test(flavor = "multi_thread")]
async fn revenue_by_month_follows_the_shop_through_an_outage_deletions_and_late_batches() -> Result<()> {
    let database = tempfile::tempdir()?;
    let mut postgres = Postgres::create(database.path())?;
    postgres.query(include_str!("../../schema.sql"))?;
    let warehouse = Warehouse::new(Config::new().host_path(database.path()).user(Postgres::USER).clone());
    let folder = tempfile::tempdir()?;
    book_earlier_purchases(folder.path()).await?;

    // The consumer begins with the existing purchases.
    let node = start(mirrored(shop(), &warehouse), folder.path()).await?;
    expect(&postgres, "SELECT count(*) FROM scans", "2").await?;
    assert_eq!(postgres.query(REPORT)?, "2020-01|301|0|304.50\n2020-02|2|0|29.00");
    let early_batches = read_purchases(&node).await?;

    // The shop sells and refunds while PostgreSQL is down.
    postgres.stop()?;
    assert!(warehouse.apply("purchases", early_batches[0].clone()).await.is_err());
    sell_tea_and_refund_one_order(&node).await?;
    postgres.start()?;
    expect(&postgres, RECENT, "2|1|9.00").await?;

    // A late batch does not bring a deleted customer back.
    assert!(node.get(CUSTOMERS).key("bob").delete().await?);
    expect(&postgres, "SELECT count(*) FROM entries WHERE customer = 'bob'", "0").await?;
    apply_all(&warehouse, &early_batches).await?;
    assert_eq!(postgres.query(REPORT)?, "2020-01|1|0|4.50\n2020-02|2|0|29.00");
    stop(node).await;

    // A build without the feed deletes a customer. Only the next scan can reveal that.
    let node = start(shop(), folder.path()).await?;
    assert!(node.get(CUSTOMERS).key("eve").delete().await?);
    stop(node).await;
    let node = start(mirrored(shop(), &warehouse), folder.path()).await?;
    expect(&postgres, "SELECT count(*) FROM entries WHERE customer = 'eve'", "0").await?;
    apply_all(&warehouse, &early_batches).await?;
    assert_eq!(postgres.query(REPORT)?, "2020-01|1|0|4.50\n2020-02|1|0|9.00");
    assert_eq!(postgres.query(RECENT)?, "2|1|9.00");
    stop(node).await;
    Ok(())
}

/// Bob has more purchases than fit into one batch, and PostgreSQL cannot store one of Ada's ids as it is.
async fn book_earlier_purchases(folder: &Path) -> Result<()> {
    let february = SystemTime::UNIX_EPOCH + Duration::from_secs(1_580_515_200);
    let january = february - Duration::from_secs(1);
    let node = start(App::new().server(earlier::CUSTOMERS), folder).await?;
    let customers = node.get(earlier::CUSTOMERS);
    customers.key("ada").record(vec![("a1".into(), 450, january), ("a\0".into(), 900, february)]).await?;
    customers.key("bob").record((0..300).map(|n| (format!("b{n}"), 100, january)).collect()).await?;
    customers.key("eve").record(vec![("e1".into(), 2_000, february)]).await?;
    stop(node).await;
    Ok(())
}

/// The provider declines order 13.
async fn sell_tea_and_refund_one_order(node: &Node) -> Result<()> {
    node.get(PRODUCTS).key("tea").restock(10, Some(450)).await?;
    node.get(CUSTOMERS).key("ada").top_up(5_000).await?;
    let cart = Cart { customer: "ada".into(), lines: [("tea".into(), 2)].into() };
    let orders = node.get(ORDERS);
    orders.key("12").start(&cart).await?;
    orders.key("12").send(SHIPPED, &()).await?;
    in_time(orders.key("12").result()).await?;
    orders.key("13").start(&cart).await?;
    assert!(in_time(orders.key("13").result()).await.is_err());
    Ok(())
}

async fn read_purchases(node: &Node) -> Result<Vec<ChangeBatch<Entry>>> {
    let mut reader = node.get(HISTORY.changes());
    let mut batches = Vec::new();
    while let Some(batch) = reader.next_stored().await? {
        batches.push(batch);
    }
    // A reader's `complete` is about its own scan, and not about that of the consumer.
    batches.retain(|batch| batch.complete.is_none());
    Ok(batches)
}

async fn apply_all(warehouse: &Warehouse, batches: &[ChangeBatch<Entry>]) -> Result<()> {
    for batch in batches {
        warehouse.apply("purchases", batch.clone()).await?;
    }
    Ok(())
}

async fn expect(postgres: &Postgres, sql: &str, expected: &str) -> Result<()> {
    until_ok(async || {
        let rows = postgres.query(sql)?;
        anyhow::ensure!(rows == expected, "`{sql}` returns `{rows}`, and not `{expected}`");
        Ok(())
    })
    .await
}

fn shop() -> App {
    let provider = Provider::default();
    let outside = Outside(Arc::new(move |Post { path, idempotency_key, body }| {
        let status = provider.handle(path, &idempotency_key, body);
        Box::pin(async move { Ok(status) })
    }));
    shop::shop::app(outside, shop::order::order)
}

async fn start(app: App, folder: &Path) -> Result<Node> {
    let builder = Cluster::builder("n1").cookie(Cookie::generate()?).data_dir(folder);
    let node = app.shards(2).start(builder).await?;
    node.store().ready(PATIENCE).await?;
    Ok(node)
}

async fn stop(node: Node) {
    let _stopped = node.shutdown(PATIENCE).await;
}

const REPORT: &str = "SELECT * FROM revenue_by_month WHERE month < '2021'";
/// The test may run across the end of a month.
const RECENT: &str =
    "SELECT sum(purchases), sum(refunds), sum(revenue) FROM revenue_by_month WHERE month > '2021'";
