//! Signals for a container's process 1, which loses those that it has no handler for.

use std::future::pending;
use std::process::Stdio;
use std::time::Duration;

use clusterluck::app::prelude::*;
use rustix::process::Signal;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;
use tokio::signal::unix::{SignalKind, signal};

use crate::mounts;
use crate::service::slow_store;
use crate::support::{Place, eventually, in_time};

/// Signals the container's process 1, and returns its exit code.
async fn stop(mut container: Child, signal: Signal) -> Option<i32> {
    let outside = container.id().unwrap();
    let children = std::fs::read_to_string(format!("/proc/{outside}/task/{outside}/children")).unwrap();
    testkit::signal(children.trim().parse().unwrap(), signal).unwrap();
    in_time(container.wait()).await.unwrap().code()
}

async fn program(behaviour: &str) {
    let listen = || signal(SignalKind::terminate()).unwrap();
    let early = (behaviour == "listens first").then(listen);
    let node = Cluster::builder("n1").cookie(Cookie::generate().unwrap()).start().await.unwrap();
    if matches!(behaviour, "runs" | "runs again") {
        assert!(tokio::time::timeout(Duration::ZERO, node.run_until_signal()).await.is_err());
    }
    let own = early.or_else(|| matches!(behaviour, "listens later" | "runs again").then(listen));
    println!("{STARTED}");
    if let Some(mut own) = own {
        own.recv().await;
    }
    match behaviour {
        "waits" => pending().await,
        "blocks" => loop {
            std::thread::park();
        },
        "runs" | "runs again" => node.run_until_signal().await.unwrap(),
        _ => drop(node.shutdown(Duration::from_secs(5)).await),
    }
}

#[tokio::test]
async fn a_signal_ends_a_program_unless_that_handles_it() {
    if let Ok(behaviour) = std::env::var(PROGRAM) {
        return program(&behaviour).await;
    }
    if !mounts::are_allowed("the first process of a container").await {
        return;
    }
    let place = Place::new();
    for (behaviour, signal, code) in [
        ("waits", Signal::TERM, 143),
        ("waits", Signal::INT, 130),
        ("blocks", Signal::TERM, 143),
        ("listens first", Signal::TERM, 0),
        ("listens later", Signal::TERM, 0),
        ("listens later", Signal::INT, 130),
        ("runs", Signal::TERM, 0),
        ("runs again", Signal::TERM, 0),
    ] {
        let mut command = place.command(&CONTAINER);
        command.args(testkit::this_test("first_process::a_signal_ends_a_program_unless_that_handles_it"));
        let mut container = command.env(PROGRAM, behaviour).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(container.stdout.take().unwrap()).lines();
        while !in_time(lines.next_line()).await.unwrap().unwrap().ends_with(STARTED) {}
        assert_eq!(stop(container, signal).await, Some(code), "it {behaviour}, and gets {signal:?}");
    }
}

#[tokio::test]
async fn sigterm_ends_a_node_that_verifies_its_files() {
    if let Ok(folder) = std::env::var(PROGRAM) {
        return App::new().open(folder).await.unwrap().run_until_signal().await.unwrap();
    }
    if !mounts::are_allowed("the first process of a container").await {
        return;
    }
    let place = Place::new();
    slow_store(&place).await;
    let mut app = place.command(&CONTAINER);
    app.args(testkit::this_test("first_process::sigterm_ends_a_node_that_verifies_its_files"))
        .env(PROGRAM, place.path());
    let mut stock = place.binary_by(&CONTAINER);
    stock.args(["start", "--durable", "n1", "--data-dir"]).arg(place.path());
    for (mut command, code) in [(app, 143), (stock, 1)] {
        let address = format!("127.0.0.1:{}", place.reserve_port());
        command.envs([("CLUSTERLUCK_ID", "n1"), ("CLUSTERLUCK_LISTEN", &address)]);
        command.env("CLUSTERLUCK_COOKIE_FILE", place.cookie());
        let container = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        eventually("it is starting", async || tokio::net::TcpStream::connect(&address).await.is_ok()).await;
        assert_eq!(stop(container, Signal::TERM).await, Some(code));
    }
}

/// A test that runs as a background job inherits an ignored SIGINT, which `env` resets.
const CONTAINER: [&str; 8] =
    ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child", "env", "--default-signal"];
const PROGRAM: &str = "TEST_FIRST_PROCESS";
const STARTED: &str = "the node has started";
