//! The start of a node: its environment, its ready line, a stop before that, and nobody who reads what it says.

#[cfg(target_os = "linux")]
use std::io::Read;
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::json;
use tokio::process::Command;

#[cfg(target_os = "linux")]
use crate::node::{HEARS_HANG_UP, started_by};
use crate::support::{Place, eventually, finished, in_time};
#[cfg(target_os = "linux")]
use crate::terminal;

/// Manifests set what nobody has filled in.
#[tokio::test]
async fn a_variable_that_is_set_to_nothing_is_not_set() {
    let place = Place::new();
    let help = place.run(&["start", "--help"]).await.out;
    let words = help.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
    // An empty cookie is a mistake that is not passed over.
    let named = words.filter(|word| word.starts_with("CLUSTERLUCK_") && *word != "CLUSTERLUCK_COOKIE");
    let variables: Vec<&str> = named.chain(["CLUSTERLUCK_LOG"]).collect();
    assert!(variables.len() > 15, "{variables:?}");
    let mut command = place.binary();
    command.args(["--json", "start", "n1", "--listen", "127.0.0.1:0", "--stop-on-eof"]);
    command.envs(variables.iter().map(|variable| (variable, "")));
    let node = place.started("n1", command).await;
    let mut ping = place.binary();
    ping.args(["--text", "-p", &node.port, "ping"]).envs(variables.iter().map(|variable| (variable, "")));
    assert_eq!(finished(&mut ping).await.out, "pong from `n1`\n");
}

/// Files, templates and people leave blanks and ends of lines around a value, and empty items in a list.
#[tokio::test]
async fn flags_can_be_set_in_the_environment_as_templates_write_them() {
    let place = Place::new();
    let one = place.node("n0", &["--ring", "r"]).await;
    let seeds = format!("127.0.0.1:{}, localhost:{},", one.port, one.port);
    let cookie = place.cookie();
    for (before, after) in [("", ""), (" ", "\n"), ("\u{feff}", "\r\n")] {
        let values = [
            ("CLUSTERLUCK_ID", "n1"),
            ("CLUSTERLUCK_LISTEN", "127.0.0.1:0"),
            ("CLUSTERLUCK_RING", "r"),
            ("CLUSTERLUCK_DATA_DIR", place.path().to_str().unwrap()),
            ("CLUSTERLUCK_WEIGHT", "3"),
            ("CLUSTERLUCK_ZONE", "rack"),
            ("CLUSTERLUCK_TAGS", "a=1, b=2,"),
            ("CLUSTERLUCK_MEET", &seeds),
            ("CLUSTERLUCK_EXPECT", "2"),
            ("CLUSTERLUCK_METRICS_LISTEN", "127.0.0.1:0"),
            ("CLUSTERLUCK_LEAVE_ON_EXIT", "1"),
            ("CLUSTERLUCK_PACE", "wan"),
            // Switched off: what is left of it says nothing.
            ("CLUSTERLUCK_REMOVE_AFTER", ""),
            ("CLUSTERLUCK_REMOVE_MAX", "1"),
            ("CLUSTERLUCK_GRACE", "5s"),
            ("CLUSTERLUCK_COOKIE_FILE", cookie.to_str().unwrap()),
            ("CLUSTERLUCK_TIMEOUT", "5s"),
            ("CLUSTERLUCK_OUTPUT", "json"),
            ("CLUSTERLUCK_LOG", "info"),
        ];
        let mut command = place.binary();
        let written = values.map(|(name, value)| (name, format!("{before}{value}{after}")));
        command.args(["start", "--stop-on-eof"]).envs(written);
        let node = place.started("n1", command).await;
        eventually("they know each other", async || one.data(&["has", "n1"]).await == true).await;
        let members = one.data(&["members"]).await;
        let member = members.as_array().unwrap().iter().find(|member| member["id"] == "n1").unwrap();
        let said = ["weight", "zone", "tags"].map(|name| &member[name]);
        let meant = [json!(3), json!("rack"), json!({"a": "1", "b": "2"})];
        assert_eq!(said, meant.each_ref(), "{before:?} {after:?}");
        node.signal(Signal::TERM);
        assert!(node.ended().await.0);
    }
}

/// By then it answers, and others may know it.
#[tokio::test]
async fn a_node_that_is_stopped_while_it_looks_for_others_says_goodbye() {
    let place = Place::new();
    let gone = place.node("gone", &[]).await;
    let seed = format!("127.0.0.1:{}", gone.port);
    gone.signal(Signal::TERM);
    assert!(gone.ended().await.0);
    let mut command = place.binary();
    command.args(["--text", "start", "n1", "--listen", "127.0.0.1:0", "--meet", &seed, "--cookie-file"]);
    command.arg(place.cookie());
    let mut node = place.spawn("n1", "", command);
    node.says("no other node was reached").await;
    node.signal(Signal::TERM);
    node.process.line_with("stopped n1; it stays a member").await;
    assert_eq!(node.process.next_line().await, None);
    assert!(node.ended().await.0);
}

