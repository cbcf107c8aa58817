//! The folder and the backup of release 0.1.2 open whole.
//!
//! Commit 6fd11cb wrote `golden/0.1.2` on the node `n1`, with four shards and the server below, whose `note` failed for the line
//! "failing". The process exited without a shutdown, so its last writes are only in the journal, and one message is in an outbox.
//! The backup was taken just before that message was sent.

use std::path::Path;
use std::time::Duration;

use clusterluck::durable::{self, Error, Settings, Version};
use clusterluck::genserver::JsonRequest;
use clusterluck::prelude::*;
use clusterluck::sim::{self, SECOND, World};

use super::one_seed::in_a_world;
use crate::kinds::serve;

#[derive(Default, Serialize, Deserialize, Wire)]
struct Diary {
    lines: Vec<String>,
}

#[clusterluck::server]
impl Diary {
    async fn append(&mut self, line: String) -> usize {
        self.lines.push(line);
        self.lines.len()
    }

    async fn lines(&self) -> Vec<String> {
        self.lines.clone()
    }

    #[cast]
    async fn note(&mut self, line: String) {
        self.lines.push(line);
    }
}

const FOLDER: [(&str, &[u8]); 3] = [
    ("journal.redb", include_bytes!("../../golden/0.1.2/journal.redb.zlib")),
    ("journal.wal", include_bytes!("../../golden/0.1.2/journal.wal.zlib")),
    ("state.redb", include_bytes!("../../golden/0.1.2/state.redb.zlib")),
];
const BACKUP: &[u8] = include_bytes!("../../golden/0.1.2/durable.backup");

#[test]
fn a_folder_of_0_1_2_opens_whole() {
    let unpack = || {
        let folder = Path::new("/data/durable");
        storage::create_dir_all(folder).unwrap();
        for (name, file) in FOLDER {
            let file = miniz_oxide::inflate::decompress_to_vec_zlib(file).unwrap();
            storage::write_new(&folder.join(name), &file).unwrap();
        }
    };
    in_a_world(move |world| check(world, unpack, &["from the outbox"]));
}

#[test]
fn a_backup_of_0_1_2_restores_whole() {
    let restore = || {
        let (node, settings) =
            ("n1".parse().unwrap(), Settings::default().shards(2).without(durable::Rule::RestoreReadOnly));
        let contents = durable::restore(BACKUP, Path::new("/data"), &node, &settings, drop).unwrap();
        assert_eq!((contents.keys, contents.reminders, contents.messages), (23, 4, 3));
    };
    in_a_world(move |world| check(world, restore, &[]));
}

async fn check(world: World, prepare: fn(), sent_last: &'static [&'static str]) -> sim::Result {
    let service = move |builder: Builder| async move {
        if !storage::exists(Path::new("/data/durable/state.redb")) {
            prepare();
        }
        let cluster = builder.start().await?;
        let store = cluster.open_store(None, |same| same).await?;
        let diaries = serve(&cluster, "diaries", |_: &str| Diary::default())?;
        store.ready(30 * SECOND).await?;
        Ok((cluster, store, diaries))
    };
    let nodes = world.start(1, service).await?;
    // The upgraded files pass a scrub, and open again after a power loss.
    world.run_for(70 * SECOND).await;
    let status = nodes.on("n1", |node| async move { node.1.status().unwrap() }).await?;
    assert!(status.version == 6 && status.disk.scrub_passes > 0 && status.problems.is_empty(), "{status:?}");
    world.crash("n1");
    world.restart("n1");
    world.run_for(5 * SECOND).await;
    let stored = nodes.on("n1", move |node| async move {
        let (_, store, diaries) = &*node;
        for n in 0..20 {
            assert_eq!(diaries.key(format!("key {n}")).lines().await?, [format!("line {n}")]);
        }
        assert_eq!(diaries.key("late").lines().await?, ["only in the journal"]);
        assert_eq!(diaries.key("addressee").lines().await?, sent_last);
        assert_eq!(diaries.key("blocked").lines().await?, ["failing", "second", "third"]);
        assert_eq!(diaries.key("reminded").lines().await?, ["failing"]);
        let flag = store.registers::<String>("flags").get("mode").await?;
        assert_eq!((flag.version(), flag.into_value()), (Version(5), Some("strict".to_owned())));
        check_receipts(&diaries.key("receipts")).await
    });
    stored.await??;

    // The three other reminders are due by 1 January 2070.
    world.set_clock_ahead("n1", Duration::from_secs(41 * 365 * 86_400));
    world.run_for(10 * SECOND).await;
    let reminded = nodes.on("n1", |node| async move { node.2.key("reminded").lines().await }).await??;
    assert_eq!(reminded, ["failing", "interval", "cron", "once"]);
    Ok(())
}

async fn check_receipts(diary: &DurableAddr<Diary>) -> Result<(), Error> {
    assert_eq!(diary.append("typed".into()).idempotency_key("typed").await?, 1);
    let json = JsonRequest { tag: "append".into(), version: None, text: r#"{"line": "json"}"#.into() };
    assert_eq!(diary.call_json(json).idempotency_key("json").await?, Ok("2".to_owned()));
    diary.note("cast".into()).idempotency_key("cast").await?;
    assert_eq!(diary.append("other".into()).idempotency_key("typed").await, Err(Error::IdempotencyKeyReused));
    assert_eq!(diary.lines().await?, ["typed", "json", "cast"]);
    Ok(())
}
