//! Tables on nodes in processes of their own: killed, with a damaged file, and on a full disk.

use std::fs::File;
use std::io::Write;

use serde_json::{Value, json};

use crate::mounts;
use crate::support::{Node, Place, eventually, line_of, running};

async fn node<'a>(place: &'a Place, id: &str, seed: Option<&Node<'_>>) -> Node<'a> {
    let data = place.path().join(id).display().to_string();
    let seed = seed.map(|node| format!("127.0.0.1:{}", node.port));
    let meet = seed.as_ref().map_or(vec![], |seed| vec!["--meet", seed]);
    place.node(id, &[&["--table", "people", "--data-dir", &data], &meet[..]].concat()).await
}

fn entry(row: &str, value: &Value) -> Value {
    json!({"row": row, "field": null, "values": [value]})
}

async fn are_equal(node: &Node<'_>) -> bool {
    node.run(&["table", "people", "compare"]).await.success
}

#[tokio::test]
async fn what_a_killed_node_held_is_at_the_others_and_on_its_disk() {
    let place = Place::new();
    let ash = node(&place, "ash", None).await;
    let birch = node(&place, "birch", Some(&ash)).await;
    let mut cedar = node(&place, "cedar", Some(&ash)).await;
    eventually("all hold the table", async || {
        let info = ash.data(&["info"]).await;
        info["members"] == 3 && are_equal(&ash).await
    })
    .await;
    cedar.change(&["table", "people", "set", "ada", r#"{"born": 1815}"#]).await;
    birch.change(&["table", "people", "set", "ada", "ada@example.org", "--field", "email"]).await;
    cedar.change(&["table", "people", "set", "bob", "butcher"]).await;
    cedar.process.kill();

    let ada = ash.data(&["table", "people", "get", "ada"]).await;
    let email = json!({"row": "ada", "field": "email", "values": ["ada@example.org"]});
    assert_eq!(ada, json!([entry("ada", &json!({"born": 1815})), email]));
    birch.change(&["table", "people", "del", "bob"]).await;
    let gone = ash.run(&["table", "people", "get", "bob"]).await;
    assert!(!gone.success && gone.document()["data"] == json!([]), "{gone:?}");

    let cedar = node(&place, "cedar", Some(&ash)).await;
    eventually("the copies are equal again", async || are_equal(&cedar).await).await;
    // A scan makes a thousand requests, which takes its time on a busy machine.
    let all = cedar.data(&["table", "people", "scan", "--timeout", "60s"]).await;
    assert_eq!(all, ada);
    // The statistics of a table are up to a second old.
    eventually("the removed key is not counted", async || {
        cedar.data(&["info"]).await["tables"][0]["keys"] == 2
    })
    .await;
    assert_eq!(cedar.data(&["info"]).await["tables"][0]["type"], "json");
    let servers = cedar.data(&["servers"]).await;
    let people = servers.as_array().unwrap().iter().find(|server| server["name"] == "people").unwrap();
    assert_eq!(people["table"]["keys"], 2, "{servers}");
    let metrics = cedar.data(&["metrics"]).await;
    let keys = metrics.as_array().unwrap().iter().find(|metric| metric["name"] == "clusterluck_table_keys");
    assert_eq!(keys.unwrap()["samples"][0]["value"].as_f64(), Some(2.0), "{metrics}");
}

#[tokio::test]
async fn a_scan_shows_whole_keys_and_says_that_there_are_more() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people"]).await;
    let rows = [1, 2].map(|last| format!("session:123e4567-e89b-12d3-a456-42661417400{last}"));
    for row in &rows {
        ash.change(&["table", "people", "set", row, "1"]).await;
    }
    let all = ash.run(&["--text", "table", "people", "scan", "--timeout", "60s"]).await;
    assert!(rows.iter().all(|row| all.out.contains(row)) && all.err.is_empty(), "{all:?}");
    let some = ash.run(&["table", "people", "scan", "--max", "1", "--timeout", "60s"]).await;
    assert_eq!(some.document()["data"].as_array().unwrap().len(), 1);
    assert!(some.err.contains("there are more keys"), "{some:?}");
}

#[tokio::test]
async fn a_watch_shows_a_value_and_that_its_time_is_over() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "people"]).await;
    let mut watcher = running(place.towards(&ash.port).args(["table", "people", "watch", "a"]));
    let mut next = async || line_of(&mut watcher, "table").await;
    // A watch prints nothing when it begins.
    let writes = eventually("the watch has begun", async || {
        ash.change(&["table", "people", "set", "bob", "butcher"]).await;
        ash.change(&["table", "people", "set", "ada", "countess"]).await;
        false
    });
    tokio::select! {
        () = writes => {}
        change = next() => assert_eq!(change, entry("ada", &json!("countess"))),
    }
    ash.change(&["table", "people", "set", "alan", "41", "--expires-in", "100ms"]).await;
    while next().await != json!({"row": "alan", "field": null, "values": []}) {}
}

