//! The files that commands read and write: as editors save them, with costly contents, and when the command is interrupted.

use std::fs::{self, File};
use std::process::Stdio;

use clusterluck::netkernel::Cookie;
use rustix::process::Signal;
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::support::{Place, Run, finished, in_time};

fn towards(place: &Place, port: &str, arguments: &[&str]) -> Command {
    let mut command = place.binary();
    command.args(["-p", port, "--cookie-file"]).arg(place.cookie()).args(arguments).current_dir(place.path());
    command
}

/// Runs a command with this content in the file `input`, and on standard input.
async fn given(place: &Place, port: &str, arguments: &[&str], content: &[u8]) -> Run {
    let path = place.path().join("input");
    fs::write(&path, content).unwrap();
    finished(towards(place, port, arguments).stdin(File::open(path).unwrap())).await
}

#[tokio::test]
async fn every_text_input_may_have_a_mark_crlf_and_utf_16() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "t"]).await;
    let cookie = Cookie::generate().unwrap().reveal();
    assert!(
        finished(&mut towards(&place, &ash.port, &["ring", "plan", "--update", "ash=7", "-o", "plan"]))
            .await
            .success
    );
    let plan = fs::read_to_string(place.path().join("plan")).unwrap();
    for (arguments, text) in [
        (&[][..], "ping\nhas ash\n"),
        (&["table", "t", "import", "input"], "{\"row\":\"caf\u{e9}\",\"values\":[1]}\n"),
        (&["table", "t", "set", "key", "-"], "{\n\"a\": 1}\n"),
        (&["ring", "commit", "input"], &plan),
        (&["proxy", "a", "b"], "cut a | b\nheal\n"),
        (&["keys", "add", "-"], &cookie),
    ] {
        let text = format!("\u{feff}{}", text.replace('\n', "\r\n"));
        for content in [text.encode_utf16().flat_map(u16::to_be_bytes).collect(), text.into_bytes()] {
            let run = given(&place, &ash.port, arguments, &content).await;
            assert!(run.success, "{arguments:?}: {run:?}");
        }
    }
    assert_eq!(ash.data(&["table", "t", "get", "caf\u{e9}"]).await[0]["values"], json!([1]));
}

/// Normalising it would change the cookie of a running cluster.
#[tokio::test]
async fn a_passphrase_that_editors_may_save_differently_causes_a_warning() {
    let place = Place::new();
    let passphrase = place.private_file("passphrase", "violet anchor\u{a0}pepper tundra mosaic velcro\n");
    let run = finished(place.binary().args(["cookie", "new", "--passphrase-file"]).arg(passphrase)).await;
    assert!(run.success && run.err.contains("not one line of ASCII"), "{run:?}");
}

#[tokio::test]
async fn an_import_of_too_many_concurrent_values_is_rejected_before_anything_is_written() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "t"]).await;
    let lines = [json!({"row": "first", "values": [1]}), json!({"row": "ids", "values": vec![1; 1_025]})];
    let lines = lines.map(|line| format!("{line}\n")).concat();
    let failure =
        given(&place, &ash.port, &["table", "t", "import", "input"], lines.as_bytes()).await.failure();
    for part in
        ["nothing was written", "line 2: the key has 1025 concurrent values", "`backup` and `restore`"]
    {
        assert!(failure.contains(part), "{failure}");
    }
    assert_eq!(ash.data(&["table", "t", "scan"]).await, json!([]));
}

#[tokio::test]
async fn the_last_of_many_lines_for_a_key_wins_within_and_across_batches() {
    let place = Place::new();
    let ash = place.node("ash", &["--table", "t"]).await;
    let lines: String =
        (0..2_100).map(|value| format!("{}\n", json!({"row": "key", "values": [value]}))).collect();
    let run = given(&place, &ash.port, &["table", "t", "import", "input"], lines.as_bytes()).await;
    assert_eq!(run.document()["data"]["keys"], 2_100);
    assert_eq!(ash.data(&["table", "t", "get", "key"]).await[0]["values"], json!([2_099]));
}

#[tier::slow]
#[tokio::test]
async fn an_interrupted_backup_leaves_no_file_and_the_next_one_runs() {
    let place = Place::new();
    let [data, backups] = ["data", "backups"].map(|name| place.path().join(name));
    fs::create_dir(&backups).unwrap();
    let ash =
        place.node("ash", &["--durable", "ash", "--table", "t", "--data-dir", data.to_str().unwrap()]).await;
    let client = clusterluck::Client::builder().cookie_file(place.cookie());
    let client = client.seed(format!("127.0.0.1:{}", ash.port)).connect().await.unwrap();
    let (value, patience) = ("x".repeat(4 * RELAYED_BYTES as usize), std::time::Duration::from_secs(100));
    client.durable_store().ready(patience).await.unwrap();
    client
        .durable_store()
        .registers::<String>("texts")
        .set("key", value.clone())
        .timeout(patience)
        .await
        .unwrap();
    ash.change(&["table", "t", "set", "key", &value]).await;

    for backup in [&["table", "t", "backup", "backups/table"][..], &["durable", "backup", "backups/store"]] {
        for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
            interrupt(&place, &ash.port, backup, signal).await;
            let left: Vec<_> =
                fs::read_dir(&backups).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            // Only Linux has files without a name.
            let is_temporary = |name: &std::ffi::OsString| {
                cfg!(not(target_os = "linux")) && name.as_encoded_bytes()[0] == b'.'
            };
            assert!(left.iter().all(is_temporary), "{backup:?}, {signal:?}: {left:?}");
            let next = finished(&mut towards(&place, &ash.port, backup)).await;
            assert_eq!(next.document()["data"]["keys"], 1, "{next:?}");
            fs::remove_file(place.path().join(backup[backup.len() - 1])).unwrap();
        }
    }
}

/// Signals the command while it waits for the rest of a large answer, which a relay holds back.
async fn interrupt(place: &Place, port: &str, arguments: &[&str], signal: Signal) {
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut command = towards(place, &relay.local_addr().unwrap().port().to_string(), arguments);
    let mut child = command.stdout(Stdio::null()).spawn().unwrap();
    let (mut of_command, _) = in_time(relay.accept()).await.unwrap();
    let mut of_node = TcpStream::connect(format!("127.0.0.1:{port}")).await.unwrap();
    let ((mut requests, mut to_command), (answers, mut to_node)) = (of_command.split(), of_node.split());
    let mut answers = answers.take(RELAYED_BYTES);
    tokio::select! {
        _ = tokio::io::copy(&mut requests, &mut to_node) => panic!("{arguments:?} has ended by itself"),
        relayed = in_time(tokio::io::copy(&mut answers, &mut to_command)) => assert_eq!(relayed.unwrap(), RELAYED_BYTES),
    }
    testkit::signal(child.id().unwrap(), signal).unwrap();
    // In a background job SIGINT is ignored. The lost connection then ends the command.
    drop((of_command, relay));
    assert!(!in_time(child.wait()).await.unwrap().success());
}

/// More than a handshake takes.
const RELAYED_BYTES: u64 = 8 << 10;
