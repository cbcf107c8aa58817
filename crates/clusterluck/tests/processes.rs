//! Keyed servers on nodes in processes of their own: restarted in turn under load, and cut off from each other.
//!
//! Each node is this program again, which runs [`node`] alone.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clusterluck::Wire;
use clusterluck::genserver::{CallError, Cx, GenServer, HandleCall, Outcome, ReplyTo, Routes};
use clusterluck::keyed::{Event, Keyed, Kind};
use clusterluck::netkernel::Cookie;
use clusterluck::{Client, Cluster};
use serde::{Deserialize, Serialize};
use testkit::{Network, Process, address, not_tested, this_test};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Adds a guest, and gives all there are.
#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = BTreeSet<u32>)]
struct Sign(u32);

/// A book of guests.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Book(BTreeSet<u32>);

impl GenServer for Book {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Sign>();
    }
}

impl HandleCall<Sign> for Book {
    async fn call(
        &mut self,
        Sign(guest): Sign,
        reply: ReplyTo<BTreeSet<u32>>,
        _cx: &mut Cx<Self>,
    ) -> Outcome {
        self.0.insert(guest);
        reply.send(self.0.clone())
    }
}

/// A node, if the environment says so: its id, where it listens, the file with its cookie, and whom it meets. It signs books
/// as its input says, one a line, tells what comes of it, and stops in good order when its input ends.
#[test]
fn node() {
    let Ok(told) = std::env::var(NODE) else { return };
    let words: Vec<&str> = told.split(' ').collect();
    let [id, listen, cookie, meet] = words[..] else { panic!("`{told}` is no node") };
    Runtime::new().unwrap().block_on(async {
        let builder = Cluster::builder(id).cookie_file(cookie).listen(listen);
        let cluster = match meet {
            "" => builder.start().await.unwrap(),
            meet => builder.meet(meet).start_joined(PATIENCE).await.unwrap(),
        };
        let kind = Kind::new(|_: &str| Book::default()).merge(|mut one, other| {
            one.0.extend(other.0);
            one
        });
        let books = cluster.spawn_keyed("books", kind).unwrap();
        println!("\nready {}", cluster.address());
        serve(&cluster, &books).await;
        cluster.shutdown(PATIENCE).await;
    });
}

async fn serve(cluster: &Cluster, books: &Keyed<Book>) {
    let (sender, mut lines) = tokio::sync::mpsc::channel(16);
    let reading = tokio::task::spawn_blocking(move || {
        let lines = std::io::stdin().lines().map_while(Result::ok);
        lines.map_while(|line| sender.blocking_send(line).ok()).for_each(drop);
    });
    let mut events = cluster.keyed_servers().events();
    loop {
        tokio::select! {
            line = lines.recv() => {
                let Some(line) = line else { break };
                let (key, guest) = line.split_once(' ').unwrap();
                match books.key(key).call(Sign(guest.parse().unwrap())).await {
                    Ok(guests) => println!("answer {guests:?}"),
                    Err(error) => println!("answer failed: {error}"),
                }
            }
            event = events.recv() => {
                if let Ok(Some(Event::Merged { key })) = event {
                    println!("merged {}", key.name());
                }
            }
        }
    }
    reading.await.unwrap();
}

/// A node in a process of its own.
struct Node {
    process: Process,
    address: String,
    merged: BTreeSet<String>,
}

impl Node {
    /// Starts a node by a command that runs the program of its next argument.
    fn start(mut command: Command, id: &str, listen: &str, cookie: &Path, meet: &str) -> Self {
        command.args(this_test("node")).env(NODE, format!("{id} {listen} {} {meet}", cookie.display()));
        let process = Process::spawn(&mut command).unwrap();
        let mut node = Self { process, address: String::new(), merged: BTreeSet::new() };
        node.address = node.hears("ready ");
        node
    }

    /// The next line that begins so, without that.
    fn hears(&mut self, begin: &str) -> String {
        loop {
            let line = self.process.line().unwrap();
            self.merged.extend(line.strip_prefix("merged ").map(str::to_owned));
            if let Some(rest) = line.strip_prefix(begin) {
                return rest.to_owned();
            }
        }
    }

    /// Signs a book from this node, until that succeeds. Gives all guests.
    fn sign(&mut self, key: &str, guest: u32) -> String {
        let begun = Instant::now();
        loop {
            self.process.send(&format!("{key} {guest}")).unwrap();
            let answer = self.hears("answer ");
            if answer.starts_with('{') {
                return answer;
            }
            assert!(begun.elapsed() < 2 * PATIENCE, "`{key}` is not served: {answer}");
        }
    }
}

/// Signs its own books one after the other, again and again.
struct Caller {
    books: Keyed<Book>,
    id: u32,
    own: u32,
    turn: u32,
}

impl Caller {
    async fn sign_next(&mut self) -> Result<(), CallError> {
        let (key, guest) = (format!("{}:{}", self.id, self.turn % self.own), self.turn / self.own);
        let guests = self.books.key(&key).call(Sign(guest)).await?;
        assert!(guests.into_iter().eq(0..=guest), "a guest of book {key} is gone");
        self.turn += 1;
        Ok(())
    }

