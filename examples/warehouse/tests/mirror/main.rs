//! The mirror, in a real PostgreSQL.

mod earlier;

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::Result;
use clusterluck::app::prelude::*;
use clusterluck_postgres::Database;
use shop::ledger::{Cart, CustomerMethods, ProductMethods};
use shop::outside::{Outside, Post};
use shop::provider::Provider;
use shop::shop::{CUSTOMERS, ORDERS, PRODUCTS, SHIPPED};
use testkit::{PATIENCE, Postgres, in_time, until_ok};
use warehouse::mirrored;

use self::earlier::CustomerMethods as _;

#[tokio::test(flavor = "multi_thread")]
async fn revenue_by_month_follows_the_shop_through_an_outage_and_deletions() -> Result<()> {
    let server_folder = tempfile::tempdir()?;
    let mut postgres = Postgres::create(server_folder.path())?;
    let database = Database::new(&postgres.url("postgres"))?;
    let folder = tempfile::tempdir()?;
    book_earlier_purchases(folder.path()).await?;

    // The mirror begins with the existing purchases.
    let node = start(mirrored(shop(), &database)?, folder.path()).await?;
    until_ok(async || postgres.query(include_str!("../../report.sql"))).await?;
    expect(&postgres, REPORT, "2020-01|301|0|304.50\n2020-02|2|0|29.00").await?;

    // The shop sells and refunds while PostgreSQL is down.
    postgres.stop()?;
    sell_tea_and_refund_one_order(&node).await?;
    postgres.start()?;
    expect(&postgres, RECENT, "2|1|9.00").await?;

    assert!(node.get(CUSTOMERS).key("bob").delete().await?);
    expect(&postgres, REPORT, "2020-01|1|0|4.50\n2020-02|2|0|29.00").await?;
    stop(node).await;

    // A build without the feed deletes a customer. Only the next scan can reveal that.
    let node = start(shop(), folder.path()).await?;
    assert!(node.get(CUSTOMERS).key("eve").delete().await?);
    stop(node).await;
    let node = start(mirrored(shop(), &database)?, folder.path()).await?;
    expect(&postgres, REPORT, "2020-01|1|0|4.50\n2020-02|1|0|9.00").await?;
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
    node.get(PRODUCTS).key("tea").create(10, 450).await?;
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
