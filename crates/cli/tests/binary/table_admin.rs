//! `table drop`, `recreate`, `replicas` and `repair`, and a `table watch` across a restart.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::guide::from_runbooks;
use crate::support::{Place, eventually, line_of, running};

#[tokio::test]
async fn a_table_gets_another_replica_is_dropped_and_is_used_again() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people:1"]).await;
    let birch =
        place.node("birch", &["--table", "people:1", "--meet", &format!("127.0.0.1:{}", ash.port)]).await;
    eventually("both have replicas", async || {
        let compared = ash.run(&["table", "people", "compare"]).await;
        compared.success && compared.out.contains("birch")
    })
    .await;
    ash.change(&["table", "people", "set", "ada", "countess"]).await;

    assert_eq!(birch.data(&["table", "people", "replicas", "2"]).await, json!({"replicas": 2}));
    let compared = ash.data(&["table", "people", "compare"]).await;
    assert!(
        compared["copies"].as_array().unwrap().iter().all(|node| node["partitions"] == 1_024),
        "{compared}"
    );
    let repaired = ash.run(&["table", "people", "repair", "ada", "--remove"]).await;
    assert!(!repaired.success && repaired.out.contains("not claimed"), "{}", repaired.out);

    assert_eq!(ash.data(&["table", "people", "drop", "--yes"]).await, json!({"unreached": []}));
    let read = birch.run(&["table", "people", "get", "ada"]).await;
    assert!(!read.success && read.out.contains("was dropped"), "{}", read.out);
    birch.change(&["table", "people", "recreate"]).await;
    ash.change(&["table", "people", "set", "alan", "41"]).await;
    let keys = birch.data(&["table", "people", "scan"]).await;
    assert_eq!(keys, json!([{"row": "alan", "field": null, "values": [41]}]));
}

/// The runbook for a lost quorum.
#[tier::slow]
#[tokio::test]
async fn a_table_continues_from_its_last_replica_when_the_dead_members_are_removed() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people"]).await;
    let joining = ["--table", "people", "--meet", &format!("127.0.0.1:{}", ash.port)];
    let dead = [place.node("birch", &joining).await, place.node("cedar", &joining).await];
    for node in dead.iter().chain([&ash]) {
        eventually("the node is ready", async || node.run(&["ping", "--ready"]).await.success).await;
    }
    ash.change(&["table", "people", "set", "ada", "1815"]).await;
    let compare = from_runbooks("table <name> compare", &["people"]);
    eventually("all have it", async || ash.run(&compare).await.success).await;
    for node in dead {
        node.signal(Signal::KILL);
        node.ended().await;
    }

    let removed = ash.run(&["mremove", "birch", "cedar", "--force"]).await;
    let warning = "table `people` may lose acknowledged writes of up to 1 key";
    assert!(removed.success && removed.err.contains(warning), "{removed:?}");
    let new = place.node("dogwood", &joining).await;
    eventually("the new node is ready", async || new.run(&["ping", "--ready"]).await.success).await;
    let keys = new.data(&["table", "people", "scan"]).await;
    assert_eq!(keys, json!([{"row": "ada", "field": null, "values": [1815]}]));
    new.change(&["table", "people", "set", "alan", "1912"]).await;
}

#[tokio::test]
async fn a_watch_outlives_its_node_reports_the_gap_and_ends_with_a_drop() {
    let place = Place::new();
    let port = place.reserve_port();
    let ash = place.node_at("ash", &port, &["--table", "people"]).await;
    let mut watcher = running(place.towards(&ash.port).args(["table", "people", "watch"]));
    let mut until = async |wanted: Value| while line_of(&mut watcher, "table").await != wanted {};
    let writes = eventually("the watch has begun", async || {
        ash.change(&["table", "people", "set", "ada", "1"]).await;
        false
    });
    tokio::select! {
        () = writes => {}
        () = until(json!({"row": "ada", "field": null, "values": [1]})) => {}
    }

    ash.signal(Signal::KILL);
    ash.ended().await;
    let ash = place.node_at("ash", &port, &["--table", "people"]).await;
    until(json!({"missed": true})).await;
    ash.change(&["table", "people", "set", "ada", "2"]).await;
    until(json!({"row": "ada", "field": null, "values": [2]})).await;

    ash.data(&["table", "people", "drop", "--yes"]).await;
    assert_eq!(watcher.exited().await.code(), Some(1));
}
