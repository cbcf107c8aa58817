//! A full backup outlasts leaders and splits, and a restore keeps the replication factor and is read-only.

use std::sync::{Arc, Mutex};

use durable::macros::Wire;
use durable::{DurableCx, Error, Kind, Settings, Store};
use genserver::Cx;
use serde::{Deserialize, Serialize};
use sim::SECOND;

use super::builds::{Build, Site, shards};
use super::one_seed::in_a_world;
use super::shelf::{Step, build, kind};

/// Runs a test on a node that is restored from the file.
fn restored<F: Future<Output = sim::Result> + Send + 'static>(
    file: &Mutex<Vec<u8>>,
    program: (Build, Settings),
    test: impl Fn(Site) -> F + Clone + Send + Sync + 'static,
) {
    let file = Arc::new(file.lock().unwrap().clone());
    in_a_world(move |world| {
        let (program, file, test) = (program.clone(), Arc::clone(&file), test.clone());
        async move { test(Site::start(&world, 1, program, Some(file)).await?).await }
    });
}

#[tier::slow]
#[test]
fn a_backup_outlasts_the_loss_of_each_leader_and_a_split_and_keeps_the_replication_factor() {
    let file = Arc::<Mutex<Vec<u8>>>::default();
    let taken = Arc::clone(&file);
    in_a_world(move |world| {
        let taken = Arc::clone(&taken);
        async move {
            let site = Site::start(&world, 5, (build(kind), shards(4)), None).await?;
            site.with(async |store| store.set_replication_factor(5).await).await?;
            world.run_for(10 * SECOND).await;
            for key in 0..KEYS {
                site.call(&key.to_string(), [Step::Push(1)]).await?;
            }
            let mut backup = site.with(async |store| store.backup().await).await?;
            site.call("0", [Step::Push(2)]).await?;
            for node in ["n2", "n3"] {
                world.kill(node);
                world.run_for(5 * SECOND).await;
                world.restart(node);
            }
            world.run_for(10 * SECOND).await;
            site.with(async |store| store.split(0, 2).await).await?;
            world.run_for(10 * SECOND).await;
            let read = site.with(async move |store| {
                assert_eq!(store.status().unwrap().shards.len(), 5);
                let mut file = Vec::new();
                while let Some(chunk) = backup.chunk().await.unwrap() {
                    file.extend(chunk);
                }
                file
            });
            *taken.lock().unwrap() = read.await;
            Ok(())
        }
    });
    for (settings, copies) in [(shards(2), 5), (shards(2).copies(1), 1)] {
        restored(&file, (build(kind), settings), move |site| async move {
            assert_eq!(site.with(async |store| store.status().unwrap().copies).await, copies);
            for key in 0..KEYS {
                assert_eq!(site.call(&key.to_string(), []).await?, ["(0, 0..1)"]);
            }
            Ok(())
        });
    }
}

const KEYS: u32 = 16;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Bell {
    rings: u32,
}

#[durable::macros::server]
impl Bell {
    async fn set(&mut self, cx: &mut Cx<Self>) {
        cx.remind("ring", 5 * SECOND, BellRing {});
    }

    #[cast]
    async fn ring(&mut self) {
        self.rings += 1;
    }

    async fn rings(&self) -> u32 {
        self.rings
    }
}

#[test]
fn a_restored_store_runs_nothing_until_it_is_made_writable() {
    let program: Build = Arc::new(|store| Ok(store.serve("bells", Kind::<Bell>::default()).map(drop)?));
    let bell = |store: &Store| store.kind::<Bell>("bells").key("door");
    let (file, first) = (Arc::<Mutex<Vec<u8>>>::default(), Arc::clone(&program));
    let taken = Arc::clone(&file);
    in_a_world(move |world| {
        let (taken, program) = (Arc::clone(&taken), Arc::clone(&first));
        async move {
            let site = Site::start(&world, 1, (program, shards(2)), None).await?;
            site.with(async move |store| bell(&store).set().await).await?;
            *taken.lock().unwrap() = site.backup().await.0;
            Ok(())
        }
    });
    let file = Arc::new(file.lock().unwrap().clone());
    in_a_world(move |world| {
        let (program, file) = (Arc::clone(&program), Arc::new(Mutex::new(Some(Arc::clone(&file)))));
        async move {
            let site = Site::restoring_without(None, &world, 1, (program, shards(2)), file).await?;
            site.restart().await;
            site.world.run_for(60 * SECOND).await;
            let test = site.with(async move |store| {
                let is_refused = |error: Error| error.to_string().contains("for reading only");
                assert_eq!(bell(&store).rings().await, Ok(0));
                assert!(bell(&store).set().await.is_err_and(is_refused));
                assert!(bell(&store).ring().await.is_err_and(is_refused));
                assert!(bell(&store).delete().await.is_err_and(is_refused));
                assert!(store.atomically([bell(&store).set()]).await.is_err_and(is_refused));
                assert!(store.registers::<u64>("numbers").set("one", 1).await.is_err_and(is_refused));
                assert!(store.status().unwrap().shards.iter().all(|shard| shard.is_read_only));

                store.make_writable().await.unwrap();
                store.registers::<u64>("numbers").set("one", 1).await.unwrap();
                tokio::time::sleep(10 * SECOND).await;
                assert_eq!(bell(&store).rings().await, Ok(1));
            });
            test.await;
            Ok(())
        }
    });
}
