//! What a node logs of its ring. Alone in its program, whose log it reads.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[expect(dead_code, reason = "this file uses a part of it")]
mod common;

use std::io::{self, Write};
use std::sync::{Mutex, Once};

use clusterluck::Wire;
use clusterluck::genserver::{Cx, GenServer, HandleCast, Outcome, ReplyTo, Routes};
use clusterluck::netkernel::MemoryNetwork;
use common::{SECOND, agree, builder, node, ring_of};
use serde::{Deserialize, Serialize};

static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Takes one event with each write.
struct Log;

impl Write for Log {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        LINES.lock().unwrap().push(String::from_utf8_lossy(event).trim_end().to_owned() + " ");
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The subscriber of an ordinary service: level `info`, and no filter by target.
fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing_subscriber::fmt().with_ansi(false).with_writer(|| Log).init());
}

fn log() -> Vec<String> {
    LINES.lock().unwrap().clone()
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
    assert_eq!(lines("a member is down member=n1 "), 1, "{:?}", log());

    let before = lines("a member is up member=n1 ");
    let returned = node(&network, "n1").await;
    returned.meet(nodes[0].address().to_string()).await.unwrap();
    nodes.push(returned);
    agree(&nodes, 2).await;
    assert!(lines("a member is up member=n1 ") > before, "{:?}", log());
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
#[derive(Serialize, Deserialize, Wire)]
struct Kept;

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
    assert_eq!(lines("the node stops with keyed servers"), 1, "{:?}", log());
    assert_eq!(lines("key=\"kept/"), 0, "{:?}", log());
}

/// A server that takes nothing.
#[derive(Serialize, Deserialize, Wire)]
struct Deaf;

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
        assert_eq!(lines(&format!("key=\"{kind}/{key}\" ")), 1, "{kind}: {:?}", log());
    }

    tokio::time::sleep(SECOND).await;
    for _ in 0..1_000 {
        node.keyed::<Kept>("flood").key("").cast(Kept).await.unwrap_err();
    }
    assert_eq!(lines("key=\"flood/\" "), 10);
}

/// A server whose handler never returns.
#[derive(Serialize, Deserialize, Wire)]
struct Stuck;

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
    assert!(lines("blocks its server server=\"carts/ada\"") > 0, "{:?}", log());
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
    assert_eq!(lines(&file.display().to_string()), 1, "{:?}", log());
    std::fs::remove_dir(&file).unwrap();
    tokio::time::sleep(15 * SECOND).await;
    assert!(node.health().await.is_ready());
}

#[cfg(all(feature = "durable", feature = "service"))]
#[tokio::test]
async fn a_program_that_disagrees_with_a_variable_logs_both_values() {
    listen();
    let folder = tempfile::tempdir().unwrap();
    let archive = folder.path().join("of-variable").display().to_string();
    let variables =
        [("ID", "elm"), ("ZONE", "east"), ("RING", "same"), ("DURABLE", "oak"), ("ARCHIVE", &archive)];
    let variables = variables.map(|(name, value)| (format!("CLUSTERLUCK_{name}"), value));
    let builder = clusterluck::Builder::from_vars(variables).unwrap().zone("west").ring("same");
    let builder = builder.cookie(common::cookie(false)).transport(MemoryNetwork::new().host("elm"));
    let app = clusterluck::app::App::new().founder("fir");
    let app = app.archive(durable::Archive::folder(folder.path().join("of-code")));
    let node = app.start(builder.listen("elm:7").data_dir(folder.path().join("data"))).await.unwrap();
    node.shutdown(SECOND).await;
    for both in
        [["CLUSTERLUCK_ZONE=east", "west"], ["CLUSTERLUCK_DURABLE=oak", "fir"], ["of-variable", "of-code"]]
    {
        assert!(log().iter().any(|line| both.iter().all(|value| line.contains(value))), "{both:?}");
    }
    assert_eq!(lines("CLUSTERLUCK_RING") + lines("CLUSTERLUCK_LISTEN"), 0);
}

/// A server that fails with the text that it is sent, or panics with it.
#[derive(Serialize, Deserialize, clusterluck::Wire)]
struct Fails;

#[clusterluck::server]
impl Fails {
    async fn fail(&mut self, text: String, _reply: ReplyTo<()>) -> Outcome {
        Outcome::fail(text)
    }

    async fn panic(&mut self, text: String) -> u8 {
        panic!("{text}")
    }
}

#[tokio::test(start_paused = true)]
async fn keys_errors_and_paths_stay_text() {
    listen();
    let forged = |what: &str| format!("{what}\nERROR forged\r\u{1b}[2J\u{202e}");
    let folder = tempfile::tempdir().unwrap();
    let data_dir = folder.path().join(if cfg!(unix) { forged("path") } else { "path".to_owned() });
    std::fs::create_dir_all(data_dir.join("locks.redb")).unwrap();
    let builder = builder(&MemoryNetwork::new(), "forger").data_dir(data_dir);
    #[cfg(feature = "locks")]
    let builder = builder.locks(["forger"]);
    let node = builder.start().await.unwrap();
    let fails = node.spawn_keyed("fails", |_: &str| Fails).unwrap();
    fails.key(forged("key")).fail(forged("error")).await.unwrap_err();
    node.spawn("panics", Fails).await.unwrap().panic(forged("panic")).await.unwrap_err();
    node.keyed::<Kept>("unknown").key(forged("stray")).cast(Kept).await.unwrap_err();
    node.keyed::<Kept>(&forged("kind")).key("a").cast(Kept).await.unwrap_err();
    tokio::time::sleep(10 * SECOND).await;

    let log = log();
    let raw: Vec<_> = log.iter().filter(|line| line.contains(['\n', '\r', '\u{1b}', '\u{202e}'])).collect();
    assert_eq!(raw, [""; 0]);
    let path = cfg!(all(unix, feature = "locks")).then_some("path");
    for what in ["key", "error", "panic", "stray", "kind"].into_iter().chain(path) {
        assert!(lines(&forged(what).escape_debug().to_string()) > 0, "no {what} in {log:#?}");
    }
}

#[cfg(feature = "locks")]
#[tokio::test(start_paused = true)]
async fn an_unreachable_voter_has_one_line_and_openraft_has_none() {
    use clusterluck::lock::Voters;

    const VOTERS: [&str; 3] = ["ash", "birch", "cedar"];
    listen();
    let network = MemoryNetwork::new();
    let start =
        |id: &str| builder(&network, id).listen(format!("{id}:7022")).meet("ash:7022").locks(VOTERS).start();
    let mut nodes = Vec::new();
    for id in VOTERS {
        nodes.push(start(id).await.unwrap());
    }
    let leader = nodes[0].locks(VOTERS).await.unwrap().status(None).await.unwrap().leader;
    nodes.sort_by_key(|node| node.id() != leader);
    let (locks, follower) = (nodes[0].locks(VOTERS).await.unwrap(), nodes.pop().unwrap());
    let id = follower.id();
    drop(follower);
    for _ in 0..30 {
        locks.write("billing").await.unwrap().release().await.unwrap();
        tokio::time::sleep(SECOND).await;
    }
    nodes[1].locks(VOTERS).await.unwrap().set_voters(&Voters::new([leader.as_str()]).unwrap()).await.unwrap();
    for node in nodes {
        node.shutdown(10 * SECOND).await;
    }
    assert_eq!(lines("openraft"), 0, "{:#?}", log());
    let line = format!("a replica does not answer; retrying of=\"the lock service\" node={id} ");
    assert_eq!(lines(&line), 1, "{:#?}", log());
}
