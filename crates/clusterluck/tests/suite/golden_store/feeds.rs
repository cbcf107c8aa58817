//! Feeds of changes, which version 5 of the store has added, open whole: their changes, a consumer's position and readers' cursors.
//!
//! [`write`] wrote `golden/0.1.6/feeds`, built against commit 6b04c2fe. The program stands for a released one, so it may only gain kinds.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use clusterluck::app::prelude::*;
use clusterluck::durable::{ChangeBatch, ChangeReader, Changed, Changes, Feed, MemoryObjects, RowChange};
use clusterluck::sim::{self, SECOND, Simulation, World};
use tokio::time::sleep;

use super::files::{self, Files, golden};

#[test]
fn a_folder_a_backup_and_an_archive_of_0_1_6_open_whole() {
    check(&golden("0.1.6/feeds"));
}

#[test]
fn the_files_of_this_build_open_whole() {
    let temporary = tempfile::tempdir().unwrap();
    let folder = files::new_folder(&temporary).join("feeds");
    files::write(&folder, write);
    check(&folder);
}

const INVOICES: Server<Invoice> = Server::named("invoices");
const LINES: Field<Log<u64>> = field!(INVOICES, lines);
const INVOICE_CHANGES: Changes<Invoice> = INVOICES.changes();
const LINE_CHANGES: Changes<RowChange<u64, u64>> = LINES.changes();

#[derive(Default, Serialize, Deserialize, Wire)]
struct Invoice {
    cents: u64,
    lines: Log<u64>,
}

#[clusterluck::server]
impl Invoice {
    async fn charge(&mut self, cents: u64) {
        self.cents += cents;
        self.lines.push(cents);
    }
}

/// The outside world.
#[derive(Default)]
struct Warehouse {
    is_down: AtomicBool,
    batches: Mutex<Vec<ChangeBatch<Invoice>>>,
}

fn app(warehouse: Arc<Warehouse>) -> App {
    let upsert = move |batch| {
        let is_down = warehouse.is_down.load(Ordering::Relaxed);
        if !is_down {
            warehouse.batches.lock().unwrap().push(batch);
        }
        std::future::ready(if is_down { Err("it is down") } else { Ok(()) })
    };
    let app = App::new().shards(1).server(INVOICES).changes(LINE_CHANGES);
    app.changes_with(INVOICE_CHANGES, Feed::new().mirror("warehouse", upsert))
}

/// The lines of `saved.txt` are the cursors of both feeds after the first two charges, and the highest version.
async fn write(world: World) -> sim::Result<Files> {
    let warehouse = Arc::<Warehouse>::default();
    let objects = MemoryObjects::default();
    let service = {
        let warehouse = Arc::clone(&warehouse);
        let objects = objects.clone();
        move |builder| {
            let app = app(Arc::clone(&warehouse)).archive(objects.archive());
            async move { Ok(app.start(builder).await?) }
        }
    };
    let nodes = world.start(1, service).await?;
    world.run_for(10 * SECOND).await;
    let filled = nodes.on("n1", move |node| async move {
        let invoices = node.get(INVOICES);
        invoices.key("changed").charge(1).await?;
        invoices.key("erased").charge(2).await?;
        sleep(20 * SECOND).await;
        let mut states = node.get(INVOICE_CHANGES);
        let mut lines = node.get(LINE_CHANGES);
        drain(&mut states).await?;
        drain(&mut lines).await?;
        let cursors = [states.cursor().unwrap(), lines.cursor().unwrap()].join("\n");

        warehouse.is_down.store(true, Ordering::Relaxed);
        invoices.key("changed").charge(10).await?;
        invoices.key("new").charge(3).await?;
        invoices.key("erased").delete().await?;
        sleep(20 * SECOND).await;
        let version = changes(&drain(&mut states).await?).map(|change| change.version).max().unwrap();

        let saved = ("saved.txt".to_owned(), format!("{cursors}\n{version}\n").into_bytes());
        let mut files = vec![saved, files::backup(node.store()).await?];
        files.extend(files::copy_store());
        files.extend(files::copy_archive(&objects));
        Ok(files)
    });
    filled.await?
}

