//! The guide's runbooks on real processes, while every layer carries data under load. The operator waits only for what the guide says.
//!
//! With `TEST_UNREADABLE_MS=5000` a key that is unreadable for longer fails the test. That needs an idle machine, so the gate only
//! prints the longest time, and `cargo xtask deep runbooks` sets it.
//!
//! One cluster follows all runbooks. Five clusters at once would starve each other on a small machine.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clusterluck::Wire;
use clusterluck::genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Routes};
use clusterluck::keyed::Event;
use clusterluck::lock::{Locks, ReleaseError};
use clusterluck::{Builder, Cluster};
use rustix::process::Signal;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::io::AsyncReadExt;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::guide::from_runbooks;
use crate::support::{Node, Place, eventually, in_time, pace, sized};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Runbook {
    RestartWithDisks,
    RestartWithEmptyDisks,
    ScaleByLeave,
    ScaleByRingCommit,
    ReplaceDeadNode,
}

const ALL: [Runbook; 5] = [
    Runbook::RestartWithDisks,
    Runbook::RestartWithEmptyDisks,
    Runbook::ScaleByLeave,
    Runbook::ScaleByRingCommit,
    Runbook::ReplaceDeadNode,
];

#[tier::slow]
#[tokio::test(flavor = "multi_thread")]
async fn no_runbook_loses_a_write_or_a_lock() {
    match std::env::var(NODE) {
        Ok(settings) => serve(&settings).await,
        Err(_) => follow_under_load().await,
    }
}

async fn follow_under_load() {
    let place = Place::new();
    let voters: Vec<String> = ["a", "b", "c"].map(String::from).into();
    let program = declared("load", &place.cookie().display().to_string(), &voters).weight(0);
    let program = program.data_dir(place.path().join("load")).start().await.unwrap();
    program.open_store(Some("a"), |same| same).await.unwrap();
    let mut drill = Drill { place: &place, nodes: Vec::new(), voters, seed: program.address().to_string() };
    for id in ["a", "b", "c"] {
        drill.add(id).await;
    }
    let locks = in_time(program.locks(&drill.voters).lease(LEASE).into_future()).await.unwrap();
    let held = locks.write("held").await.unwrap();
    let named = program.servers().spawn_unnamed(Counter::default()).await.unwrap();
    program.names().unwrap().register(KIND, &named).await.unwrap();
    program.groups().join(KIND, &named).unwrap();
    let mut counters = Counters::default();
    for runbook in ALL {
        let excused = unagreed(&place).len();
        let mut load = Load::start(&program, format!("{runbook:?}"), counters).await;
        load.take_turns(locks.clone());
        drill.follow(runbook).await;
        let registered = Arc::clone(&load.registered);
        let (written, unreadable, counted) = load.finish().await;
        let registered = std::mem::take(&mut *registered.lock().unwrap());
        assert_registered(&program, registered, runbook).await;
        counters = counted;
        eprintln!("{runbook:?}: {} writes; a key was unreadable for {unreadable:?} at most", written.len());
        let table = program.table::<u64>(TABLE).open().await.unwrap();
        for (key, value) in written {
            assert_eq!(
                table.get(&key).timeout(PATIENCE).await,
                Ok(Some(value)),
                "{runbook:?} has lost {key}"
            );
        }
        // The guide names two ways in which a keyed server restarts empty: its node is killed, or a member stalls for 4 s.
        let unagreed = unagreed(&place).split_off(excused);
        eprintln!("{runbook:?}: {} keys started without agreement", unagreed.len());
        counters.lost.retain(|(key, _)| !unagreed.contains(&key.to_string()));
        assert_eq!(
            std::mem::take(&mut counters.answered).len() as u64,
            KEYS,
            "{runbook:?}: a keyed server has never answered"
        );
        assert!(
            counters.lost.is_empty() || runbook == Runbook::ReplaceDeadNode,
            "{runbook:?}: {:?}",
            counters.lost
        );
        let names = program.names().unwrap();
        let is_found = async || matches!(names.whereis::<Counter>(KIND).await, Ok(Some(_)));
        eventually("the name is found", is_found).await;
        for node in &drill.nodes {
            let knows_group = async || node.data(&["groups"]).await.to_string().contains(KIND);
            eventually("every node knows the group", knows_group).await;
        }
        assert!(held.is_held(), "{runbook:?} has lost a lock");
        let next = locks.write("next").within(PATIENCE).await.unwrap();
        assert!(next.token() > held.token(), "{runbook:?} has restarted the tokens");
        if let Ok(limit) = std::env::var("TEST_UNREADABLE_MS") {
            assert!(
                unreadable <= Duration::from_millis(limit.parse().unwrap()),
                "{runbook:?}: {unreadable:?}"
            );
        }
    }
    eventually("doctor finds nothing", async || drill.nodes[0].run(&["doctor", "--strict"]).await.success)
        .await;
}

