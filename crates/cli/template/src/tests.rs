use clusterluck::app::prelude::*;
use clusterluck::sim::{self, Fault, Faults, SECOND};

use crate::app;
use crate::order::{ORDERS, Order, Outcome, PAID, TIME_TO_PAY};
use crate::product::{PRODUCTS, Product, ProductMethods};

fn tea(node: &Node) -> DurableAddr<Product> {
    node.get(PRODUCTS).key("tea")
}

fn two_teas() -> Order {
    Order {
        product: "tea".into(),
        count: 2,
    }
}

/// One node in memory, with a clock that the test moves.
#[tokio::test]
async fn an_unpaid_order_returns_its_items() -> anyhow::Result<()> {
    let test = app().test().start().await?;
    let early = test.get(ORDERS).key("16").execute(&two_teas()).await?;
    assert_eq!(early, Outcome::NoSuchProduct);

    tea(&test).create(10).await?;
    let run = test.get(ORDERS).key("17");
    run.start(&two_teas()).await?;

    test.skip(TIME_TO_PAY / 2).await;
    assert_eq!(tea(&test).stock().await?, 8);

    test.skip(TIME_TO_PAY).await;
    assert_eq!(run.result().await?, Outcome::Unpaid);
    assert_eq!(tea(&test).stock().await?, 10);
    Ok(())
}

/// Three nodes with simulated networks, disks and clocks. A failure prints a seed that repeats it.
#[test]
fn each_order_takes_its_items_once() {
    sim::run(0..2, |world| async move {
        let start = |builder| async { Ok(app().shards(2).start(builder).await?) };
        let nodes = world.start(3, start).await?;
        let create = nodes.on("n1", |node| tea(&node).create(30).into_future());
        create.await??;

        let orders = nodes.on("n1", |node| async move {
            for id in 0..10 {
                let run = node.get(ORDERS).key(id.to_string());
                // Retry until each request is acknowledged. A run starts once for its key.
                while run.start(&two_teas()).await.is_err() {}
                while run.send(PAID, &()).idempotency_key("paid").await.is_err() {}
                tokio::time::sleep(SECOND).await;
            }
        });
        let faults = Faults::only([Fault::Partition, Fault::Pause]);
        tokio::join!(orders, world.nemesis(faults, 10 * SECOND)).0?;

        world.crash("n1"); // a power cut
        world.run_for(10 * SECOND).await;
        let stock = nodes.on("n2", |node| tea(&node).stock().into_future());
        assert_eq!(stock.await??, 10);
        Ok(())
    });
}
