//! Rows, and lists of keys. They are in the sorted files, and in the page cache.

use std::sync::Arc;
use std::time::Duration;

use clusterluck_bench_cluster::load::{self, Call, Until};
use clusterluck_bench_cluster::{Failure, PATIENCE};
use tokio::time::sleep;

use crate::calls::{connect, done};
use crate::meter::{Case, Meter};
use crate::program::{BOOKS, BY_COUNT, BookMethods, HOLDERS, HolderMethods, LISTED, PAGES};
use crate::values::{Recipe, Shape, key, new_key};

pub async fn measure(meter: &Meter) -> Result<(), Failure> {
    if ["log-push", "map-new", "map-walk", "map-get", "map-page", "map-insert"]
        .iter()
        .any(|name| meter.wants(name))
    {
        rows(meter).await?;
    }
    if LISTS.iter().any(|name| meter.wants(name)) {
        lists(meter).await?;
    }
    Ok(())
}

async fn rows(meter: &Meter) -> Result<(), Failure> {
    let books = meter.client.get(BOOKS);
    let log = books.key("log");
    meter
        .measure(Case::new("log-push").units(BATCH), move |_| done(log.push(BATCH, ROW).timeout(PATIENCE)))
        .await?;
    let book = books.key("large");
    let new = move |_| done(books.key(new_key()).insert(0, BATCH, ROW).timeout(PATIENCE));
    meter.measure(Case::new("map-new").floor("log-push").units(BATCH), new).await?;

    let filled = book.clone();
    let fill = move |call: Call| done(filled.insert(call.number * BATCH, BATCH, ROW).timeout(PATIENCE));
    load::run(1, Until::Calls(ROWS / BATCH), fill).await?;
    push_into_files(meter).await?;

    let (walked, searched, client) = (book.clone(), book.clone(), meter.client.clone());
    let walk = move |_| all(walked.walk(2_000).timeout(PATIENCE), 2_000);
    meter.measure(Case::new("map-walk").units(2_000), walk).await?;
    let look_up = move |_| all(searched.look_up(ROWS, BATCH).timeout(PATIENCE), BATCH);
    meter.measure(Case::new("map-get").floor("map-walk").units(BATCH), look_up).await?;
    let page = move |_| {
        let mut rows = client.get(PAGES).rows("large").range(new_key()..);
        async move { Ok(rows.take(PAGE).await.map(drop)?) }
    };
    meter.measure(Case::new("map-page").floor("map-walk").callers(16).units(PAGE), page).await?;
    let insert =
        move |call: Call| done(book.insert(ROWS + call.number * BATCH, BATCH, ROW).timeout(PATIENCE));
    meter.measure(Case::new("map-insert").floor("map-new").units(BATCH), insert).await
}

async fn lists(meter: &Meter) -> Result<(), Failure> {
    let listed = meter.client.get(LISTED);
    let (filled, read) = (listed.clone(), listed.clone());
    let fill = move |call: Call| done(filled.key(key(call.number)).bump().timeout(PATIENCE));
    load::run(256, Until::Calls(KEYS), fill).await?;
    push_into_files(meter).await?;

    let read = move |_| done(read.key(key(fastrand::usize(..KEYS))).count().timeout(PATIENCE));
    meter.measure(Case::new("cold-key").floor("read/empty/0k").callers(64), read).await?;
    let keys = move |_| {
        let keys = listed.keys("");
        all(async move { keys.take(KEYS).await.map(|keys| keys.len()) }, KEYS)
    };
    meter.measure(Case::new("keys").units(KEYS), keys).await?;
    let client = meter.client.clone();
    let page = move |_| {
        let mut entries = client.get(BY_COUNT);
        all(async move { entries.take(PAGE).await.map(|page| page.len()) }, PAGE)
    };
    meter.measure(Case::new("index-page").floor("read/empty/0k").callers(16), page).await?;
    let connections = connect(meter, 16).await?;
    let get = move |call: Call| {
        let connections = Arc::clone(&connections);
        let path = format!("/api/indexes/listed/by_count?limit={PAGE}");
        async move { connections[call.caller].lock().await.request("GET", &path, "", "").await }
    };
    meter.measure(Case::new("index-http").floor("index-page").callers(16), get).await?;
    #[cfg(feature = "unreleased")]
    records(meter).await?;
    Ok(())
}

#[cfg(feature = "unreleased")]
async fn records(meter: &Meter) -> Result<(), Failure> {
    let client = meter.client.clone();
    let page = move |_| {
        let mut entries = client.get(BY_COUNT).with_states(LISTED);
        all(async move { entries.take(PAGE).await.map(|page| page.len()) }, PAGE)
    };
    meter.measure(Case::new("index-states").floor("index-page").callers(16), page).await?;
    let client = meter.client.clone();
    let count = move |_| {
        let entries = client.get(BY_COUNT);
        all(async move { entries.count().await.map(|count| count as usize) }, KEYS)
    };
    meter.measure(Case::new("index-count").floor("keys").units(KEYS), count).await?;
    let listed = meter.client.get(LISTED);
    let scan = move |_| {
        let mut states = listed.scan();
        all(async move { states.take(KEYS).await.map(|states| states.len()) }, KEYS)
    };
    meter.measure(Case::new("scan").floor("keys").units(KEYS), scan).await
}

/// Other writes start a checkpoint.
async fn push_into_files(meter: &Meter) -> Result<(), Failure> {
    let holders = meter.client.get(HOLDERS);
    let recipe = Recipe { shape: Shape::Text, bytes: 900_000 };
    load::run(2, Until::Calls(40), move |_| done(holders.key(new_key()).fill(recipe).timeout(PATIENCE)))
        .await?;
    sleep(Duration::from_secs(3)).await;
    Ok(())
}

/// Fails unless a request returns the expected count.
pub async fn all<E: Into<Failure>>(
    request: impl IntoFuture<Output = Result<usize, E>>,
    expected: usize,
) -> Result<(), Failure> {
    match request.await.map_err(Into::into)? {
        found if found == expected => Ok(()),
        found => Err(format!("{found} of {expected} were found").into()),
    }
}

const LISTS: [&str; 7] =
    ["cold-key", "keys", "index-page", "index-http", "index-states", "index-count", "scan"];
/// One struct with an id, money and a time.
const ROW: Recipe = Recipe { shape: Shape::Rich, bytes: 140 };
const ROWS: usize = 20_000;
/// The rows of one turn.
const BATCH: usize = 200;
const KEYS: usize = 20_000;
const PAGE: usize = 20;