/// The keys that have started without agreement so far, in order.
fn unagreed(place: &Place) -> Vec<String> {
    std::fs::read_to_string(place.path().join(UNAGREED))
        .unwrap_or_default()
        .lines()
        .map(str::to_owned)
        .collect()
}

/// The registers have their last acknowledged values.
async fn assert_registered(program: &Cluster, registered: BTreeMap<String, u64>, runbook: Runbook) {
    let registers = program.durable_store().registers::<u64>(TABLE);
    for (key, value) in registered {
        let found = in_time(crate::durable::read(&registers, &key)).await;
        assert_eq!(found, Some(value), "{runbook:?} has lost the register {key}");
    }
}

/// The nodes, and the operator who runs commands on them.
struct Drill<'a> {
    place: &'a Place,
    nodes: Vec<Node<'a>>,
    voters: Vec<String>,
    seed: String,
}

impl Drill<'_> {
    async fn follow(&mut self, runbook: Runbook) {
        match runbook {
            Runbook::RestartWithDisks | Runbook::RestartWithEmptyDisks => {
                for _ in 0..self.nodes.len() {
                    let id = self.nodes[0].id.clone();
                    self.nodes[1].data(&from_runbooks("ok-to-stop <id> --wait", &[&id])).await;
                    self.stop(&id, Signal::TERM).await;
                    if runbook == Runbook::RestartWithEmptyDisks {
                        std::fs::remove_dir_all(self.place.path().join(&id)).unwrap();
                    }
                    self.add(&id).await;
                }
            }
            Runbook::ScaleByLeave => {
                let newcomers = &["d", "e", "f"][..sized(1, 3)];
                for id in newcomers {
                    self.add(id).await;
                }
                for id in newcomers {
                    self.nodes[3].change(&from_runbooks("leave", &[])).await;
                    self.stop(id, Signal::KILL).await;
                }
            }
            Runbook::ScaleByRingCommit => {
                for id in ["g", "h", "i"] {
                    self.add(id).await;
                }
                let plan = self.place.path().join("plan").display().to_string();
                self.nodes[3]
                    .data(&from_runbooks(
                        "ring plan --remove <id> … -o <file>",
                        &["a", "--remove", "b", "--remove", "c", &plan],
                    ))
                    .await;
                let commit = patiently(&from_runbooks("ring commit <file>", &[&plan]));
                let refused = self.nodes[3].run(&commit).await.failure();
                assert!(refused.contains("would lose its quorum of voters"), "{refused}");
                for (old, new) in [("a", "g"), ("b", "h"), ("c", "i")] {
                    self.move_vote(old, new).await;
                }
                let committed = self.nodes[3].run(&commit).await;
                assert!(committed.success, "{committed:?}");
                for id in ["a", "b", "c"] {
                    self.stop(id, Signal::KILL).await;
                }
            }
            Runbook::ReplaceDeadNode => {
                // As long after the last change as `ok-to-stop` says: a death before that is a second fault.
                let dead = self.nodes[2].id.clone();
                self.nodes[0].data(&["ok-to-stop", &dead, "--wait"]).await;
                self.stop(&dead, Signal::KILL).await;
                self.add("j").await;
                self.move_vote(&dead, "j").await;
                // It refuses until the new node has caught up.
                let remove = patiently(&from_runbooks("remove <dead> --wait", &[&dead]));
                let is_removed = async || {
                    Some(self.nodes[0].run(&remove).await).filter(|run| !run.success).map_or(Ok(()), Err)
                };
                testkit::until_ok(is_removed)
                    .await
                    .unwrap_or_else(|run| panic!("`{dead}` stays: {}", run.out));
            }
        }
    }

    /// Starts a node, and waits until it is ready.
    async fn add(&mut self, id: &str) {
        let data = self.place.path().join(id);
        let settings = json!([id, self.place.cookie(), data, self.seed, self.voters]);
        let mut command =
            self.place.command(&testkit::this_test("runbooks::no_runbook_loses_a_write_or_a_lock"));
        command.env(NODE, settings.to_string());
        let mut node = self.place.spawn(id, "", command);
        node.port = node.process.line_with(LISTENS).await.replace(LISTENS, "");
        let ping = from_runbooks("ping --ready", &[]);
        let is_ready = async || Some(node.run(&ping).await).filter(|run| !run.success).map_or(Ok(()), Err);
        testkit::until_ok(is_ready).await.unwrap_or_else(|run| panic!("`{id}` is not ready: {}", run.out));
        self.nodes.push(node);
    }

    async fn stop(&mut self, id: &str, signal: Signal) {
        let at = self.nodes.iter().position(|node| node.id == id).unwrap();
        let node = self.nodes.remove(at);
        node.signal(signal);
        node.ended().await;
    }

    async fn move_vote(&mut self, old: &str, new: &str) {
        let last = self.nodes.last().unwrap();
        let moved = last.run(&patiently(&from_runbooks("locks --replace <old> <new>", &[old, new]))).await;
        assert!(moved.success, "{moved:?}");
        self.voters.retain(|voter| voter != old);
        self.voters.push(new.to_owned());
    }
}

