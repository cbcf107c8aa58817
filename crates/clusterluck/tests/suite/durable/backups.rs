//! Online backups, and stores that are founded from them.

use std::path::Path;
use std::sync::{Arc, Mutex};

use clusterluck::durable::{self, Caller, Error, RestoreError, Settings};
use clusterluck::sim::SECOND;
use clusterluck::{Builder, Client, client};

use super::notebook::Step::{Remind, Write};
use super::notebook::{App, Site, on_nodes, write};
use super::one_seed::in_a_world;

pub(super) async fn back_up(store: &Caller) -> Result<Vec<u8>, Error> {
    let (mut backup, mut file) = (store.backup().await?, Vec::new());
    while let Some(chunk) = backup.chunk().await? {
        file.extend(chunk);
    }
    Ok(file)
}

fn restore(file: &[u8], shards: u16) -> Result<durable::Contents, RestoreError> {
    durable::restore(
        file,
        Path::new("/data"),
        &"n1".parse().unwrap(),
        &Settings::default().shards(shards),
        drop,
    )
}

#[test]
fn a_damaged_backup_creates_no_store_and_a_sound_one_keeps_reminders_and_idempotency_keys() {
    let file = Arc::<Mutex<Vec<u8>>>::default();
    let taken = Arc::clone(&file);
    in_a_world(move |world| {
        let taken = Arc::clone(&taken);
        async move {
            let site =
                Site::of(&world, world.start(1, |builder| App::start(builder, |kind| kind)).await?).await?;
            site.on("n1", |app| async move { app.key("ada").call(write("a")).idempotency_key("17").await })
                .await??;
            site.call("n1", "ada", [Write("b".into()), Remind("r".into(), 10 * SECOND, write("c"))]).await?;
            let file = site.on("n1", |app| async move { back_up(&app.store).await }).await??;
            *taken.lock().unwrap() = file;
            Ok(())
        }
    });
    let file = Arc::new(file.lock().unwrap().clone());
    in_a_world(move |world| {
        let file = Arc::clone(&file);
        let service = move |builder: Builder| {
            let mut flipped = file.to_vec();
            flipped[file.len() / 2] ^= 1;
            for damaged in
                [&file[..file.len() - 1], &file[..file.len() / 2], &flipped, &[&file[..], b"x"].concat()]
            {
                assert!(matches!(restore(damaged, 2), Err(RestoreError::Damaged { .. })));
            }
            assert!(matches!(restore(b"{}", 2), Err(RestoreError::Foreign)));
            assert_eq!(restore(&file, 2).unwrap().reminders, 1);
            assert!(matches!(restore(&file, 2), Err(RestoreError::Exists { .. })));
            App::start(builder, |kind| kind)
        };
        async move {
            let site = Site::of(&world, world.start(1, service).await?).await?;
            site.on("n1", |app| async move { app.store.make_writable().await }).await??;
            assert_eq!(
                site.on(
                    "n1",
                    |app| async move { app.key("ada").call(write("a")).idempotency_key("17").await }
                )
                .await??,
                ["a"]
            );
            world.run_for(20 * SECOND).await;
            assert_eq!(site.lines("n1", "ada").await, ["a", "b", "c"]);
            Ok(())
        }
    });
}

#[test]
fn a_backup_fails_when_every_replica_of_a_shard_has_restarted_and_the_next_one_succeeds() {
    on_nodes(1, |site| async move {
        let world = site.world.clone();
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        let test = |client: Arc<Client>| async move {
            let mut backup = client.durable_store().backup().await?;
            // Until a checkpoint, a restart replays the entry that takes the snapshot.
            world.run_for(30 * SECOND).await;
            world.kill("n1");
            world.restart("n1");
            let error = backup.chunk().await.unwrap_err().to_string();
            assert!(error.contains("interrupted by restarts of all replicas"), "{error}");
            client.durable_store().backup().await?.chunk().await.map(drop)
        };
        Ok(clients.on("c1", test).await??)
    });
}

#[test]
fn a_restored_node_takes_no_call_before_it_has_met_the_others() {
    static EMPTY: std::sync::OnceLock<Vec<u8>> = std::sync::OnceLock::new();
    on_nodes(1, |site| async move {
        let empty = site.on("n1", |app| async move { back_up(&app.store).await }).await??;
        EMPTY.get_or_init(|| empty);
        Ok(())
    });
    in_a_world(|world| async move {
        let service = |builder: Builder| async {
            restore(EMPTY.get().unwrap(), 1)?;
            App::start(builder.meet("absent:7000"), |kind| kind).await
        };
        let call = |app: Arc<App>| async move { app.key("ada").call(write("a")).await };
        let refused = world.start(1, service).await?.on("n1", call).await?.unwrap_err().to_string();
        assert!(refused.contains("it has 3 replicas"), "{refused}");
        Ok(())
    });
}

#[test]
fn abandoned_backups_block_no_later_one_and_only_the_oldest_is_ended() {
    on_nodes(1, |site| async move {
        site.call("n1", "ada", [Write("a".into())]).await?;
        let test = |app: Arc<App>| async move {
            let mut backups = Vec::new();
            for _ in 0..4 {
                backups.push(app.store.backup().await?);
            }
            back_up(&app.store).await?;
            assert!(backups[0].chunk().await.unwrap_err().to_string().contains("newer backups"));
            while backups[1].chunk().await?.is_some() {}
            Ok::<_, Error>(backups[1].contents().keys)
        };
        assert_eq!(site.on("n1", test).await??, 1);
        Ok(())
    });
}
