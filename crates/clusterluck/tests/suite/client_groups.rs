//! Subscriptions, and groups and names from a client.

use clusterluck::groups::{ClientError, ClientSubscription, JoinError};
use clusterluck::netkernel::MemoryNetwork;
use clusterluck::prelude::*;

use crate::common::{self, Echo, SECOND, Say, cookie, ring_of};

const ROOM: &str = "room:7";

#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
struct News(u32);

#[derive(Debug, PartialEq, Serialize, Deserialize, Wire)]
struct Picture(String);

async fn client(network: &MemoryNetwork, name: &str, seed: &Cluster) -> Client {
    let builder = Client::builder().cookie(cookie(false)).transport(network.host(name));
    builder.seed(seed.address().to_string()).connect().await.unwrap()
}

/// The number of members that each node knows, once updates have spread.
async fn known(nodes: &[Cluster]) -> Vec<usize> {
    tokio::time::sleep(2 * SECOND).await;
    nodes.iter().map(|node| node.groups().members_everywhere()).collect()
}

/// The node that holds the only subscription.
fn gateway(nodes: &[Cluster]) -> usize {
    nodes.iter().position(|node| node.groups().members_here() == 1).unwrap()
}

async fn next<M: Wire>(subscription: &mut ClientSubscription<M>) -> Option<M> {
    let next = tokio::time::timeout(60 * SECOND, subscription.recv()).await;
    next.expect("a message or a gap").ok().map(|message| message.expect("the client runs"))
}