#[derive(Clone, Copy, PartialEq)]
enum Source {
    Folder,
    Backup,
    Archive,
}

fn check(golden: &Path) {
    for source in [Source::Folder, Source::Backup, Source::Archive] {
        let golden = golden.to_owned();
        Simulation::new(move |world| open_and_follow(world, golden.clone(), source)).self_check(0).run(0..1);
    }
}

async fn open_and_follow(world: World, golden: PathBuf, source: Source) -> sim::Result {
    let saved = fs::read_to_string(golden.join("saved.txt"))?;
    let warehouse = Arc::<Warehouse>::default();
    let shared = Arc::clone(&warehouse);
    let service = move |builder| {
        let golden = golden.clone();
        let app = app(Arc::clone(&shared));
        async move {
            match source {
                Source::Folder => files::install_folder(&golden)?,
                Source::Backup => files::restore_backup(&golden, 1)?,
                Source::Archive => files::restore_archive(&golden, None).await?,
            }
            Ok(app.start(builder).await?)
        }
    };
    let nodes = world.start(1, service).await?;
    world.run_for(90 * SECOND).await;
    let checks = nodes.on("n1", move |node| async move {
        let [states, lines, version] = Vec::from_iter(saved.lines())[..] else { panic!("{saved}") };
        let states = drain(&mut node.get(INVOICE_CHANGES).after(states)).await?;
        let lines = drain(&mut node.get(LINE_CHANGES).after(lines)).await?;
        let consumed = warehouse.batches.lock().unwrap();
        let version = version.parse()?;
        let lines = Vec::from_iter(changes(&lines).map(|change| (&*change.key, change.value.clone())));
        let set = |key, number, cents| (key, Some(RowChange::Set(number, cents)));
        if source == Source::Folder {
            check_continues(&states, version);
            check_continues(&consumed, version);
            assert_eq!(lines, [set("changed", 1, 10), set("new", 0, 3), ("erased", None)]);
        } else {
            check_begins_again(&states, version);
            check_begins_again(&consumed, version);
            for line in [set("changed", 0, 1), set("changed", 1, 10), set("new", 0, 3)] {
                assert!(lines.contains(&line), "{lines:?}");
            }
        }
        Ok(())
    });
    checks.await?
}

/// Exactly the changes after the position arrive, with their versions.
fn check_continues(batches: &[ChangeBatch<Invoice>], version: u64) {
    let expected = [("changed", Some(11)), ("new", Some(3)), ("erased", None)];
    assert_eq!(Vec::from_iter(changes(batches).map(cents)), expected);
    assert_eq!(changes(batches).last().unwrap().version, version);
    assert!(batches.iter().all(|batch| !batch.has_gap));
}

/// A scan has all keys, with versions that replace those of the earlier store.
fn check_begins_again(batches: &[ChangeBatch<Invoice>], version: u64) {
    let complete = batches.iter().filter_map(|batch| batch.complete).max().unwrap();
    assert!(complete > version, "{complete} after {version}");
    let mirror = BTreeMap::from_iter(changes(batches).filter(|change| change.version >= complete).map(cents));
    assert_eq!(mirror, [("changed", Some(11)), ("new", Some(3))].into());
}

async fn drain<T: Send>(reader: &mut ChangeReader<T>) -> sim::Result<Vec<ChangeBatch<T>>> {
    let mut batches = Vec::new();
    while let Some(batch) = reader.next_stored().await? {
        batches.push(batch);
    }
    Ok(batches)
}

fn changes<T>(batches: &[ChangeBatch<T>]) -> impl Iterator<Item = &Changed<T>> {
    batches.iter().flat_map(|batch| &batch.changes)
}

fn cents(change: &Changed<Invoice>) -> (&str, Option<u64>) {
    (&change.key, change.value.as_ref().map(|invoice| invoice.cents))
}