    async fn sign_each(mut self) -> Result<Self, CallError> {
        for _ in 0..self.own {
            self.sign_next().await?;
        }
        Ok(self)
    }

    /// Signs until told to stop, and then each book once more. Gives the calls before that.
    async fn sign_until(mut self, stop: Arc<AtomicBool>) -> Result<u32, CallError> {
        let (mut pace, mut calls) = (tokio::time::interval(PACE), 0);
        while !stop.load(Ordering::Relaxed) {
            pace.tick().await;
            self.sign_next().await?;
            calls += 1;
        }
        self.sign_each().await.map(|_| calls)
    }
}

/// With 100,000 keys: `TEST_KEYS=100000 cargo test --release -p clusterluck --test processes rolling`.
#[test]
fn a_rolling_restart_under_load_loses_no_call_and_no_state() {
    let folder = tempfile::tempdir().unwrap();
    let cookie = folder.path().join("cookie");
    Cookie::generate().unwrap().write_new_file(&cookie).unwrap();
    let mut nodes: Vec<Node> = Vec::new();
    let start = |at: usize, nodes: &[Node]| {
        let meet = nodes.first().map_or("", |node| node.address.as_str());
        Node::start(Command::new("env"), &format!("n{at}"), "127.0.0.1:0", &cookie, meet)
    };
    for at in 0..NODES {
        nodes.push(start(at, &nodes));
    }
    let (runtime, stop, mut load) =
        (Runtime::new().unwrap(), Arc::new(AtomicBool::new(false)), JoinSet::new());
    let builder = Client::builder().cookie(Cookie::read_file(&cookie).unwrap());
    let seeded = nodes.iter().fold(builder, |builder, node| builder.seed(node.address.as_str()));
    let client = runtime.block_on(seeded.connect()).unwrap();
    let own = std::env::var(BOOKS).map_or(1_000, |books| books.parse().unwrap()) / CALLERS;
    let mut filling = JoinSet::new();
    for id in 0..CALLERS {
        let caller = Caller { books: client.keyed("books"), id, own, turn: 0 };
        filling.spawn_on(caller.sign_each(), runtime.handle());
    }
    for caller in runtime.block_on(filling.join_all()) {
        load.spawn_on(caller.unwrap().sign_until(Arc::clone(&stop)), runtime.handle());
    }
    for at in 0..NODES {
        nodes.remove(0).process.stop().unwrap();
        nodes.push(start(at, &nodes));
    }
    stop.store(true, Ordering::Relaxed);
    let outcomes = runtime.block_on(load.join_all());
    let calls: Result<Vec<u32>, CallError> = outcomes.into_iter().collect();
    assert!(calls.unwrap().iter().all(|calls| *calls > 20), "there was no load");
}

#[test]
fn both_sides_of_a_partition_serve_a_key_and_one_server_remains() {
    let network = match Network::new("keyed", 3) {
        Ok(network) => network,
        Err(why) => return not_tested("a partition", &format!("network namespaces ({why:#})")),
    };
    let folder = tempfile::tempdir().unwrap();
    let cookie = folder.path().join("cookie");
    Cookie::generate().unwrap().write_new_file(&cookie).unwrap();
    let mut nodes: Vec<Node> = Vec::new();
    for at in 0..3 {
        let meet = nodes.first().map_or("", |node| node.address.as_str());
        let listen = format!("{}:7022", address(at));
        nodes.push(Node::start(network.command(at), &format!("n{at}"), &listen, &cookie, meet));
    }
    let keys: Vec<String> = (0..KEYS).map(|key| key.to_string()).collect();
    for key in &keys {
        assert_eq!(nodes[0].sign(key, 0), "{0}");
    }
    network.pass_both(&[0, 1], &[2], false).unwrap();
    for key in &keys {
        assert!(!nodes[0].sign(key, 1).contains('2'));
        assert!(!nodes[2].sign(key, 2).contains('1'));
    }
    network.pass_both(&[0, 1], &[2], true).unwrap();
    let begun = Instant::now();
    for key in &keys {
        // Each side holds the other for down for a while yet.
        while [0, 2].iter().any(|at| nodes[*at].sign(key, 3) != "{0, 1, 2, 3}") {
            assert!(begun.elapsed() < 2 * PATIENCE, "two servers of {key} remain");
        }
    }
    // What a node tells is read with its answers.
    while nodes.iter().map(|node| node.merged.len()).sum::<usize>() < keys.len() {
        nodes.iter_mut().for_each(|node| drop(node.sign("0", 3)));
        assert!(begun.elapsed() < 2 * PATIENCE, "not every key's merge was told");
    }
    nodes.iter_mut().for_each(|node| node.process.stop().unwrap());
}

const NODE: &str = "CLUSTERLUCK_TEST_NODE";
const NODES: usize = 5;
const CALLERS: u32 = 8;
/// Says how many there are.
const BOOKS: &str = "TEST_KEYS";
/// The machine has nodes to run, too.
const PACE: Duration = Duration::from_millis(2);
const KEYS: u32 = 30;
const PATIENCE: Duration = Duration::from_secs(60);