/// Adds a timeout for a machine that runs other tests at the same time.
pub(crate) fn patiently<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    [arguments, &["--timeout", "60s"]].concat()
}

/// A node with every layer but the durable store.
fn declared(id: &str, cookie: &str, voters: &[String]) -> Builder {
    let builder = Cluster::builder(id).cookie_file(cookie).table::<u64>(TABLE).locks(voters);
    builder.keyed(KIND, |_: &str| Counter::default()).names()
}

/// Runs a node until it is terminated, or the test has ended.
async fn serve(settings: &str) {
    let (id, cookie, data, seed, voters): (String, String, String, String, Vec<String>) =
        serde_json::from_str(settings).unwrap();
    let mut terminated = signal(SignalKind::terminate()).unwrap();
    let builder = declared(&id, &cookie, &voters).data_dir(data).meet(seed);
    let node = builder.start().await.unwrap();
    node.open_store(Some("a"), |store| store.shards(sized(4, 16))).await.unwrap();
    println!("\n{LISTENS}{}", node.address().port());
    let (mut input, mut events) = (tokio::io::stdin(), node.keyed_servers().events());
    let record_unagreed = async {
        let path = Path::new(&cookie).with_file_name(UNAGREED);
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        loop {
            if let Some(Event::Unagreed { key }) = events.recv().await.unwrap() {
                file.write_all(format!("{}\n", key.name()).as_bytes()).unwrap();
            }
        }
    };
    tokio::select! {
        never = record_unagreed => never,
        _ = terminated.recv() => drop(node.shutdown(PATIENCE).await),
        _ = input.read_u8() => {}
    }
    // The read of standard input would keep the runtime from ending.
    std::process::exit(0);
}

/// Writes and reads the table, writes durable registers, and counts on keyed servers.
struct Load {
    running: watch::Sender<()>,
    tasks: JoinSet<()>,
    written: Arc<Mutex<Vec<(String, u64)>>>,
    registered: Arc<Mutex<BTreeMap<String, u64>>>,
    unreadable: Arc<Mutex<Duration>>,
    counters: Arc<Mutex<Counters>>,
}

/// The last count of each key, and the counts that went back.
#[derive(Default)]
struct Counters {
    last: BTreeMap<u64, u64>,
    lost: Vec<(u64, String)>,
    /// The keys that have answered during this runbook.
    answered: BTreeSet<u64>,
}

