//! Passes an arbitrary state and its rows to a server that has collections.

use std::collections::BTreeMap;
use std::convert::Infallible;

use bytes::Bytes;
use durable::seams::foreign::ForeignStore;
use durable::{Feed, Log, Map, Value};
use genserver::{Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Tagged, Wire};
use serde::{Deserialize, Serialize};
use shards::encode;

use super::node::{self, settings};
use super::{Running, WITHIN, found, parts, write};

/// The parts are a state in CBOR, a cursor, and the keys and values of collection 1. Whatever they are, other keys must be served.
pub(crate) fn state(input: &[u8]) -> bool {
    let parts: Vec<_> = parts(input).map(Bytes::copy_from_slice).collect();
    let [body, cursor, elements @ ..] = &parts[..] else { return false };
    let state = Tagged { tag: "shelf\0cbor".to_owned(), version: 1, body: body.clone() };
    let mut rows = vec![[Bytes::from_static(b"Sk/a"), encode(&(None::<u64>, state))]];
    rows.extend(
        elements.as_chunks().0.iter().map(|[key, value]| [[COLLECTION, key].concat().into(), value.clone()]),
    );
    node::run(async |kernel| {
        found(&rows);
        let Running { service, .. } = Running::open(kernel).await;
        let store = service.open(settings(1)).await.unwrap();
        durable::names::Server::<Shelf>::named("k").declare(&service, durable::Kind::default()).unwrap();
        let shelves = store.kind::<Shelf>("k");
        let query = || shelves.rows::<Value, Value>("a", "map");
        drop(query().take(9).await);
        drop(query().after(&String::from_utf8_lossy(cursor)).take(9).await);
        let read = shelves.key("a").call(Shuffle).timeout(WITHIN).await;
        write(&store).await.unwrap();
        service.shutdown().await;
        read.is_ok_and(|rows| rows > 0)
    })
}

/// Gives imports and the readers of feeds a kind to work on, which is `shelves`.
pub(super) async fn declare_shelves(running: &Running) {
    let store = running.service.store().unwrap();
    durable::names::Server::<Shelf>::named("shelves")
        .declare(&running.service, durable::Kind::default())
        .unwrap();
    store
        .declare_changes("shelves", Feed::new().consumer("mirror", async |_| Ok::<_, Infallible>(())))
        .unwrap();
    // The store's version rises, and the feed begins.
    node::pass(WITHIN).await;
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Shelf {
    boxes: Vec<Item>,
    named: BTreeMap<String, Item>,
    map: Map<i64, Item>,
    log: Log<Item>,
}

#[derive(Default, Serialize, Deserialize)]
struct Item {
    size: u8,
}

/// Reads the rows, and moves and changes structs that may have unknown fields. The reply is the number of rows.
#[derive(Serialize, Deserialize)]
struct Shuffle;

impl Wire for Shelf {
    const TAG: &'static str = "shelf";
}

impl Wire for Shuffle {
    const TAG: &'static str = "shuffle";
}

impl Request for Shuffle {
    type Reply = usize;
}

impl GenServer for Shelf {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Shuffle>();
    }
}

impl HandleCall<Shuffle> for Shelf {
    async fn call(&mut self, _: Shuffle, reply: ReplyTo<usize>, _: &mut Cx<Self>) -> Outcome {
        let rows = self.map.range(..).take(9).await.len() + self.log.range(..).take(9).await.len();
        self.boxes.reverse();
        self.named.values_mut().for_each(|item| item.size ^= 1);
        self.map.remove(&0).await;
        self.map.insert(1, Item::default()).await;
        self.log.push(Item::default());
        self.log.keep_last(1);
        reply.send(rows)
    }
}

/// The prefix of the rows of collection 1 of the key `k/a`.
const COLLECTION: &[u8] = b"K\0\x03k/a\0\0\0\0\0\0\0\x01";
