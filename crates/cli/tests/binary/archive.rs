//! The runbooks of continuous backup on real processes, with a split in the middle.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clusterluck::host::time_of_day;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::guide::from_runbooks;
use crate::support::{Node, Place, eventually, finished};
use crate::terminal::Terminal;

async fn start<'a>(place: &'a Place, folder: &str, more: &[&str]) -> Node<'a> {
    let store = ["--durable", "ash", "--data-dir", folder, "--demo-accounts"];
    place.node("ash", &[&store, more].concat()).await
}

/// Returns the balance.
async fn deposit(node: &Node<'_>, key: &str, cents: u32) -> Value {
    let message = json!({"cents": cents}).to_string();
    node.data(&["call", "accounts", "deposit", &message, "--key", key, "--timeout", "60s"]).await["cents"]
        .take()
}

async fn balance(node: &Node<'_>, key: &str) -> Value {
    node.data(&["durable", "get", "accounts", key]).await["state"]["cents"].take()
}

/// Deletes the last segment but one of shard 0.
fn lose_a_segment(archive: &Path) {
    let sorted = |folder: &Path| {
        let mut paths: Vec<PathBuf> =
            fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        paths
    };
    let shard = sorted(archive).into_iter().find(|path| path.is_dir()).unwrap();
    let objects = sorted(&shard);
    fs::remove_file(&objects[objects.len() - 2]).unwrap();
}

fn typed(time: SystemTime) -> String {
    humantime::format_rfc3339_millis(time).to_string()
}

