//! A request that arrives after its caller has given up replaces nothing that was written since.

use std::time::Duration;

use netkernel::MemoryNetwork;
use table::proto::Timed;
use table::{AdminError, Key, Table, TableError};
use tokio::time::{sleep, timeout};

use crate::common::three_and_one;

const SECOND: Duration = Duration::from_secs(1);

/// Begins each kind of write, and gives up on it before any reply can arrive.
async fn abandon_writes(table: &Table<String>) {
    let writes = async {
        tokio::join!(
            table.set("set", "old".into()).into_future(),
            table.remove(("field", "email")).into_future(),
            table.remove("row").into_future(),
            table.clear(),
        )
    };
    timeout(SECOND * 3 / 2, writes).await.unwrap_err();
}

async fn write_later(table: &Table<String>) {
    table.set("set", "new".into()).await.unwrap();
    table.set(("field", "email"), "new".into()).await.unwrap();
    table.set(("row", "email"), "new".into()).await.unwrap();
}

async fn assert_later_writes_stand(table: &Table<String>) {
    sleep(10 * SECOND).await;
    for row in ["set", "field", "row"] {
        let values: Vec<String> =
            table.row(row).await.unwrap().into_iter().flat_map(table::Read::into_values).collect();
        assert_eq!(values, ["new"], "{row}");
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_write_that_was_held_up_on_its_way_to_the_coordinator() {
    let network = MemoryNetwork::new();
    let (_nodes, [_, birch, _, dogwood]) = three_and_one(&network).await;
    let replicas = ["ash", "birch", "cedar"];
    replicas.iter().for_each(|node| network.mute("dogwood", node));
    abandon_writes(&dogwood).await;
    write_later(&birch).await;
    replicas.iter().for_each(|node| network.heal("dogwood", node));
    assert_later_writes_stand(&birch).await;
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_write_whose_local_coordinator_was_still_reading() {
    let network = MemoryNetwork::new();
    let (_nodes, [ash, birch, ..]) = three_and_one(&network).await;
    let others = ["birch", "cedar"];
    others.iter().for_each(|node| network.mute("ash", node));
    abandon_writes(&ash).await;
    write_later(&birch).await;
    others.iter().for_each(|node| network.heal("ash", node));
    assert_later_writes_stand(&birch).await;
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn no_write_runs_for_a_client_that_has_given_up() {
    let network = MemoryNetwork::new();
    let (_nodes, [ash, .., dogwood]) = three_and_one(&network).await;
    ash.set("ada", "kept".into()).await.unwrap();
    ash.claim("billing", 1).await.unwrap().set("kept".into()).await.unwrap();
    // One coordinates its own requests, and the other has no replica.
    for table in [&ash, &dogwood] {
        let table = table.clone().on_behalf_of(|| async { false });
        let value = Timed { value: table.encode(&"late".into()).unwrap(), expires_in: None };
        assert_eq!(table.set("ada", "late".into()).await, Err(TableError::Abandoned));
        assert_eq!(table.remove("ada").await, Err(TableError::Abandoned));
        assert_eq!(table.load(Key::row("ada").unwrap(), vec![value]).await, Err(TableError::Abandoned));
        assert_eq!(table.clear().await, Err(TableError::Partly { rest: TableError::Abandoned.into() }));
        let repaired = table.repair_claim("billing", None).await;
        assert!(matches!(repaired, Err(AdminError::Table(TableError::Abandoned))), "{repaired:?}");
    }
    for key in ["ada", "billing"] {
        assert_eq!(ash.read(key).await.unwrap().values(), ["kept"]);
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_claim_that_was_retried_at_another_coordinator() {
    let network = MemoryNetwork::new();
    let (_nodes, [_, birch, _, dogwood]) = three_and_one(&network).await;
    network.mute("dogwood", "ash");
    let mut claim = dogwood.claim("billing", 1).await.unwrap();
    network.heal("dogwood", "ash");
    sleep(SECOND).await;
    claim.set("acknowledged".into()).await.unwrap();
    assert_eq!(birch.get("billing").await.unwrap().as_deref(), Some("acknowledged"));
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_node_without_a_replica_removes_rows_of_several_pages_and_spares_claimed_keys() {
    let network = MemoryNetwork::new();
    let (_nodes, [ash, .., dogwood]) = three_and_one(&network).await;
    for field in 0..3 {
        ash.set(("ada", field.to_string()), "x".repeat(200_000)).await.unwrap();
    }
    ash.set("bob", "butcher".into()).await.unwrap();
    ash.set("billing", "plain".into()).await.unwrap();
    assert_eq!(dogwood.claim("billing", 1).await.unwrap().value().unwrap(), "plain");
    dogwood.remove("billing").await.unwrap_err();
    dogwood.remove("ada").await.unwrap();
    assert!(ash.row("ada").await.unwrap().is_empty());
    dogwood.clear().await.unwrap();
    assert_eq!(ash.get("bob").await.unwrap(), None);
    assert_eq!(ash.get("billing").await.unwrap().as_deref(), Some("plain"));
}
