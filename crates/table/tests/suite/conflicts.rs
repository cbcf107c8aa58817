//! Drops and creations that not all nodes have taken part in.

use std::sync::Arc;

use bytes::Bytes;
use netkernel::{Dispatch, MemoryNetwork, Peer, Refusal, Responder, ServerName};
use table::{AdminError, Copies, TableError, Tables};
use tokio::time::sleep;

use crate::admin::{NAMES, SECOND, files, open_all, people, restart};
use crate::common::{Node, nodes};

#[tokio::test(start_paused = true)]
async fn a_drop_in_another_cluster_deletes_nothing() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = nodes(&network, &NAMES, Some(folder.path())).await;
    let tables = open_all(&nodes, 3).await;
    tables[0].set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    // It has the file, and has not opened the table.
    nodes.pop().unwrap().stop().await;
    let cedar = Node::start(&network, "cedar", Some(folder.path().join("cedar"))).await;
    cedar.join(&NAMES);

    let stranger = Node::start(&network, "dogwood", None).await;
    stranger.join(&["dogwood"]);
    people(&stranger, 3).await.drop_table().await.unwrap();
    stranger.join(&NAMES);
    sleep(5 * SECOND).await;
    let read = people(&cedar, 3).await.get("ada").copies(Copies::All).await;
    assert_eq!(read.unwrap().as_deref(), Some("countess"));

    // A drop here also supersedes what the other cluster has made of the table.
    people(&stranger, 3).await;
    tables[0].drop_table().await.unwrap();
    assert!(stranger.tables.infos().is_empty());
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn a_member_that_missed_two_drops_and_an_empty_newcomer_follow_them() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = nodes(&network, &NAMES, Some(folder.path())).await;
    let tables = open_all(&nodes, 3).await;
    tables[0].set("ada", "countess".into()).copies(Copies::All).await.unwrap();
    nodes.pop().unwrap().stop().await;
    for _ in 0..2 {
        tables[0].drop_table().await.unwrap();
        tables[0].recreate().await.unwrap();
    }
    let (_cedar, cedar) = restart(&network, folder.path(), "cedar", 3).await;
    let (_dogwood, dogwood) = restart(&network, folder.path(), "dogwood", 3).await;
    sleep(10 * SECOND).await;
    for table in [cedar, dogwood] {
        assert_eq!(table.get("ada").copies(Copies::All).await, Ok(None));
    }
}

/// A node that answers an empty catalog, and fails before it has stored any other.
struct Failing(Tables);

impl Dispatch for Failing {
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        self.0.cast(from, server, body)
    }

    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder) {
        match server.as_str() {
            "$table-catalog" if body.len() > 2 => responder.refuse(Refusal::NoReply),
            _ => self.0.call(from, server, body, responder),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_drop_that_no_majority_has_stored_has_an_unknown_outcome() {
    let network = MemoryNetwork::new();
    let failing = Node::start_behind(&network, "birch", None, |tables| Arc::new(Failing(tables))).await;
    let nodes = [Node::start(&network, "ash", None).await, failing];
    nodes.iter().for_each(|node| node.join(&NAMES[..2]));
    let ash = open_all(&nodes, 3).await.remove(0);
    ash.set("ada", "countess".into()).await.unwrap();
    for _ in 0..2 {
        let dropped = ash.drop_table().await;
        assert!(matches!(dropped, Err(AdminError::Unconfirmed { reached: 1, members: 2 })), "{dropped:?}");
    }
    assert!(matches!(ash.recreate().await, Err(AdminError::NoQuorum { reached: 1, members: 2 })));
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_does_not_create_a_table_that_the_others_have_created() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = nodes(&network, &NAMES, Some(folder.path())).await;
    open_all(&nodes, 3).await[0].drop_table().await.unwrap();
    nodes.remove(0).stop().await;
    let birch = people(&nodes[0], 2).await;

    // Its factor would win a tie.
    let (_ash, ash) = restart(&network, folder.path(), "ash", 5).await;
    sleep(10 * SECOND).await;
    birch.set("ada", "countess".into()).await.unwrap();
    assert!(ash.get("ada").await.unwrap().is_some());
    assert_eq!((ash.copies(), birch.copies()), (2, 2));
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn restarted_nodes_create_a_dropped_table_once_they_are_a_majority() {
    for names in [&NAMES[..1], &NAMES] {
        let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
        let nodes = nodes(&network, names, Some(folder.path())).await;
        let first = open_all(&nodes, 3).await.remove(0);
        first.set("ada", "countess".into()).await.unwrap();
        first.drop_table().await.unwrap();
        for node in nodes {
            node.stop().await;
        }
        let ash = Node::start(&network, "ash", Some(folder.path().join("ash"))).await;
        let table = people(&ash, 3).await;
        ash.join(names);
        let mut others = Vec::new();
        for name in &names[1..] {
            if others.is_empty() {
                assert_eq!(table.get("ada").await, Err(TableError::Dropped));
                assert_eq!(files(folder.path(), "ash"), ["catalog"]);
            }
            others.push(restart(&network, folder.path(), name, 3).await);
            sleep(5 * SECOND).await;
        }
        assert_eq!(table.get("ada").await, Ok(None));
    }
}

#[tokio::test(start_paused = true)]
async fn a_tie_does_not_displace_a_table_with_keys() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let mut nodes = Vec::new();
    for name in NAMES {
        let node = Node::start(&network, name, Some(folder.path().join(name))).await;
        node.join(&[name]);
        people(&node, 1).await.drop_table().await.unwrap();
        nodes.push(node);
    }
    people(&nodes[0], 1).await.set("ada", "countess".into()).await.unwrap();
    let empty = people(&nodes[1], 1).await;
    nodes[2].tables.table::<u64>("people").copies(3).open().await.unwrap();
    nodes[2].join(&NAMES);
    sleep(5 * SECOND).await;
    assert_eq!(empty.set("alan", "codebreaker".into()).await, Err(TableError::Dropped));

    nodes.remove(0).stop().await;
    let ash = Node::start(&network, "ash", Some(folder.path().join("ash"))).await;
    ash.join(&["ash"]);
    assert!(people(&ash, 1).await.get("ada").await.unwrap().is_some());
}