#[tier::slow]
#[tokio::test]
async fn an_operator_undoes_a_bad_deploy_and_restores_the_store_after_the_loss_of_all_disks() {
    let place = Place::new();
    let [data, archive, copy] =
        ["data", "archive", "copy"].map(|name| place.path().join(name).display().to_string());
    fs::create_dir(&archive).unwrap();
    let node = start(&place, &data, &["--archive", &archive]).await;
    let list = from_runbooks("durable archive <location>", &[&archive]);
    let is_archived = async |time: &str| {
        let listed = place.run(&list).await.document();
        listed["data"]["periods"][0]["until"].as_str().is_some_and(|until| until >= time)
    };
    eventually("the archive has begun", async || is_archived("").await).await;
    for key in ["acme/ada", "acme/bob", "other"] {
        deposit(&node, key, 5).await;
    }
    let good = typed(time_of_day());
    assert_eq!(node.data(&["durable", "split", "0", "--yes"]).await, json!({"shard": 0, "child": 16}));
    assert_eq!(node.data(&["durable"]).await["shards"][16]["depth"], 5);
    for key in ["acme/ada", "other"] {
        assert_eq!(deposit(&node, key, 495).await, 500);
    }

    let past = node
        .data(&from_runbooks("durable get <kind> <key> --at <time>", &["accounts", "acme/ada", &good]))
        .await;
    assert_eq!((&past["state"]["cents"], &past["time"]), (&json!(5), &json!(good)));
    let values = ["accounts", "acme/", &good];
    let dry_run = node
        .data(&from_runbooks("durable put-back <kind> --prefix <prefix> --at <time> --dry-run", &values))
        .await;
    assert_eq!((&dry_run["changed"], &dry_run["unchanged"]), (&json!(1), &json!(1)));
    assert_eq!(dry_run["differences"][0], json!({"key": "acme/ada", "path": "cents", "now": 500, "then": 5}));
    let put_back = from_runbooks("durable put-back <kind> --prefix <prefix> --at <time>", &values);
    assert!(node.run(&put_back).await.failure().contains("add --yes"));
    assert_eq!(balance(&node, "acme/ada").await, 500);
    let mut terminal = Terminal::run(place.towards(&node.port).args(&put_back));
    terminal.until("type `yes`").await;
    terminal.type_in("yes\n");
    assert!(terminal.ended().await.1);
    assert_eq!([balance(&node, "acme/ada").await, balance(&node, "other").await], [5, 500]);

    for (arguments, reason) in [
        (["accounts", "ada", "--at", "2001-01-01"], "the nearest point that works is"),
        (["acounts", "ada", "--at", &good], "it has `accounts`"),
    ] {
        let refusal = node.run(&[&["durable", "put-back"], &arguments[..]].concat()).await.failure();
        assert!(refusal.contains(reason), "{refusal}");
    }
    let last = typed(time_of_day());
    deposit(&node, "later", 1).await;
    eventually("the archive has all writes", async || is_archived(&last).await).await;
    node.signal(Signal::KILL);
    node.ended().await;

    let verified = place.run(&from_runbooks("durable archive <location> --verify", &[&archive])).await;
    assert!(verified.success && verified.document()["data"]["damaged"] == json!([]), "{verified:?}");
    let [in_place, restore] = [&data, &copy].map(|folder| {
        from_runbooks(
            "durable restore --archive <location> --node <id> --data-dir <folder>",
            &[&archive, "ash", folder],
        )
    });
    assert!(place.run(&in_place).await.failure().contains("already has"));
    let empty = start(&place, &copy, &["--archive", &archive]).await;
    let names_restore =
        async || empty.run(&["ping", "--ready"]).await.failure().contains("durable restore --archive");
    eventually("it names the restore", names_restore).await;
    assert!(place.run(&restore).await.failure().contains("already has"), "the node is running");
    empty.signal(Signal::KILL);
    empty.ended().await;
    let restored = place.run(&restore).await.document();
    assert_eq!(
        (&restored["data"]["shards"], &restored["data"]["read_only"]),
        (&json!(17), &json!(true)),
        "{restored}"
    );
    let node = start(&place, &copy, &[]).await;
    eventually("it serves", async || node.run(&["durable", "keys", "accounts"]).await.success).await;
    assert_eq!([balance(&node, "acme/ada").await, balance(&node, "other").await], [5, 500]);
    let refusal =
        node.run(&["call", "accounts", "deposit", r#"{"cents": 1}"#, "--key", "other"]).await.failure();
    assert!(refusal.contains("for reading only"), "{refusal}");
    let writable = from_runbooks("durable writable", &[]);
    assert_eq!(node.data(&[&writable[..], &["--yes"]].concat()).await, json!({"writable": true}));
    assert_eq!(deposit(&node, "other", 1).await, 501);

    lose_a_segment(Path::new(&archive));
    let verified = place.run(&["durable", "archive", &archive, "--verify"]).await;
    assert!(!verified.success && verified.document()["data"]["complete"] == false, "{verified:?}");
}

#[tier::slow]
#[tokio::test]
async fn a_node_without_its_mount_begins_an_archive_only_on_command() {
    let place = Place::new();
    let [data, archive] = ["data", "archive"].map(|name| place.path().join(name).display().to_string());
    fs::create_dir(&archive).unwrap();
    let has_point = async || place.run(&["durable", "archive", &archive]).await.success;
    let node = start(&place, &data, &["--archive", &archive]).await;
    eventually("the archive has begun", async || has_point().await).await;
    node.signal(Signal::KILL);
    node.ended().await;
    fs::rename(&archive, place.path().join("unmounted")).unwrap();

    let node = start(&place, &data, &["--archive", &archive]).await;
    deposit(&node, "ada", 5).await;
    eventually("it is reported", async || node.run(&["doctor"]).await.out.contains("switch-archive")).await;
    assert!(!Path::new(&archive).exists());
    let switch = from_runbooks("durable switch-archive", &[]);
    let switched = node.data(&[&switch[..], &["--yes"]].concat()).await;
    assert_eq!(switched, json!({"switched": true, "archive": archive}));
    eventually("the new archive has begun", async || has_point().await).await;
}

#[tokio::test]
async fn a_mistaken_archive_is_refused_without_its_secret() {
    let place = Place::new();
    let url = "s3://key:hunter2@bucket/shop";
    let mut start = place.binary();
    start.args(["start", "ash", "--durable", "ash", "--data-dir", "data"]).env("CLUSTERLUCK_ARCHIVE", url);
    for run in [place.run(&["durable", "archive", url]).await, finished(&mut start).await] {
        let shown = run.out + &run.err;
        assert!(!run.success && shown.contains("`AWS_` variables") && !shown.contains("hunter2"), "{shown}");
    }
}
