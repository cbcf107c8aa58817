//! The durable servers with a log, an index and a stream that are measured.

use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use clusterluck::app::App;
use clusterluck::durable::names::{EventStream, Server};
use clusterluck::durable::{Batch, Kind, Log, Stream};
use clusterluck::host;
use clusterluck::prelude::*;

use crate::counter::Counter;

pub const KIND: &str = "shelves";
/// Shelves that leave memory at once, so that each call loads its key.
pub const FLEETING_KIND: &str = "fleeting";
/// Counters with an index of their total, which each write changes.
pub const INDEXED_KIND: &str = "indexed";
pub const INDEX: &str = "total";

#[derive(Default, Serialize, Deserialize, Wire)]
pub struct Shelf {
    entries: Log<String>,
    stamps: Log<SystemTime>,
    #[serde(skip)]
    has_answered: bool,
}

/// How long after their stamps this node's consumer has got its events.
#[derive(Default, Clone)]
struct Delays(Arc<Mutex<Vec<Duration>>>);

#[clusterluck::server]
impl Shelf {
    pub async fn append(&mut self, count: usize, bytes: usize) -> u64 {
        (0..count).for_each(|_| _ = self.entries.push("x".repeat(bytes)));
        self.entries.len()
    }

    pub async fn newest(&self, count: usize) -> Vec<(u64, String)> {
        self.entries.range(..).rev().take(count).await
    }

    /// Whether the key was loaded for this call.
    pub async fn is_fresh(&mut self) -> bool {
        !std::mem::replace(&mut self.has_answered, true)
    }

    pub async fn stamp(&mut self, time: SystemTime) {
        self.stamps.push(time);
    }

    pub async fn announce(&mut self, time: SystemTime, cx: &mut Cx<Self>) {
        cx.emit(STREAM, &time);
    }

    /// The consumer of this key's events runs on the same node.
    pub async fn delays(&mut self, cx: &mut Cx<Self>) -> Vec<Duration> {
        cx.resource::<Delays>().map(|delays| delays.lock().clone()).unwrap_or_default()
    }

    pub async fn delete(&mut self, reply: ReplyTo<()>) -> Outcome {
        reply.send(());
        Outcome::Stop
    }
}

impl Delays {
    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Duration>> {
        self.0.lock().expect("no holder panics")
    }
}

pub fn declare(app: App) -> App {
    let (delays, shelf) = (Delays::default(), || Kind::new(|_: &str| Shelf::default()));
    let counters = Kind::new(|_: &str| Counter::default());
    let app = app
        .server_with(Server::named(KIND), shelf().resource(delays.clone()))
        .server_with(Server::named(FLEETING_KIND), shelf().idle(Duration::from_millis(1)))
        .server_with(
            Server::named(INDEXED_KIND),
            counters.index(INDEX, |counter: &Counter| Some(counter.total)),
        );
    let consume = move |batch: Batch<SystemTime>| {
        delays.lock().extend(batch.events.iter().map(|event| since(event.value)));
        async { Ok::<(), Infallible>(()) }
    };
    app.stream_with(EventStream::named(STREAM), Stream::new().consumer("clock", consume))
}

/// All processes are on one machine, and share its clock.
pub fn since(stamp: SystemTime) -> Duration {
    host::time_of_day().duration_since(stamp).unwrap_or_default()
}

const STREAM: &str = "stamps";
