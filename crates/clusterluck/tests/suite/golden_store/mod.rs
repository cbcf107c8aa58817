//! Stores with collections, an index, a stream, cursors, prepared transactions and runs in every status open whole.
//!
//! [`writer`] wrote `golden/0.1.3` to `golden/0.1.6`, built against the commits d0380813, d9d7be69, e793f694 and 6b04c2fe.
//! `GOLDEN_FOLDER=<new folder>` keeps the files of today's build.

mod app;
mod feeds;
mod files;
mod program;
#[cfg(feature = "worker")]
mod tasks;
mod writer;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use clusterluck::durable::Error;
use clusterluck::sim::{self, SECOND, Simulation, World};
use clusterluck::workflow::names::Signal;
use clusterluck::workflow::{self, Progress, Status};
use tokio::time::sleep;

use self::files::golden;
use self::program::*;

#[test]
fn a_folder_of_0_1_3_opens_whole() {
    check(golden("0.1.3"), Source::Folder);
}

#[test]
fn a_backup_of_0_1_3_restores_whole() {
    check(golden("0.1.3"), Source::Backup);
}

#[test]
fn a_folder_of_0_1_4_opens_whole() {
    check(golden("0.1.4"), Source::Folder);
}

#[test]
fn a_backup_of_0_1_4_restores_whole() {
    check(golden("0.1.4"), Source::Backup);
}

#[test]
fn a_folder_of_0_1_5_opens_whole() {
    check(golden("0.1.5"), Source::Folder);
}

#[test]
fn a_backup_of_0_1_5_restores_whole() {
    check(golden("0.1.5"), Source::Backup);
}

#[test]
fn a_folder_of_0_1_6_opens_whole() {
    check(golden("0.1.6"), Source::Folder);
}

#[test]
fn a_backup_of_0_1_6_restores_whole() {
    check(golden("0.1.6"), Source::Backup);
}

#[tier::slow]
#[test]
fn the_files_of_this_build_open_whole() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = files::new_folder(&temporary);
    files::write(&folder, writer::write);
    check(folder.clone(), Source::Folder);
    check(folder, Source::Backup);
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Folder,
    /// It was taken before the last two transactions.
    Backup,
}

/// The lines of `saved.txt`.
type Saved = BTreeMap<String, String>;

fn check(golden: PathBuf, source: Source) {
    let simulation = Simulation::new(move |world| open_and_finish(world, golden.clone(), source));
    // With the writer's seed, a new file could get the random name of one that is there.
    let summary = simulation.self_check(0).run(1..2);
    if source == Source::Folder {
        assert_eq!(summary.claims[FINDS_PREPARED_KEY], 2);
    }
}

async fn open_and_finish(world: World, golden: PathBuf, source: Source) -> sim::Result {
    let text = fs::read_to_string(golden.join("saved.txt"))?;
    let lines = text.lines().map(|line| line.split_once('\t').unwrap());
    let saved: Saved = lines.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let provider = Arc::<Provider>::default();
    let service = move |builder| {
        let (golden, provider) = (golden.clone(), Arc::clone(&provider));
        async move {
            if !files::has_store() {
                match source {
                    Source::Folder => files::install_folder(&golden)?,
                    Source::Backup => files::restore_backup(&golden, 2)?,
                }
            }
            Shop::start(builder, provider).await
        }
    };
    if source == Source::Folder {
        world.must_reach(FINDS_PREPARED_KEY);
    }
    let nodes = world.start(1, service).await?;
    // What a migration has written must survive a power loss.
    world.run_for(60 * SECOND).await;
    world.crash("n1");
    world.restart("n1");
    world.run_for(20 * SECOND).await;
    let checks = nodes.on("n1", move |shop| async move {
        check_keys(&shop, source).await?;
        check_cursors(&shop, &saved, source).await?;
        check_runs(&shop).await?;
        finish_runs(&shop).await?;
        check_requests(&shop.provider.requests(), &saved);
        Ok(())
    });
    checks.await?
}

async fn check_keys(Shop { store, customers, .. }: &Shop, source: Source) -> sim::Result {
    // The receipts answer, so these change nothing.
    let [cups, kettle, tea] = purchases();
    assert_eq!(customers.key("ada").buy(kettle.clone()).idempotency_key("kettle").await?, 1);
    let both = (customers.key("bob").buy(cups), customers.key("cy").buy(kettle));
    assert_eq!(store.atomically(both).idempotency_key("both").await??, (0, 0));

    let history = async |key| customers.rows::<u64, Purchase>(key, "history").take(9).await;
    assert_eq!(history("ada").await?, (0..).zip(purchases()).collect::<Vec<_>>());
    assert_eq!(customers.rows("ada", "bought").take(9).await?, bought());
    assert_eq!(customers.index("debt").take(9).await?, debts(source));

    assert_eq!(history("undecided").await?, []);
    assert_eq!(customers.key("undecided").deposit(1).await?, 1);
    if source == Source::Folder {
        assert_eq!(history("decided").await?, [(0, tea)]);
        assert_eq!(customers.key("~vendor").balance().await?, 400);
    }
    Ok(())
}

