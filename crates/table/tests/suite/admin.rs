//! Dropping a table, changing its replication factor, and repairing a claimed key.

use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::{Dispatch, MemoryNetwork, Peer, Refusal, Responder, ServerName};
use table::proto::Failure;
use table::{AdminError, Copies, OpenError, Table, TableError, Tables};
use tokio::time::sleep;

use crate::common::{Node, id, nodes, three_and_one};

pub(crate) const NAMES: [&str; 3] = ["ash", "birch", "cedar"];
pub(crate) const SECOND: Duration = Duration::from_secs(1);

pub(crate) async fn people(node: &Node, copies: usize) -> Table<String> {
    node.tables.table("people").copies(copies).open().await.unwrap()
}

pub(crate) async fn open_all(nodes: &[Node], copies: usize) -> Vec<Table<String>> {
    let mut tables = Vec::new();
    for node in nodes {
        tables.push(people(node, copies).await);
    }
    tables
}

/// Opens the table before the node reaches any other, as `Builder::table` does.
pub(crate) async fn restart(
    network: &MemoryNetwork,
    folder: &Path,
    name: &str,
    copies: usize,
) -> (Node, Table<String>) {
    let node = Node::start(network, name, Some(folder.join(name))).await;
    let table = people(&node, copies).await;
    node.join(&NAMES);
    (node, table)
}