/// A pipe in the place of its state: nobody writes to it, as no disk answers that hangs.
#[tokio::test]
async fn an_interrupt_ends_a_node_that_cannot_start() {
    let place = Place::new();
    let data = place.path().join("data");
    std::fs::create_dir(&data).unwrap();
    let state = data.join("gossip.state");
    assert!(finished(Command::new("mkfifo").arg(&state)).await.success);
    let mut command = place.binary();
    command.args(["--text", "start", "n1", "--listen", "127.0.0.1:0", "--cookie-file"]).arg(place.cookie());
    let node = command.arg("--data-dir").arg(&data).stderr(Stdio::piped()).spawn().unwrap();
    eventually("the node has created its lock file", async || std::fs::read_dir(&data).unwrap().count() > 1)
        .await;
    testkit::signal(node.id().unwrap(), Signal::INT).unwrap();
    let output = in_time(node.wait_with_output()).await.unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert_eq!(output.stderr, b"error: `n1` was stopped during startup\n");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_node_whose_terminal_is_gone_stops_in_good_order() {
    let place = Place::new();
    let mut command = place.binary_by(HEARS_HANG_UP);
    command.args(["start", "n1", "--listen", "127.0.0.1:0", "--cookie-file"]).arg(place.cookie());
    let (mut user, mut node) = terminal::spawn(&mut command);
    let (mut shown, mut byte) = (Vec::new(), [0]);
    while !shown.ends_with(b"inspect") {
        user.read_exact(&mut byte).unwrap();
        shown.push(byte[0]);
    }
    drop(user);
    // The system says so only to the first process of a terminal's session, which this one is not.
    testkit::signal(node.id().unwrap(), Signal::HUP).unwrap();
    assert!(in_time(node.wait()).await.unwrap().success());
}

/// Its log fills the pipe, and nobody reads that.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_node_whose_log_nobody_reads_goes_on_and_stops_in_good_order() {
    let place = Place::new();
    let mut command = started_by(&place, &["env"], "n1");
    command.env("CLUSTERLUCK_LOG", "trace");
    let (log, written) = std::io::pipe().unwrap();
    let mut filler = written.try_clone().unwrap();
    // It ends when the reader is dropped.
    std::thread::spawn(move || std::io::copy(&mut std::io::repeat(b'\n'), &mut filler));
    let mut node = testkit::Process::spawn(command.as_std_mut().stderr(written)).unwrap();
    let port = node.next_document().await["data"]["port"].to_string();
    let ping =
        async || assert_eq!(finished(place.towards(&port).arg("ping")).await.document()["data"], "pong");
    let mut before = 0;
    eventually("the pipe takes no more", async || {
        ping().await;
        let unread = rustix::io::ioctl_fionread(&log).unwrap();
        std::mem::replace(&mut before, unread) == unread
    })
    .await;
    for _ in 0..10 {
        ping().await;
    }
    node.signal(Signal::TERM).unwrap();
    assert!(node.exited().await.success());
}

/// As where the secret has changed: an update of one node after the other has to stop there.
#[tokio::test]
async fn a_node_that_the_others_refuse_says_that_it_is_alone_and_is_not_ready() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let other = place.private_file("other", &"1".repeat(64)).display().to_string();
    let two =
        place.node("n2", &["--cookie-file", &other, "--meet", &format!("127.0.0.1:{}", one.port)]).await;
    assert!(two.ready["data"]["alone"].is_string(), "{}", two.ready);
    let ping = ["-p", &two.port, "--cookie-file", &other, "ping"];
    eventually("it is not ready, and says why", async || {
        let run = place.run(&[&ping[..], &["--ready"]].concat()).await;
        !run.success && run.failure().contains("the cookies differ: use the same cookie on all nodes")
    })
    .await;
    assert!(place.run(&ping).await.success);
}

#[tokio::test]
async fn what_is_ready_says_where_it_is() {
    let place = Place::new();
    let node = place.node("n1", &["--ring", "r"]).await;
    let data = &node.ready["data"];
    let said = json!({
        "id": "n1",
        "host": "127.0.0.1",
        "port": node.port.parse::<u16>().unwrap(),
        "listens_at": format!("127.0.0.1:{}", node.port),
        "ring": "r",
        "pid": node.process.id(),
        "metrics": null,
        "alone": null,
    });
    assert_eq!(*data, said);
}
