//! Keys whose equal values might be two rows, or whose ranges might have another order.
use std::cmp::Reverse;
use std::path::PathBuf;

use clusterluck::SortKey;
use clusterluck::app::prelude::*;
use clusterluck::durable::{AsStored, Durable};

#[derive(Serialize, Deserialize)]
#[serde(crate = "clusterluck::genserver::__private::serde")]
enum Lane {
    Slow,
}

#[derive(Serialize, Deserialize, SortKey)]
#[serde(crate = "clusterluck::genserver::__private::serde")]
struct File(PathBuf); //~ cannot order its keys by `PathBuf`

#[derive(Serialize, Deserialize, SortKey)]
#[serde(crate = "clusterluck::genserver::__private::serde")]
struct Seat { row: u16, letter: char } //~ use a tuple struct

#[derive(Serialize, Deserialize, SortKey)]
#[serde(crate = "clusterluck::genserver::__private::serde")]
enum Priority { High = 3, Low = 1 } //~ reorder the variants

#[derive(Serialize, Deserialize, SortKey)]
#[serde(crate = "clusterluck::genserver::__private::serde")]
#[serde(untagged)] //~ wrap it in `AsStored`
enum Id {
    Number(u64),
    Text(String),
}

struct Lanes(Map<Lane, u8>); //~ `Lane` cannot be the key of a map or an index
struct Newest(Map<(String, Reverse<u8>), u8>); //~ cannot be the key of a map or an index

#[derive(Default, Serialize, Deserialize, Wire)]
#[serde(crate = "clusterluck::genserver::__private::serde")]
struct Shelf {
    files: Map<AsStored<PathBuf>, u8>,
}

impl GenServer for Shelf {}

const SHELVES: Server<Shelf> = Server::named("shelves");

fn index() {
    durable::Kind::<Shelf>::default().index("newest", |_| Some(Reverse(1_u8))); //~ cannot be the key
}

fn readers(shelves: Durable<Shelf>) {
    let _ = shelves.rows::<PathBuf, u8>("a", "files"); //~ `PathBuf`
    let _ = shelves.index::<Reverse<u8>>("newest"); //~ `Reverse<u8>`
}

fn ranges(shelf: &Shelf, node: &Node) {
    let _ = shelf.files.range(..).take(9); //~ write `.in_stored_order()`
    let _ = shelf.files.range(..).in_stored_order().take(9);
    let _ = node.get(field!(SHELVES, files)).rows("a").next(); //~ write `.in_stored_order()`
}