#[tokio::test(start_paused = true)]
async fn subscribers_on_nodes_and_clients_get_what_nodes_and_clients_publish_in_order() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    let (reader, writer) = (client(&network, "r", &nodes[0]).await, client(&network, "w", &nodes[2]).await);
    let mut on_client = reader.groups().subscribe::<News>(ROOM).await.unwrap();
    let mut on_node = nodes[1].groups().subscribe::<News>(ROOM).unwrap();
    assert_eq!(known(&nodes).await, [2, 2, 2]);
    assert_eq!(nodes[0].groups().members::<Echo>(ROOM), [], "a subscriber has no address");
    assert!(tokio::time::timeout(SECOND, nodes[0].groups().watch::<Echo>(ROOM).next()).await.is_err());
    // Silence is no failure, however long.
    assert!(tokio::time::timeout(120 * SECOND, on_client.recv()).await.is_err());

    for (node, number) in nodes.iter().zip(0..) {
        assert_eq!(node.groups().abcast(ROOM, &News(number)).await.unwrap().members, 2);
    }
    let other = writer.groups().abcast(ROOM, &Picture("another type".into())).await.unwrap();
    assert_eq!((other.members, other.missed), (0, 2));
    assert_eq!(writer.groups().abcast(ROOM, &News(3)).await.unwrap().members, 2);
    for number in 0..4 {
        assert_eq!(next(&mut on_client).await, Some(News(number)));
        assert_eq!(on_node.recv().await, Ok(Some(News(number))));
    }
    drop((on_client, on_node));
    assert_eq!(known(&nodes).await, [0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_subscriber_that_lags_learns_where_it_missed_messages() {
    let node = common::node(&MemoryNetwork::new(), "n").await;
    let mut slow = node.groups().subscribe::<News>(ROOM).unwrap();
    for number in 0..1_030 {
        let delivery = node.groups().abcast(ROOM, &News(number)).await.unwrap();
        assert_eq!(delivery.missed, usize::from(number >= 1_024));
    }
    for number in 0..1_024 {
        assert_eq!(slow.recv().await, Ok(Some(News(number))));
    }
    node.groups().abcast(ROOM, &News(7)).await.unwrap();
    assert!(slow.recv().await.is_err());
    assert_eq!(slow.recv().await, Ok(Some(News(7))));
    node.shutdown(SECOND).await;
    assert_eq!(slow.recv().await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_read_costs_its_node_bounded_memory() {
    let network = MemoryNetwork::new();
    let node = common::node(&network, "n").await;
    let client = client(&network, "c", &node).await;
    let mut slow = client.groups().subscribe::<Picture>(ROOM).await.unwrap();
    let (picture, mut accepted) = (Picture("x".repeat(3 << 20)), 0);
    while node.groups().abcast(ROOM, &picture).await.unwrap().members == 1 {
        accepted += 1;
        assert!(accepted < 10);
        tokio::time::sleep(SECOND).await;
    }
    for _ in 0..accepted {
        assert!(next(&mut slow).await.as_ref() == Some(&picture));
    }
    assert_eq!(next(&mut slow).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_subscription_moves_when_its_node_stops_or_goes_silent_and_ends_with_its_client() {
    let network = MemoryNetwork::new();
    let mut nodes = ring_of(&network, 3).await;
    let client = client(&network, "c", &nodes[0]).await;
    let mut room = client.groups().subscribe::<News>(ROOM).await.unwrap();

    nodes.remove(gateway(&nodes)).shutdown(10 * SECOND).await;
    assert_eq!(next(&mut room).await, None);
    assert_eq!(known(&nodes).await, [1, 1]);
    assert_eq!(client.groups().abcast(ROOM, &News(1)).await.unwrap().members, 1);
    assert_eq!(next(&mut room).await, Some(News(1)));

    let silent = gateway(&nodes);
    network.mute("c", nodes[silent].id().as_str());
    assert_eq!(next(&mut room).await, None);
    tokio::time::sleep(30 * SECOND).await;
    assert_eq!(known(&nodes).await, [1, 1], "the silent node has dropped its subscriber");
    nodes[silent].groups().abcast(ROOM, &News(2)).await.unwrap();
    assert_eq!(next(&mut room).await, Some(News(2)));

    client.shutdown(SECOND).await;
    assert_eq!(tokio::time::timeout(60 * SECOND, room.recv()).await, Ok(Ok(None)));
    assert_eq!(known(&nodes).await, [0, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_publication_whose_outcome_is_unknown_is_not_repeated_at_another_node() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 2).await;
    let client = client(&network, "c", &nodes[0]).await;
    let _room = client.groups().subscribe::<News>(ROOM).await.unwrap();
    let silent = gateway(&nodes);
    let mut witness = nodes[1 - silent].groups().subscribe::<News>(ROOM).unwrap();
    network.mute("c", nodes[silent].id().as_str());
    let error = client.groups().abcast(ROOM, &News(1)).await.unwrap_err();
    assert_eq!(error.executed(), Executed::Maybe, "{error}");
    assert!(tokio::time::timeout(SECOND, witness.recv()).await.is_err());
    assert_eq!(client.groups().members::<Echo>(ROOM).await, Ok(Vec::new()), "a read fails over");
}

#[tokio::test(start_paused = true)]
async fn a_client_calls_the_members_of_a_group_and_the_server_of_a_name() {
    let network = MemoryNetwork::new();
    let nodes = ring_of(&network, 3).await;
    let names: Vec<_> = nodes.iter().map(|node| node.spawn_names().unwrap()).collect();
    for (node, names) in nodes.iter().zip(&names) {
        let echo = node.servers().spawn_unnamed(Echo::of(node.id())).await.unwrap();
        node.groups().join(ROOM, &echo).unwrap();
        names.register(&format!("echo of {}", node.id()), &echo).await.unwrap();
    }
    let _subscription = nodes[0].groups().subscribe::<News>(ROOM).unwrap();
    assert_eq!(known(&nodes).await, [4, 4, 4]);

    let (one, two) = (client(&network, "c1", &nodes[0]).await, client(&network, "c2", &nodes[0]).await);
    let members = one.groups().members::<Echo>(ROOM).await.unwrap();
    assert_eq!(members.len(), 3);
    for (member, node) in members.iter().zip(&nodes) {
        let named = two.whereis::<Echo>(&format!("echo of {}", node.id())).await.unwrap().unwrap();
        for addr in [member, &named] {
            assert_eq!(addr.call(Say("hello".into())).await.unwrap().0, node.id().as_str());
        }
    }
    assert_eq!(two.whereis::<Echo>("nobody").await, Ok(None));
    assert!(matches!(one.groups().abcast("$groups", &News(1)).await, Err(ClientError::Name(_))));
    assert!(matches!(nodes[0].groups().subscribe::<News>(""), Err(JoinError::Name(_))));
}
