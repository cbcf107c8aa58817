//! What lives long: a key's `init`, a client's watches and scans, and idempotency keys.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clusterluck::durable::{self, Change, Error, Kind, Schedule, Settings};
use clusterluck::genserver::{InitError, JsonCast, JsonRequest};
use clusterluck::netkernel::host;
use clusterluck::prelude::*;
use clusterluck::sim::{self, Nodes, SECOND, World};

use super::backups::back_up;
use super::one_seed::in_a_world;
use crate::kinds::serve;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Session {
    fired: u64,
}

#[clusterluck::server]
impl Session {
    async fn init(&mut self, cx: &mut Cx<Self>) -> Result<(), InitError> {
        // Its bytes differ each time, as those of a `HashMap` do.
        let fire = SessionFire { noise: host::random() };
        match cx.key() {
            "delay" => cx.remind("r", 2 * SECOND, fire),
            "interval" => cx.remind_on("r", &Schedule::every(2 * SECOND), fire),
            _ => {}
        }
        Ok(())
    }

    async fn fired(&self) -> u64 {
        self.fired
    }

    async fn add(&mut self, count: u64, note: String) -> u64 {
        self.fired += count + note.len() as u64;
        self.fired
    }

    #[cast]
    async fn fire(&mut self, noise: u64) {
        let _ = noise;
        self.fired += 1;
    }
}

async fn sessions(world: &World) -> sim::Result<Nodes<(Cluster, Durable<Session>)>> {
    let service = |builder: Builder| async {
        let cluster = builder.start().await?;
        cluster.open_store(None, |store| store.shards(1)).await?;
        let sessions =
            serve(&cluster, "sessions", Kind::new(|_| Session::default()).idle(Duration::from_millis(200)))?;
        Ok((cluster, sessions))
    };
    world.start(1, service).await
}

#[test]
fn init_does_not_starve_the_reminders_that_it_sets() {
    in_a_world(|world| async move {
        let nodes = sessions(&world).await?;
        let fired =
            |key: &'static str| nodes.on("n1", move |node| async move { node.1.key(key).fired().await });
        assert_eq!(fired("delay").await??, 0);
        for _ in 0..11 {
            // Each call loads the key again.
            fired("interval").await??;
            world.run_for(SECOND).await;
        }
        assert_eq!([fired("delay").await??, fired("interval").await??], [1, 5]);
        Ok(())
    });
}

#[test]
fn an_idempotency_key_recognises_its_message_however_the_json_is_written() {
    in_a_world(|world| async move {
        let test = |node: Arc<(Cluster, Durable<Session>)>| async move {
            let json =
                |tag: &str, text: &str| JsonRequest { tag: tag.into(), version: None, text: text.into() };
            let add = |text| node.1.key("ada").call_json(json("add", text)).idempotency_key("7");
            for text in [r#"{"count": 1, "note": "a"}"#, r#"{"note":"\u0061","count":1}"#, r#"[1, "a"]"#] {
                assert_eq!(add(text).await?, Ok("2".to_owned()), "{text}");
            }
            for text in [r#"{"count": 2, "note": "a"}"#, r#"{"count": 1, "note": "a "}"#, "{"] {
                assert_eq!(add(text).await, Err(Error::IdempotencyKeyReused), "{text}");
            }
            for text in [r#"{"noise":1}"#, r#"{ "noise": 1 }"#] {
                node.1.key("ada").cast_json(JsonCast(json("fire", text))).idempotency_key("8").await?;
            }
            node.1.key("ada").fired().await
        };
        assert_eq!(sessions(&world).await?.on("n1", test).await??, 3);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_clients_watch_scan_and_calls_survive_a_restore_with_other_shards() {
    in_a_world(|world| async move {
        let file = Arc::<Mutex<Option<Vec<u8>>>>::default();
        let restored = Arc::clone(&file);
        let service = move |builder: Builder| {
            if let Some(file) = restored.lock().unwrap().take() {
                let (folder, settings) = (
                    Path::new("/data/durable"),
                    Settings::default().shards(8).without(durable::Rule::RestoreReadOnly),
                );
                storage::list(folder)
                    .unwrap()
                    .iter()
                    .for_each(|name| storage::remove(&folder.join(name)).unwrap());
                durable::restore(&file[..], Path::new("/data"), &"n1".parse().unwrap(), &settings, drop)
                    .unwrap();
            }
            async {
                let cluster = builder.start().await?;
                Ok((cluster.open_store(None, |store| store.shards(2)).await?, cluster))
            }
        };
        let _nodes = world.start(1, service).await?;
        let clients = world
            .start(1, |builder: clusterluck::client::Builder| async { Ok(builder.connect().await?) })
            .await?;
        let operator = world.clone();
        let test = move |client: Arc<Client>| async move {
            let (flags, keys) = (
                client.durable_store().registers::<u64>("flags"),
                Vec::from_iter((0..600).map(|key| format!("{key:03}"))),
            );
            let mut writes = tokio::task::JoinSet::new();
            keys.iter().for_each(|key| drop(writes.spawn(flags.set(key, 0).into_future())));
            assert!(writes.join_all().await.iter().all(Result::is_ok));
            let (mut watch, mut scan) = (flags.watch("").await?, flags.scan(""));
            let mut scanned = Vec::from_iter(scan.next().await?.map(|(key, _)| key));

            let backup = back_up(client.durable_store()).await?;
            *file.lock().unwrap() = Some(backup);
            operator.kill("n1");
            operator.restart("n1");
            tokio::time::sleep(SECOND).await;
            flags.set(&keys[0], 1).await?;
            while let Some((key, _)) = scan.next().await? {
                scanned.push(key);
            }
            assert_eq!(scanned, keys);
            assert_eq!(watch.next().await?, Change::Missed);
            let mut heard = BTreeSet::new();
            for key in &keys[..40] {
                flags.set(key, 2).await?;
            }
            while let Ok(change) = tokio::time::timeout(5 * SECOND, watch.next()).await {
                if let Change::Written { key, .. } = change? {
                    heard.insert(key);
                }
            }
            assert!(heard.iter().eq(&keys[..40]), "{heard:?}");
            Ok::<_, Error>(())
        };
        Ok(clients.on("c1", test).await??)
    });
}
