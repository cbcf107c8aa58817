//! What a node logs of its ring. Alone in its program, whose log it reads.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[expect(dead_code, reason = "this file uses a part of it")]
mod common;

use std::fmt::{Debug, Write};
use std::sync::{Mutex, Once};

use clusterluck::genserver::{Cx, GenServer, HandleCast, Outcome, Routes, Wire};
use clusterluck::netkernel::MemoryNetwork;
use common::{SECOND, agree, builder, node, ring_of};
use serde::{Deserialize, Serialize};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Log;

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_ours =
            ["clusterluck", "genserver", "keyed"].iter().any(|name| metadata.target().starts_with(name));
        is_ours && *metadata.level() <= Level::INFO
    }
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, event: &Event<'_>) {
        let mut line = Line::default();
        event.record(&mut line);
        LINES.lock().unwrap().push(line.0);
    }
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

#[derive(Default)]
struct Line(String);

impl Visit for Line {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        write!(self.0, "{field}={value:?} ").unwrap();
    }
}

fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing::subscriber::set_global_default(Log).unwrap());
}

fn lines(words: &str) -> usize {
    LINES.lock().unwrap().iter().filter(|line| line.contains(words)).count()
}

#[tokio::test(start_paused = true)]
async fn a_member_that_goes_down_and_returns_has_a_line_each() {
    listen();
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 2).await;
    let stopped = nodes.pop().unwrap();
    stopped.shutdown(SECOND).await;
    let mut views = nodes[0].gossip().watch();
    views.until(|view| view.members().iter().any(|member| !member.is_up())).await;
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!(lines("message=a member is down member=n1 "), 1, "{:?}", LINES.lock().unwrap());

    let before = lines("message=a member is up member=n1 ");
    let returned = node(&network, "n1").await;
    returned.meet(nodes[0].address().to_string()).await.unwrap();
    nodes.push(returned);
    agree(&nodes, 2).await;
    assert!(lines("message=a member is up member=n1 ") > before, "{:?}", LINES.lock().unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_node_that_advertises_the_address_of_another_joins_and_warns() {
    listen();
    let network = MemoryNetwork::new();
    let ring = ring_of(&network, 1).await;
    let address = ring[0].address().to_string();
    let copied = builder(&network, "copied").advertise(&address).meet(&address);
    let copied = copied.start_joined(5 * SECOND).await.unwrap();
    assert_eq!(copied.view().members().len(), 2);
    assert!(lines("another node answers at this node's advertised address") > 0);
}

/// The server of a key, and all that it is sent.
#[derive(Serialize, Deserialize)]
struct Kept;

impl Wire for Kept {
    const TAG: &'static str = "kept";
}

impl GenServer for Kept {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Self>();
    }
}

impl HandleCast<Self> for Kept {
    async fn cast(&mut self, _: Self, _cx: &mut Cx<Self>) -> Outcome {
        Outcome::Continue
    }
}

#[tokio::test(start_paused = true)]
async fn keyed_servers_that_end_with_a_dropped_node_have_one_line_together() {
    listen();
    let dropped = node(&MemoryNetwork::new(), "dropped").await;
    let kept = dropped.spawn_keyed("kept", |_: &str| Kept).unwrap();
    for key in ["a", "b", "c"] {
        kept.key(key).cast(Kept).await.unwrap();
    }
    drop((kept, dropped));
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!(lines("the node stops with keyed servers"), 1, "{:?}", LINES.lock().unwrap());
    assert_eq!(lines("key=kept/"), 0, "{:?}", LINES.lock().unwrap());
}

/// A server that takes nothing.
#[derive(Serialize, Deserialize)]
struct Deaf;

impl Wire for Deaf {
    const TAG: &'static str = "deaf";
}

impl GenServer for Deaf {}

#[tokio::test(start_paused = true)]
async fn a_message_that_no_keyed_server_takes_has_one_line_with_its_kind_and_key() {
    listen();
    let node = node(&MemoryNetwork::new(), "alone").await;
    node.spawn_keyed("panics", |_: &str| -> Kept { panic!("no such key") }).unwrap();
    node.spawn_keyed("deaf", |_: &str| Deaf).unwrap();
    let long = "x".repeat(256);
    for (kind, key) in [("panics", "1"), ("deaf", "2"), ("unkept", "3"), ("empty", ""), ("long", &long)] {
        node.keyed::<Kept>(kind).key(key).cast(Kept).await.unwrap_err();
        assert_eq!(lines(&format!("key={kind}/{key} ")), 1, "{kind}: {:?}", LINES.lock().unwrap());
    }

    tokio::time::sleep(SECOND).await;
    for _ in 0..1_000 {
        node.keyed::<Kept>("flood").key("").cast(Kept).await.unwrap_err();
    }
    assert_eq!(lines("key=flood/ "), 10);
}

/// A server whose handler never returns.
#[derive(Serialize, Deserialize)]
struct Stuck;

impl Wire for Stuck {
    const TAG: &'static str = "stuck";
}

impl GenServer for Stuck {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Self>();
    }
}

impl HandleCast<Self> for Stuck {
    async fn cast(&mut self, _: Self, _cx: &mut Cx<Self>) -> Outcome {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyed_handler_that_hangs_is_logged_with_its_kind_and_key() {
    listen();
    let node = node(&MemoryNetwork::new(), "busy").await;
    node.spawn_keyed("carts", |_: &str| Stuck).unwrap().key("ada").cast(Stuck).await.unwrap();
    tokio::time::sleep(10 * SECOND).await;
    assert!(lines("blocks its server server=carts/ada") > 0, "{:?}", LINES.lock().unwrap());
}

#[cfg(feature = "locks")]
#[tokio::test(start_paused = true)]
async fn a_voter_that_cannot_open_its_file_says_so_once_and_keeps_retrying() {
    listen();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("locks.redb");
    std::fs::create_dir(&file).unwrap();
    let voter = builder(&MemoryNetwork::new(), "blocked").data_dir(folder.path()).locks(["blocked"]);
    let node = voter.start().await.unwrap();
    tokio::time::sleep(60 * SECOND).await;
    assert_eq!(lines(&file.display().to_string()), 1, "{:?}", LINES.lock().unwrap());
    std::fs::remove_dir(&file).unwrap();
    tokio::time::sleep(15 * SECOND).await;
    assert!(node.health().await.is_ready());
}
