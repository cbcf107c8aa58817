//! What operators see of groups: those of a node in this very process.

use clusterluck::Cluster;
use clusterluck::genserver::GenServer;
use serde_json::json;

use crate::schemas::assert_valid;
use crate::support::Place;

struct Guest;

impl GenServer for Guest {}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_listed_with_their_nodes() {
    let place = Place::new();
    let node = Cluster::builder("host").cookie_file(place.cookie()).start().await.unwrap();
    let mut guests = Vec::new();
    for _ in 0..2 {
        let guest = node.servers().spawn_unnamed(Guest).await.unwrap();
        node.groups().join("room:7", &guest).unwrap();
        guests.push(guest);
    }
    let run = async |format| place.run_at(node.address().port(), &[format, "groups"]).await;
    let document = run("--json").await.document();
    assert_valid("groups", &document);
    assert_eq!(document["data"], json!([{"name": "room:7", "members": {"host": 2}}]));
    let text = run("--text").await.out;
    assert!(
        text.lines().nth(1).is_some_and(|line| line.split_whitespace().eq(["room:7", "2", "host"])),
        "{text}"
    );
}