impl Load {
    async fn start(program: &Cluster, prefix: String, mut counters: Counters) -> Self {
        let table = program.table::<u64>(TABLE).open().await.unwrap();
        let mut before = Vec::new();
        for number in 0..KEYS {
            let key = format!("{prefix}:before:{number}");
            table.set(&key, number).timeout(PATIENCE).await.unwrap();
            before.push((key, number));
            if let Entry::Vacant(last) = counters.last.entry(number) {
                let counter = program.keyed::<Counter>(KIND).key(number.to_string());
                last.insert(counter.call(Add).timeout(PATIENCE).await.unwrap());
            }
        }
        let mut load = Self {
            running: watch::Sender::new(()),
            tasks: JoinSet::new(),
            written: Arc::new(Mutex::new(before.clone())),
            registered: Arc::default(),
            unreadable: Arc::default(),
            counters: Arc::new(Mutex::new(counters)),
        };
        let (registers, name) = (program.durable_store().registers::<u64>(TABLE), prefix.clone());
        let (registered, unreadable) = (Arc::clone(&load.registered), Arc::clone(&load.unreadable));
        load.repeat(move |number| {
            let (registers, key) = (registers.clone(), format!("{name}:{number}"));
            let (registered, unreadable) = (Arc::clone(&registered), Arc::clone(&unreadable));
            async move {
                let asked = Instant::now();
                registers.set(&key, number).if_absent().timeout(PATIENCE).await.unwrap();
                registered.lock().unwrap().insert(key, number);
                let mut longest = unreadable.lock().unwrap();
                *longest = asked.elapsed().max(*longest);
            }
        });
        let (writer, written) = (table.clone(), Arc::clone(&load.written));
        load.repeat(move |number| {
            let (table, written, key) = (writer.clone(), Arc::clone(&written), format!("{prefix}:{number}"));
            async move {
                if table.set(&key, number).await.is_ok() {
                    written.lock().unwrap().push((key, number));
                }
            }
        });
        let unreadable = Arc::clone(&load.unreadable);
        load.repeat(move |number| {
            let (table, unreadable) = (table.clone(), Arc::clone(&unreadable));
            let (key, value) = before[usize::try_from(number % KEYS).unwrap()].clone();
            async move {
                let (asked, mut pace) = (Instant::now(), pace(40));
                let found = loop {
                    pace.tick().await;
                    if let Ok(found) = table.get(&key).timeout(Duration::from_secs(1)).await {
                        break found;
                    }
                };
                assert_eq!(found, Some(value), "a read of {key} misses an acknowledged write");
                let mut longest = unreadable.lock().unwrap();
                *longest = asked.elapsed().max(*longest);
            }
        });
        let (keyed, counters) = (program.keyed::<Counter>(KIND), Arc::clone(&load.counters));
        load.repeat(move |number| {
            let (key, keyed, counters) = (number % KEYS, keyed.clone(), Arc::clone(&counters));
            async move {
                let Ok(count) = keyed.key(key.to_string()).call(Add).await else { return };
                let mut counters = counters.lock().unwrap();
                counters.answered.insert(key);
                if let Some(last) = counters.last.insert(key, count).filter(|last| *last >= count) {
                    counters.lost.push((key, format!("counted {count} after {last}")));
                }
            }
        });
        load
    }

    /// Takes and releases a lock. Its tokens must rise, and it is never lost.
    fn take_turns(&mut self, locks: Locks) {
        let last = Arc::new(AtomicU64::new(0));
        self.repeat(move |_| {
            let (locks, last) = (locks.clone(), Arc::clone(&last));
            async move {
                let lock = locks.write("turn").within(PATIENCE).await.unwrap();
                assert!(last.swap(lock.token(), Ordering::Relaxed) < lock.token());
                assert!(!matches!(lock.release().await, Err(ReleaseError::Lost { .. })));
            }
        });
    }

    fn repeat<F: Future<Output = ()> + Send>(&mut self, mut step: impl FnMut(u64) -> F + Send + 'static) {
        let running = self.running.subscribe();
        self.tasks.spawn(async move {
            let mut pace = pace(sized(120, 40));
            // At least one round over all keys after the runbook has ended.
            let mut last = u64::MAX;
            for number in 0.. {
                pace.tick().await;
                step(number).await;
                if running.has_changed().is_err() {
                    last = last.min(number + KEYS);
                }
                if number >= last {
                    break;
                }
            }
        });
    }

    async fn finish(self) -> (Vec<(String, u64)>, Duration, Counters) {
        drop(self.running);
        in_time(self.tasks.join_all()).await;
        let written = std::mem::take(&mut *self.written.lock().unwrap());
        (written, *self.unreadable.lock().unwrap(), std::mem::take(&mut *self.counters.lock().unwrap()))
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(u64);

#[derive(Serialize, Deserialize, Wire)]
#[wire(reply = u64)]
struct Add;

impl GenServer for Counter {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Add>();
    }
}

impl HandleCall<Add> for Counter {
    async fn call(&mut self, _: Add, reply: ReplyTo<u64>, _cx: &mut Cx<Self>) -> Outcome {
        self.0 += 1;
        reply.send(self.0)
    }
}

/// With this variable the test is one of its own nodes.
const NODE: &str = "TEST_RUNBOOK_NODE";
const UNAGREED: &str = "unagreed";
const LISTENS: &str = "listens on ";
const TABLE: &str = "numbers";
const KIND: &str = "counters";
const KEYS: u64 = 20;
/// Long enough for a machine that runs other tests at the same time.
const LEASE: Duration = Duration::from_secs(30);
const PATIENCE: Duration = Duration::from_secs(60);
