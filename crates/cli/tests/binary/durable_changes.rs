//! What an operator does with a feed of changes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use clusterluck::Cluster;
use clusterluck::app::prelude::*;
use serde_json::json;

use crate::guide::from_runbooks;
use crate::support::{Place, eventually};

const PATIENCE: Duration = Duration::from_secs(100);
const LAMPS: Server<Lamp> = Server::named("lamps");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Lamp {
    is_on: bool,
}

#[clusterluck::server]
impl Lamp {
    async fn switch(&mut self) {
        self.is_on = !self.is_on;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_lists_a_feed_and_repeats_the_scan_of_its_consumer() {
    let place = Place::new();
    let scans = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&scans);
    let feed = durable::Feed::new().consumer("panel", move |batch: durable::ChangeBatch<Lamp>| {
        counted.fetch_add(batch.complete.is_some().into(), Ordering::SeqCst);
        async { Ok::<(), String>(()) }
    });
    let builder = Cluster::builder("home").cookie_file(place.cookie()).data_dir(place.path().join("home"));
    let home =
        App::new().shards(1).server(LAMPS).changes_with(LAMPS.changes(), feed).start(builder).await.unwrap();
    let entry = place.node("entry", &["--weight", "0", "--meet", &home.address().to_string()]).await;
    eventually("the first scan is complete", async || scans.load(Ordering::SeqCst) == 1).await;
    home.get(LAMPS).key("hall").switch().timeout(PATIENCE).await.unwrap();

    let streams = entry.data(&["durable", "streams"]).await;
    assert_eq!(streams["streams"][0]["name"], "lamps/changes");
    let failure = entry.run(&["durable", "events", "lamps/changes"]).await.failure();
    assert!(failure.contains("is a feed of changes"), "{failure}");
    let failure = entry.run(&["durable", "rescan", "lamps/changes", "panle"]).await.failure();
    assert!(failure.contains("it has `panel`"), "{failure}");
    assert_eq!(
        entry.data(&from_runbooks("durable rescan <feed> <consumer>", &["lamps/changes", "panel"])).await,
        json!({"rescanning": true})
    );
    eventually("the second scan is complete", async || scans.load(Ordering::SeqCst) >= 2).await;
}

#[tokio::test]
async fn a_feed_without_its_kind_or_with_two_equal_consumers_stops_the_start() {
    let feed = || durable::Feed::new().consumer("panel", |_| async { Ok::<(), String>(()) });
    let twice = feed().consumer("panel", |_| async { Ok::<(), String>(()) });
    for (app, said) in [
        (App::new().changes(LAMPS.changes()), "the server `lamps`, which is not declared"),
        (App::new().server(LAMPS).changes(LAMPS.changes()).changes(LAMPS.changes()), "declared twice"),
        (App::new().server(LAMPS).changes_with(LAMPS.changes(), twice), "panel"),
    ] {
        let error = app.start(Cluster::builder("home")).await.unwrap_err().to_string();
        assert!(error.contains(said), "{error}");
    }
}
