//! What is warned of. Alone in its program, whose log it reads.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[expect(dead_code, reason = "this program uses a part of it")]
mod common;

use std::fmt::{Debug, Write};
use std::sync::{Condvar, Mutex, Once, mpsc};
use std::time::Duration;

use common::network::on_each_network;
use common::{Lab, MS, Relay, SECOND, Toil};
use genserver::{Config, Cx, GenServer, HandleCast, Outcome, System};
use tokio::sync::oneshot;
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Level, Metadata, Subscriber};

/// The warnings of this crate, a line each.
static LINES: Mutex<Vec<String>> = Mutex::new(Vec::new());
static MORE: Condvar = Condvar::new();

struct Log;

impl Subscriber for Log {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("genserver") && *metadata.level() == Level::WARN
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
        MORE.notify_all();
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

    fn record_str(&mut self, field: &Field, value: &str) {
        write!(self.0, "{field}={value} ").unwrap();
    }
}

fn listen() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing::subscriber::set_global_default(Log).unwrap());
}

/// The lines that hold all of these words.
fn lines_with(words: &[&str]) -> usize {
    let lines = LINES.lock().unwrap();
    lines.iter().filter(|line| words.iter().all(|word| line.contains(word))).count()
}

#[tokio::test(start_paused = true)]
async fn a_slow_handler_is_warned_of_ever_more_rarely() {
    listen();
    let system = System::local_with(Config::default().slow_handler(SECOND));
    let lab = system.spawn("slow", Lab::default()).await.unwrap();
    for _ in 0..100 {
        lab.cast(Toil(900)).await.unwrap();
    }
    lab.idle().await;
    assert_eq!(lines_with(&["server=slow@"]), 0, "none took a second");
    for warnings in [7, 14] {
        lab.cast(Toil(70_000)).await.unwrap();
        lab.idle().await;
        assert_eq!(lines_with(&["server=slow@"]), warnings, "after 1, 2, 4, 8, 16, 32 and 64 seconds");
    }
}

struct Blocker;
impl GenServer for Blocker {}

/// Awaits until the other end is dropped.
struct Doze(oneshot::Receiver<()>);

impl HandleCast<Doze> for Blocker {
    async fn cast(&mut self, Doze(released): Doze, _: &mut Cx<Self>) -> Outcome {
        assert!(released.await.is_err());
        Outcome::Continue
    }
}

/// Blocks the thread until the other end is dropped.
struct Block(mpsc::Receiver<()>);

impl HandleCast<Block> for Blocker {
    async fn cast(&mut self, Block(released): Block, _: &mut Cx<Self>) -> Outcome {
        assert!(released.recv().is_err());
        Outcome::Continue
    }
}

/// Waits, in real time, for a line with these words.
fn wait_for_line(words: &[&str]) {
    let missing =
        |lines: &mut Vec<String>| !lines.iter().any(|line| words.iter().all(|word| line.contains(word)));
    let lines = LINES.lock().unwrap();
    let (lines, waited) = MORE.wait_timeout_while(lines, Duration::from_secs(60), missing).unwrap();
    assert!(!waited.timed_out(), "{lines:?}");
}

#[test]
fn a_handler_that_blocks_its_thread_is_warned_of_and_shown() {
    listen();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_time().build().unwrap();
    let blocker = runtime.block_on(async {
        let system = System::local_with(Config::default().slow_handler(20 * MS));
        system.spawn("blocker", Blocker).await.unwrap()
    });
    let (release, released) = oneshot::channel();
    runtime.block_on(blocker.cast(Doze(released))).unwrap();
    wait_for_line(&["server=blocker@", "Doze"]);
    drop(release);
    runtime.block_on(blocker.idle());

    // By now nobody looks: whoever is to look has to be told by the very thread that is blocked next.
    let (release, released) = mpsc::sync_channel(0);
    runtime.block_on(blocker.cast(Block(released))).unwrap();
    wait_for_line(&["server=blocker@", "Block "]);
    assert!(blocker.info().handling.unwrap().message.ends_with("Block"));
    drop(release);
    runtime.block_on(blocker.idle());
    assert!(blocker.info().handling.is_none());
}

#[test]
fn two_servers_that_call_each_other_from_handlers_are_named() {
    listen();
    on_each_network(|network| async move {
        let (a, b) = network.pair().await;
        let named = || {
            lines_with(&["server=lab@a ", "called=lab@b "]) + lines_with(&["server=lab@b ", "called=lab@a "])
        };
        let before = named();
        let (at_a, at_b) = (a.lab_on(&a, "lab"), a.lab_on(&b, "lab"));
        let (_one, _two) = tokio::join!(at_a.call(Relay(at_b.clone(), 1)), at_b.call(Relay(at_a.clone(), 2)));
        common::settle().await;
        // Once one of them has given up, it may answer the other just in time.
        assert!(named() > before);
    });
}
