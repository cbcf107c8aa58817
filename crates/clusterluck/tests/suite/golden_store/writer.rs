//! Fills a store, and copies its files while two transactions are prepared.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use clusterluck::durable::Schedule;
use clusterluck::sim::{self, SECOND, Simulation};
use clusterluck::workflow::Status;
use tokio::time::sleep;

use super::program::*;

/// Writes the compressed files of the folder `durable`, a backup, and `saved.txt`: the cursors and ids that other systems hold.
pub(super) fn write(folder: &Path) {
    let written = Arc::new(OnceLock::new());
    let slot = Arc::clone(&written);
    let simulation = Simulation::new(move |world| {
        let slot = Arc::clone(&slot);
        async move {
            let nodes = world.start(1, |builder| Shop::start(builder, Arc::default())).await?;
            world.run_for(10 * SECOND).await;
            let files = nodes.on("n1", |shop| async move { fill(&shop).await }).await??;
            slot.get_or_init(|| files);
            Ok(())
        }
    });
    simulation.self_check(0).run(0..1);
    fs::create_dir(folder).expect("golden files are never replaced");
    for (name, bytes) in written.get().unwrap() {
        fs::write(folder.join(name), bytes).unwrap();
    }
}

async fn fill(shop: &Shop) -> sim::Result<Vec<(String, Vec<u8>)>> {
    let mut saved = buy(shop).await?;
    start_runs(shop).await?;
    saved.extend(shop.provider.requests());
    let saved: String = saved.iter().map(|(name, value)| format!("{name}\t{value}\n")).collect();

    // A backup waits for prepared keys, so it can never contain one.
    let mut backup = shop.store.backup().await?;
    let mut bytes = Vec::new();
    while let Some(chunk) = backup.chunk().await? {
        bytes.extend(chunk);
    }
    let mut files = vec![("saved.txt".to_owned(), saved.into_bytes()), ("durable.backup".to_owned(), bytes)];

    for (name, bytes) in STORE_FILES.iter().zip(copy_during_transactions(shop).await?) {
        files.push((format!("{name}.zlib"), miniz_oxide::deflate::compress_to_vec_zlib(&bytes, 6)));
    }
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
    orders.key("sleeping").signal("go", &5).await?;
    sleep(20 * SECOND).await;
    for (key, _, status) in RUNS {
        assert_eq!(orders.key(key).describe().await?.status, status, "{key}");
    }
    Ok(())
}

/// One transaction is undecided. The other has just been decided, and its first key has not learnt the decision.
async fn copy_during_transactions(Shop { store, customers, .. }: &Shop) -> sim::Result<[Vec<u8>; 3]> {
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
    // Nothing runs between these reads, so they show what `kill -9` would leave.
    Ok(STORE_FILES.map(|name| storage::read(&Path::new(STORE_FOLDER).join(name)).unwrap()))
}

pub(super) const STORE_FOLDER: &str = "/data/durable";
pub(super) const STORE_FILES: [&str; 3] = ["journal.redb", "journal.wal", "state.redb"];