fn bought() -> [((String, i64), Payment); 3] {
    purchases().map(|purchase| ((purchase.item, purchase.cents), purchase.payment))
}

fn debts(source: Source) -> Vec<(i64, String)> {
    let all = [(-700, "ada"), (-400, "decided"), (-200, "cy"), (-100, "bob")].into_iter();
    let stored = all.filter(|(_, key)| source == Source::Folder || *key != "decided");
    stored.map(|(cents, key)| (cents, key.to_owned())).collect()
}

async fn check_cursors(Shop { store, customers, .. }: &Shop, saved: &Saved, source: Source) -> sim::Result {
    let rows =
        customers.rows::<(String, i64), Payment>("ada", "bought").after(&saved["cursor rows"]).take(9).await;
    let index = customers.index::<i64>("debt").after(&saved["cursor index"]).take(9).await;
    let followed =
        customers.follow::<Purchase>("ada", "history", 0).after(&saved["cursor follower"]).next().await;
    let mut events = store.events::<Purchase>("sales").after(&saved["cursor events"]);
    if source == Source::Backup {
        // A restored store is another store, and no reader may miss that.
        for error in [rows.err(), index.err(), events.next_stored().await.err()] {
            assert!(matches!(error, Some(Error::Invalid { .. })), "{error:?}");
        }
        assert_eq!(followed, Err(Error::Gap { first: 0 }));
        return Ok(());
    }
    assert_eq!(rows?, bought()[1..]);
    assert_eq!(index?, debts(source)[1..]);
    assert_eq!(followed?, (1, purchases()[1].clone()));
    let mut sales = Vec::new();
    while let Some(event) = events.next_stored().await? {
        sales.push(format!("{} {}", event.key.strip_prefix("customers/").unwrap(), event.value.item));
    }
    sales.sort();
    assert_eq!(sales, ["ada kettle", "ada thé", "bob cups", "cy kettle", "decided thé"]);
    Ok(())
}

async fn check_runs(Shop { orders, .. }: &Shop) -> sim::Result {
    for (key, _, status) in RUNS {
        assert_eq!(orders.key(key).describe().await?.status, status, "{key}");
        let listed = orders.list(status).take(20).await?;
        assert!(listed.iter().any(|(_, listed)| listed == key), "{key} is not in {listed:?}");
    }
    assert_eq!(orders.labelled("asleep").next().await?.unwrap().1, "sleeping");
    let completed = orders.key("completed");
    let journal = completed.journal().take(9).await?;
    assert!(journal.iter().map(|(_, entry)| &entry.name).eq(["input", "reserve", "count"]), "{journal:?}");
    assert_eq!(
        completed.follow::<String>(0).next().await?.1,
        Progress::Value("reserve".into(), "reserving".into())
    );
    assert!(!completed.start(&Plan::Complete).await?, "a key starts once");
    let failed = orders.key("failed").result().await;
    assert!(
        matches!(&failed, Err(workflow::Error::Failed(why)) if why.message() == "declined"),
        "{failed:?}"
    );
    Ok(())
}

async fn finish_runs(Shop { orders, customers, provider, .. }: &Shop) -> sim::Result {
    provider.recover();
    orders.key("paused").retry().await?;
    orders.key("waiting").send(Signal::named("go"), &2).await?;
    let waiting = orders.list(Status::Waiting).take(9).await?;
    let (_, child) = waiting.iter().find(|(_, key)| key.starts_with("parent/")).unwrap();
    orders.key(child).send(Signal::named("go"), &3).await?;
    World::current().unwrap().set_clock_ahead("n1", DAY);
    sleep(60 * SECOND).await;

    let added = [
        ("completed", 0),
        ("paused", 1),
        ("retrying", 1),
        ("running", 1),
        ("waiting", 2),
        ("parent", RESERVED + 3),
        ("sleeping", 5),
    ];
    for (key, added) in added {
        assert_eq!(orders.key(key).result().await?, RESERVED + added, "{key}");
    }
    assert_eq!(orders.key("refunding").describe().await?.status, Status::Cancelled);
    // Once for each run and the child. The schedule counts through the one run that it has started.
    assert_eq!(customers.key("till").balance().await?, i64::try_from(RUNS.len())? + 1);
    Ok(())
}

/// Finished work is not repeated, and unfinished work keeps its idempotency key or event id.
fn check_requests(requests: &BTreeMap<String, String>, saved: &Saved) {
    for (request, id) in saved {
        match request.split_once(' ').unwrap() {
            ("charge", _) => assert_eq!(requests.get(request), Some(id), "{request}"),
            ("reserve", _) => assert_eq!(requests.get(request), None, "{request}"),
            (CURRENT, event) => {
                assert_eq!(requests.get(request), None, "{request}");
                assert_eq!(requests.get(&format!("{STALLED} {event}")), Some(id), "{event}");
            }
            (other, _) => assert_eq!(other, "cursor"),
        }
    }
}

const FINDS_PREPARED_KEY: &str = "a new leader locks a prepared key";
