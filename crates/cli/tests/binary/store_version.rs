//! The version and the replication factor of the durable store, as an operator changes them.

use rustix::process::Signal;
use serde_json::json;

use crate::support::{Place, eventually, finished};
use crate::terminal::Terminal;

#[tier::slow]
#[tokio::test]
async fn a_held_version_rises_after_a_restart_and_the_factor_falls_only_when_confirmed() {
    let place = Place::new();
    let ports = [(); 3].map(|()| place.reserve_port());
    let start = async |id: &str, port: &str, more: &[&str]| {
        let (folder, meet) = (place.path().join(id).display().to_string(), format!("127.0.0.1:{}", ports[0]));
        let store = ["--durable", "ash", "--data-dir", &folder, "--meet", &meet, "--expect", "1"];
        place.node_at(id, port, &[&store, more].concat()).await
    };
    let ash = start("ash", &ports[0], &["--hold-store-version"]).await;
    let _others = (start("birch", &ports[1], &[]).await, start("cedar", &ports[2], &[]).await);
    let shows = async |port: &str, expected| {
        let shown = finished(place.towards(port).arg("durable")).await.document();
        json!([shown["data"]["version"], shown["data"]["outdated"]]) == expected
    };
    eventually("only ash holds the version", async || shows(&ports[1], json!([1, ["ash"]])).await).await;
    let refusal = ash.run(&["durable", "split", "0", "--yes"]).await.failure();
    assert!(refusal.contains("hold the version") && refusal.contains("`ash`"), "{refusal}");
    ash.signal(Signal::TERM);
    assert!(ash.ended().await.0);
    let ash = start("ash", &ports[0], &[]).await;
    eventually("the version has risen", async || shows(&ports[0], json!([5, []])).await).await;

    for (switch, grows) in [("on", true), ("off", false)] {
        assert_eq!(ash.data(&["durable", "grow", switch]).await, json!({"grows": grows}));
        eventually("each shard shows it", async || {
            let store = ash.data(&["durable"]).await;
            store["shards"].as_array().unwrap().iter().all(|shard| shard["grows"] == grows)
        })
        .await;
    }
    for (factor, reason) in [("1", "add --yes"), ("2", "1, 3, 5"), ("5", "add members first")] {
        let refusal = ash.run(&["durable", "replication-factor", factor]).await.failure();
        assert!(refusal.contains(reason), "{refusal}");
    }
    for (answer, factor) in [("no\n", 3), ("yes\n", 1)] {
        let mut terminal =
            Terminal::run(place.towards(&ports[0]).args(["durable", "replication-factor", "1"]));
        terminal.until("type `yes`").await;
        terminal.type_in(answer);
        let (shown, has_succeeded) = terminal.ended().await;
        assert_eq!(has_succeeded, factor == 1, "{shown}");
        assert_eq!(ash.data(&["durable"]).await["copies"], factor);
    }
    assert_eq!(ash.data(&["durable", "replication-factor", "3"]).await, json!({"replication_factor": 3}));
    let store = ash.data(&["durable"]).await;
    let mut shards = store["shards"].as_array().unwrap().iter();
    assert!(shards.all(|shard| shard["replicas"].as_array().unwrap().len() == 3), "{store}");
}
