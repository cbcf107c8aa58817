//! `watch`: events as they happen, and over the death of the node that tells them.

use std::process::Stdio;

use rustix::process::Signal;
use serde_json::Value;
use testkit::Process;
use tokio::io::{AsyncBufReadExt, BufReader};

#[cfg(target_os = "linux")]
use crate::mounts;
use crate::support::{Place, eventually, in_time, line_of, running};

struct Watcher(Process);

impl Watcher {
    fn of(place: &Place, port: &str, more: &[&str]) -> Self {
        Self(running(place.towards(port).args(more).arg("watch")))
    }

    /// The next event of this name.
    async fn until(&mut self, event: &str) -> Value {
        loop {
            let data = line_of(&mut self.0, "watch").await;
            if data["event"] == event {
                return data;
            }
        }
    }

    /// An interrupt ends it with success.
    async fn interrupt(mut self) {
        self.0.signal(Signal::INT).unwrap();
        assert!(self.0.exited().await.success());
    }
}

#[tokio::test]
async fn a_watcher_outlives_the_node_and_says_so() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let mut watcher = Watcher::of(&place, &one.port, &[]);
    // It watches from now on, whenever that is: something happens until it says so.
    let changes = async {
        loop {
            one.change(&["update", "n1", "-w", "7"]).await;
            one.change(&["update", "n1", "-w", "8"]).await;
        }
    };
    let changed = tokio::select! {
        changed = watcher.until("ring_changed") => changed,
        () = changes => unreachable!("changes go on"),
    };
    assert_eq!(
        (&changed["details"]["nodes"], &changed["details"]["moved_percent"]),
        (&"1".into(), &"0.0".into())
    );

    let port = one.port.clone();
    one.signal(Signal::KILL);
    let lost = watcher.until("connection_lost").await;
    assert_eq!(lost["node"], "n1");
    let _again = place.node_at("n1", &port, &[]).await;
    watcher.until("connection_back").await;
    watcher.until("node_restarted").await;
    watcher.interrupt().await;
}

#[tokio::test]
async fn a_watcher_sees_a_member_go_down_and_come_back() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let met = format!("127.0.0.1:{}", one.port);
    let two = place.node("n2", &["--meet", &met]).await;
    let mut watcher = Watcher::of(&place, &one.port, &[]);
    let changes = async {
        loop {
            one.change(&["update", "n1", "-w", "7"]).await;
            one.change(&["update", "n1", "-w", "8"]).await;
        }
    };
    tokio::select! {
        _ = watcher.until("ring_changed") => {}
        () = changes => unreachable!("changes go on"),
    }
    eventually("they are members of one ring", async || {
        one.data(&["members"]).await.as_array().unwrap().iter().any(|member| member["id"] == "n2")
    })
    .await;
    two.signal(Signal::KILL);
    assert_eq!(watcher.until("member_down").await["node"], "n2");
    // Half of a ring is no majority.
    let minority = watcher.until("minority_partition").await;
    assert_eq!(
        (&minority["details"]["reachable"], &minority["details"]["members"]),
        (&"1".into(), &"2".into())
    );
    let _two = place.node("n2", &["--meet", &met]).await;
    assert_eq!(watcher.until("member_up").await["node"], "n2");
    watcher.interrupt().await;
}

#[tokio::test]
async fn a_watcher_whose_reader_is_gone_ends() {
    let place = Place::new();
    let one = place.node("n1", &[]).await;
    let mut child = place
        .towards(&one.port)
        .args(["--text", "watch"])
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    // Nothing happens that it could fail to print.
    drop(child.stdout.take());
    assert!(in_time(child.wait()).await.unwrap().success());
}

/// No signal ends the first process of a container that it does not listen for.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_watcher_that_is_a_containers_first_process_can_be_stopped() {
    if !mounts::are_allowed("the first process of a container").await {
        return;
    }
    let place = Place::new();
    let node = place.node("n1", &[]).await;
    let container = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child"];
    let mut command = place.binary_by(&container);
    command.args(["--text", "-p", &node.port, "--cookie-file"]).arg(place.cookie()).arg("watch");
    let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let line = in_time(lines.next_line()).await.unwrap().expect("it begins to watch");
    assert!(line.starts_with("watching `n1`"), "{line}");
    let outside = child.id().unwrap();
    let children = std::fs::read_to_string(format!("/proc/{outside}/task/{outside}/children")).unwrap();
    testkit::signal(children.trim().parse().unwrap(), Signal::TERM).unwrap();
    assert_eq!(in_time(child.wait()).await.unwrap().code(), Some(143));
}