#[tokio::test]
async fn a_node_says_why_the_system_refuses_a_table() {
    let place = Place::new();
    std::fs::create_dir_all(place.path().join("ash").join("tables").join("people.table")).unwrap();
    let mut ash = node(&place, "ash", None).await;
    ash.end_input();
    let (_, log) = ash.ended().await;
    assert!(log.contains("people.table: Is a directory"), "{log}");
}

#[tokio::test]
async fn a_node_goes_on_without_a_table_that_it_cannot_open_and_retries() {
    let place = Place::new();
    let mut ash = node(&place, "ash", None).await;
    ash.change(&["table", "people", "set", "ada", "countess"]).await;
    ash.end_input();
    assert!(ash.ended().await.0);
    let file = place.path().join("ash").join("tables").join("people.table");
    let mut bytes = std::fs::read(&file).unwrap();
    let at = bytes.windows(8).position(|found| found == b"countess").expect("the value is in the file");
    bytes[at] ^= 1;
    std::fs::write(&file, &bytes).unwrap();

    let mut ash = node(&place, "ash", None).await;
    ash.says("opening has failed; retrying").await;
    ash.assert_unharmed().await;
    let failure = ash.run(&["table", "people", "get", "ada"]).await.failure();
    assert_eq!(failure, "this node has no table `people` open; it has: none");
    assert_eq!(std::fs::read(&file).unwrap(), bytes, "the file is as it was");

    bytes[at] ^= 1;
    let repaired = file.with_extension("repaired");
    std::fs::write(&repaired, &bytes).unwrap();
    std::fs::rename(repaired, file).unwrap();
    ash.says("opening has succeeded").await;
    assert!(ash.data(&["table", "people", "get", "ada"]).await.to_string().contains("countess"));
}

#[tokio::test]
async fn a_full_disk_refuses_writes_and_reads_go_on() {
    if !mounts::are_allowed("a full disk").await {
        return;
    }
    let place = Place::new();
    let data = place.path().join("data");
    std::fs::create_dir_all(&data).unwrap();
    let (cookie, folder) = (place.cookie().display().to_string(), data.display().to_string());
    let start = ["--json", "start", "ash", "--listen", "127.0.0.1:0", "--stop-on-eof", "--table", "people"];
    let more = ["--cookie-file", &cookie, "--data-dir", &folder];
    let mount = ["-t", "tmpfs", "-o", "size=8m", "tmpfs", &folder];
    let ash = place.started("ash", mounts::with_mount(&place, &mount, &[&start[..], &more].concat())).await;
    ash.change(&["table", "people", "set", "ada", "countess"]).await;

    // The disk as the node sees it.
    let seen = format!("/proc/{}/root{}", ash.process.id(), data.join("ballast").display());
    let mut ballast = File::create(&seen).unwrap();
    while ballast.write_all(&[0; 4_096]).is_ok() {}
    let large = "x".repeat(100_000);
    let mut failure = None;
    for number in 0..100 {
        let run = ash.run(&["table", "people", "set", &format!("large:{number}"), &large]).await;
        if !run.success {
            failure = Some((number, run.failure()));
            break;
        }
    }
    let (number, failure) = failure.expect("the file cannot grow");
    assert!(failure.ends_with("its disk is full or has failed; nothing was changed"), "{failure}");
    let refused = format!("large:{number}");
    assert_eq!(ash.data(&["table", "people", "get", "ada"]).await[0], entry("ada", &json!("countess")));
    assert!(!ash.run(&["table", "people", "get", &refused]).await.success);

    drop(ballast);
    std::fs::remove_file(&seen).unwrap();
    ash.change(&["table", "people", "set", &refused, &large]).await;
}

#[tokio::test]
async fn a_table_or_a_voter_without_a_data_directory_fails_the_start() {
    let place = Place::new();
    let cookie = place.cookie().display().to_string();
    for layer in [["--table", "people"], ["--locks", "ash"]] {
        let start = ["--cookie-file", &cookie, "start", "ash", "--listen", "127.0.0.1:0", "--stop-on-eof"];
        let failure = place.run(&[&start[..], &layer].concat()).await.failure();
        assert!(failure.contains("--data-dir") && failure.contains("--in-memory"), "{failure}");
    }
}
