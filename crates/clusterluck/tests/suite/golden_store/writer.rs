//! Fills a store, and copies its files while two transactions are prepared.

use std::collections::BTreeMap;
use std::sync::Arc;

use clusterluck::durable::Schedule;
use clusterluck::sim::{self, SECOND, World};
use clusterluck::workflow::Status;
use clusterluck::workflow::names::Signal;
use tokio::time::sleep;

use super::files::{self, Files};
use super::program::*;

/// The compressed files of the folder `durable`, a backup, and `saved.txt`: the cursors and ids that other systems hold.
pub(super) async fn write(world: World) -> sim::Result<Files> {
    let nodes = world.start(1, |builder| Shop::start(builder, Arc::default())).await?;
    world.run_for(10 * SECOND).await;
    nodes.on("n1", |shop| async move { fill(&shop).await }).await?
}

async fn fill(shop: &Shop) -> sim::Result<Files> {
    let mut saved = buy(shop).await?;
    start_runs(shop).await?;
    saved.extend(shop.provider.requests());
    let saved: String = saved.iter().map(|(name, value)| format!("{name}\t{value}\n")).collect();

    // A backup waits for prepared keys, so it can never contain one.
    let mut files = vec![("saved.txt".to_owned(), saved.into_bytes()), files::backup(&shop.store).await?];
    files.extend(copy_during_transactions(shop).await?);
    Ok(files)
}

/// Returns a cursor of each sort, after its first item.
async fn buy(Shop { store, customers, .. }: &Shop) -> sim::Result<BTreeMap<String, String>> {
    let [cups, kettle, _] = purchases();
    for purchase in purchases() {
        customers.key("ada").buy(purchase.clone()).idempotency_key(purchase.item).await?;
    }
    let mut events = store.events::<Purchase>("sales");
    events.next().await?;
    let both = (customers.key("bob").buy(cups), customers.key("cy").buy(kettle));
    store.atomically(both).idempotency_key("both").await??;

    let mut rows = customers.rows::<(String, i64), Payment>("ada", "bought");
    rows.next().await?;
    let mut index = customers.index::<i64>("debt");
    index.next().await?;
    let mut follower = customers.follow::<Purchase>("ada", "history", 0);
    follower.next().await?;
    let cursors = [
        ("events", events.cursor()),
        ("rows", rows.cursor()),
        ("index", index.cursor()),
        ("follower", follower.cursor()),
    ];
    Ok(cursors.map(|(name, cursor)| (format!("cursor {name}"), cursor.unwrap())).into())
}

async fn start_runs(Shop { orders, .. }: &Shop) -> sim::Result {
    for (key, plan, status) in RUNS {
        match status {
            Status::Scheduled => orders.key(key).start_on(&Schedule::every(DAY), &plan).await?,
            _ => orders.key(key).start(&plan).await?,
        };
    }
    sleep(5 * SECOND).await;
    orders.key("cancelled").cancel().await?;
    orders.key("refunding").cancel().await?;
    orders.key("terminated").terminate().await?;
    orders.key("sleeping").send(Signal::named("go"), &5).await?;
    sleep(20 * SECOND).await;
    for (key, _, status) in RUNS {
        assert_eq!(orders.key(key).describe().await?.status, status, "{key}");
    }
    Ok(())
}

/// One transaction is undecided. The other has just been decided, and its first key has not learnt the decision.
async fn copy_during_transactions(Shop { store, customers, .. }: &Shop) -> sim::Result<Files> {
    for (key, home) in [("undecided", "~stuck"), ("decided", "~vendor")] {
        let shard = customers.key(key).inspect().await?.shard;
        assert_ne!(
            shard,
            customers.key(home).inspect().await?.shard,
            "{key} needs no prepare in the shard of its home"
        );
    }
    let [cups, _, tea] = purchases();
    let undecided = store.atomically((customers.key("undecided").buy(cups), customers.key("~stuck").hang()));
    let decided =
        store.atomically((customers.key("decided").buy(tea), customers.key("~vendor").deposit(400)));
    let mut undecided = undecided.timeout(60 * SECOND).into_future();
    tokio::time::timeout(SECOND / 10, &mut undecided).await.expect_err("its last key hangs");
    decided.await??;
    Ok(files::copy_store())
}