pub(crate) fn files(folder: &Path, node: &str) -> Vec<String> {
    storage::list(&folder.join(node)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_dropped_table_does_not_return_with_a_node_that_was_down() {
    // With one copy, the node that was down is the only replica.
    for copies in [1, 3] {
        let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
        let mut nodes = nodes(&network, &NAMES, Some(folder.path())).await;
        let tables = open_all(&nodes, copies).await;
        tables[1].set("ada", "countess".into()).copies(Copies::All).await.unwrap();
        let mut watch = tables[2].watch("").await.unwrap();
        nodes.remove(0).stop().await;

        assert_eq!(tables[1].drop_table().await.unwrap(), [id("ash")]);
        assert_eq!(tables[2].get("ada").await, Err(TableError::Dropped));
        while watch.next().await.map_or(true, |change| change.is_some()) {}
        assert_eq!([files(folder.path(), "birch"), files(folder.path(), "cedar")], [["catalog"]; 2]);
        assert!(nodes[0].tables.infos().is_empty() && nodes[0].tables.health().await.is_empty());

        let (_ash, old) = restart(&network, folder.path(), "ash", copies).await;
        assert_eq!(old.get("ada").copies(Copies::One).await, Err(TableError::Dropped));
        assert_eq!(old.drop_table().await.unwrap(), []);
        assert_eq!(files(folder.path(), "ash"), ["catalog"]);

        tables[2].recreate().await.unwrap();
        assert!(matches!(old.recreate().await, Err(AdminError::Exists)));
        tables[1].set("alan", "codebreaker".into()).copies(Copies::All).await.unwrap();
        assert_eq!(old.get("ada").copies(Copies::All).await, Ok(None));
        assert!(old.get("alan").await.unwrap().is_some());
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_node_that_missed_a_drop_joins_the_next_table_without_its_old_keys() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = nodes(&network, &NAMES, Some(folder.path())).await;
    let tables = open_all(&nodes, 3).await;
    tables[0].set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    nodes.pop().unwrap().stop().await;
    tables[0].drop_table().await.unwrap();
    people(&nodes[0], 3).await.set("alan", "codebreaker".into()).timeout(10 * SECOND).await.unwrap();
    // Nothing but the files remembers the drop.
    for node in nodes {
        node.stop().await;
    }
    std::fs::remove_file(folder.path().join("ash/catalog")).unwrap();

    let (_cedar, cedar) = restart(&network, folder.path(), "cedar", 3).await;
    let (_ash, ash) = restart(&network, folder.path(), "ash", 3).await;
    let _birch = restart(&network, folder.path(), "birch", 3).await;
    sleep(10 * SECOND).await;
    assert_eq!(cedar.get("ada").copies(Copies::All).await, Ok(None));
    assert!(cedar.get("alan").copies(Copies::One).await.unwrap().is_some());
    assert!(ash.compare().await.is_equal());
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn the_name_of_a_dropped_table_takes_another_type_and_factor() {
    let network = MemoryNetwork::new();
    let (nodes, [ash, birch, ..]) = three_and_one(&network).await;
    ash.claim("ada", 7).await.unwrap().set("countess".into()).await.unwrap();
    ash.drop_table().await.unwrap();
    let numbers = nodes[0].tables.table::<u64>("people").copies(1).open().await.unwrap();
    let old_type = nodes[1].tables.table::<String>("people").open().await;
    assert!(matches!(old_type, Err(OpenError::Unlike { .. })));
    assert_eq!(birch.get("ada").await, Err(TableError::Dropped));

    let there = nodes[1].tables.table::<u64>("people").open().await.unwrap();
    numbers.set("ada", 1815).await.unwrap();
    assert_eq!((there.get("ada").await, there.copies()), (Ok(Some(1815)), 1));
    assert_eq!(ash.get("ada").await, Err(TableError::Dropped));
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_minority_drops_nothing_and_a_silent_member_stops_a_resize() {
    let network = MemoryNetwork::new();
    let (_nodes, [ash, birch, ..]) = three_and_one(&network).await;
    ash.set("ada", "countess".into()).await.unwrap();
    ["birch", "cedar", "dogwood"].iter().for_each(|other| network.cut("ash", other));
    assert!(matches!(ash.drop_table().await, Err(AdminError::NoQuorum { reached: 1, members: 4 })));
    let resized = birch.set_copies(2, drop).await;
    assert!(matches!(resized, Err(AdminError::Unreachable { node }) if node == id("ash")));
    assert!(matches!(birch.set_copies(0, drop).await, Err(AdminError::Copies { copies: 0 })));
    assert_eq!((birch.get("ada").await.unwrap().is_some(), birch.copies()), (true, 3));
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn reads_see_every_acknowledged_write_while_the_factor_goes_up_and_down() {
    let network = MemoryNetwork::new();
    let (nodes, tables) = three_and_one(&network).await;
    let (is_done, written) = (Cell::new(false), Cell::new(0));
    let writes = async {
        while !is_done.get() {
            let (number, key) = (written.get(), written.get().to_string());
            while tables[number % 4].set(&key, key.clone()).await.is_err() {}
            assert_eq!(tables[(number + 1) % 4].get(&key).await, Ok(Some(key)));
            written.set(number + 1);
            sleep(SECOND / 20).await;
        }
    };
    let resizes = async {
        let mut steps = Vec::new();
        for copies in [1, 4, 2] {
            tables[3].set_copies(copies, |resize| steps.push(resize.copies)).await.unwrap();
            assert!(tables.iter().all(|table| table.copies() == copies));
        }
        is_done.set(true);
        steps.dedup();
        assert_eq!(steps, [3, 2, 1, 2, 3, 4, 3, 2]);
    };
    tokio::join!(writes, resizes);
    sleep(2 * SECOND).await;
    let keys: Vec<usize> = nodes.iter().map(|node| node.tables.infos()[0].counts.keys).collect();
    assert_eq!(keys, [written.get(), written.get(), 0, 0]);
    assert!(written.get() > 20 && tables[0].compare().await.is_equal());
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_raised_factor_survives_restarts_and_the_loss_of_the_first_replica() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let nodes = nodes(&network, &NAMES, Some(folder.path())).await;
    let tables = open_all(&nodes, 1).await;
    tables[0].set("ada", "countess".into()).await.unwrap();
    let (one, other) = tokio::join!(tables[1].set_copies(3, drop), tables[2].set_copies(3, drop));
    one.and(other).unwrap();
    for node in nodes {
        node.stop().await;
    }
    // One has the old factor in its configuration, and the other the new one.
    let (_birch, birch) = restart(&network, folder.path(), "birch", 1).await;
    let _cedar = restart(&network, folder.path(), "cedar", 3).await;
    assert_eq!((birch.get("ada").await.unwrap().as_deref(), birch.copies()), (Some("countess"), 3));
}

/// A node without the catalog's server, as in a program without tables.
struct WithoutCatalog(Tables);

impl Dispatch for WithoutCatalog {
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        self.0.cast(from, server, body)
    }

    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder) {
        match server.as_str() {
            "$table-catalog" => responder.refuse(Refusal::NoProc),
            _ => self.0.call(from, server, body, responder),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_is_changed_while_a_member_has_no_catalog() {
    let network = MemoryNetwork::new();
    let birch = Node::start_behind(&network, "birch", None, |tables| Arc::new(WithoutCatalog(tables))).await;
    let nodes = [Node::start(&network, "ash", None).await, birch];
    nodes.iter().for_each(|node| node.join(&NAMES[..2]));
    let ash = open_all(&nodes, 3).await.remove(0);
    ash.claim("ada", 1).await.unwrap().set("countess".into()).await.unwrap();
    let dropped = ash.drop_table().await.map(drop);
    for refused in [dropped, ash.set_copies(1, drop).await, ash.repair_claim("ada", None).await.map(drop)] {
        assert!(matches!(refused, Err(AdminError::NoTables { node }) if node == id("birch")));
    }
    assert_eq!((ash.get("ada").await.unwrap().is_some(), ash.copies()), (true, 3));
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_repair_fences_the_holder_and_yields_to_the_next() {
    let network = MemoryNetwork::new();
    let (_nodes, [ash, birch, _, dogwood]) = three_and_one(&network).await;
    assert!(matches!(dogwood.repair_claim("ada", None).await, Err(AdminError::NotClaimed)));
    let mut holder = ash.claim("ada", 7).await.unwrap();
    holder.set("wrong".into()).await.unwrap();

    assert_eq!(dogwood.repair_claim("ada", Some("countess".into())).await.unwrap(), 8);
    let late = holder.set("late".into()).await;
    assert!(
        matches!(late, Err(TableError::Failed { failure: Failure::Fenced { token: 8 }, .. })),
        "{late:?}"
    );
    let mut next = birch.claim("ada", 8).await.unwrap();
    assert_eq!(next.value().map(String::as_str), Some("countess"));
    next.set("mathematician".into()).await.unwrap();
    assert_eq!(ash.get("ada").await.unwrap().as_deref(), Some("mathematician"));

    assert_eq!(ash.repair_claim("ada", None).await.unwrap(), 9);
    assert_eq!(birch.get("ada").await, Ok(None));
    ash.claim("ada", u64::MAX).await.unwrap();
    assert!(matches!(ash.repair_claim("ada", None).await, Err(AdminError::Table(TableError::Failed { .. }))));
}
