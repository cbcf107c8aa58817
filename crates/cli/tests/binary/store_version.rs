//! The version and the replication factor of the durable store, as an operator changes them.

use std::collections::BTreeSet;
use std::fs;

use serde_json::json;

use crate::support::{Place, Run, eventually, finished, in_time};
use crate::terminal::Terminal;

#[tokio::test]
async fn an_old_folder_fails_the_start_under_the_hold_and_opens_without_it() {
    let place = Place::new();
    let (data, golden) =
        (place.path().join("n1"), concat!(env!("CARGO_MANIFEST_DIR"), "/../clusterluck/tests/golden"));
    let folder = data.join("durable");
    fs::create_dir_all(&folder).unwrap();
    for name in ["journal.redb", "journal.wal", "state.redb"] {
        let packed = fs::read(format!("{golden}/0.1.2/{name}.zlib")).unwrap();
        fs::write(folder.join(name), miniz_oxide::inflate::decompress_to_vec_zlib(&packed).unwrap()).unwrap();
    }
    let files = || BTreeSet::from_iter(fs::read_dir(&folder).unwrap().map(|file| file.unwrap().file_name()));
    let (files_before, log_before) = (files(), fs::read(folder.join("journal.wal")).unwrap());
    let (data, cookie) = (data.display().to_string(), place.cookie().display().to_string());
    let store = ["--durable", "n1", "--data-dir", &data];
    let held = [
        "--json",
        "start",
        "n1",
        "--listen",
        "127.0.0.1:0",
        "--cookie-file",
        &cookie,
        "--hold-store-version",
    ];
    // The second start still finds version 1.
    for _ in 0..2 {
        let output = in_time(place.binary().args(held).args(store).output()).await.unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let cause = Run::from(output).failure();
        assert!(
            cause.contains("has version 1 of the store") && cause.contains("--hold-store-version"),
            "{cause}"
        );
        assert_eq!(files(), files_before);
        assert!(fs::read(folder.join("journal.wal")).unwrap() == log_before);
    }

    let node = place.node("n1", &store).await;
    eventually("the store serves at the current version", async || {
        let store = &node.run(&["durable"]).await.document()["data"];
        let shards = store["shards"].as_array();
        store["version"] == 6
            && shards.is_some_and(|shards| shards.iter().all(|shard| shard["serving"] == true))
    })
    .await;
    // The last key was only in the write-ahead log.
    for key in ["key 0", "late"] {
        let stored = node.data(&["durable", "get", "diaries", key]).await;
        assert!(stored["type"] == "diary@1", "{stored}");
    }
}

#[tier::slow]
#[tokio::test]
async fn a_new_store_has_the_previous_version_under_the_hold_and_the_factor_falls_only_when_confirmed() {
    let place = Place::new();
    let ports = [(); 3].map(|()| place.reserve_port());
    let start = async |id: &str, port: &str, more: &[&str]| {
        let (folder, meet) = (place.path().join(id).display().to_string(), format!("127.0.0.1:{}", ports[0]));
        let store = ["--durable", "ash", "--data-dir", &folder, "--meet", &meet, "--expect", "1"];
        place.node_at(id, port, &[&store, more].concat()).await
    };
    let ash = start("ash", &ports[0], &["--hold-store-version"]).await;
    let _others = (start("birch", &ports[1], &[]).await, start("cedar", &ports[2], &[]).await);
    let shows = async |port: &str, expected| {
        let shown = finished(place.towards(port).arg("durable")).await.document();
        json!([shown["data"]["version"], shown["data"]["outdated"]]) == expected
    };
    eventually("ash holds the version", async || shows(&ports[1], json!([5, ["ash"]])).await).await;

    for (switch, grows) in [("on", true), ("off", false)] {
        assert_eq!(ash.data(&["durable", "grow", switch]).await, json!({"grows": grows}));
        eventually("each shard shows it", async || {
            let store = ash.data(&["durable"]).await;
            store["shards"].as_array().unwrap().iter().all(|shard| shard["grows"] == grows)
        })
        .await;
    }
    for (factor, reason) in [("1", "add --yes"), ("2", "1, 3, 5"), ("5", "add members first")] {
        let refusal = ash.run(&["durable", "replication-factor", factor]).await.failure();
        assert!(refusal.contains(reason), "{refusal}");
    }
    for (answer, factor) in [("no\n", 3), ("yes\n", 1)] {
        let mut terminal =
            Terminal::run(place.towards(&ports[0]).args(["durable", "replication-factor", "1"]));
        terminal.until("type `yes`").await;
        terminal.type_in(answer);
        let (shown, has_succeeded) = terminal.ended().await;
        assert_eq!(has_succeeded, factor == 1, "{shown}");
        assert_eq!(ash.data(&["durable"]).await["copies"], factor);
    }
    assert_eq!(ash.data(&["durable", "replication-factor", "3"]).await, json!({"replication_factor": 3}));
    let store = ash.data(&["durable"]).await;
    let mut shards = store["shards"].as_array().unwrap().iter();
    assert!(shards.all(|shard| shard["replicas"].as_array().unwrap().len() == 3), "{store}");
}
