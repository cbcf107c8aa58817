//! The typed handle of a key: its calls and casts reach the owner, and fail over alike.

use clusterluck::genserver::{CastFailure, Cx};
use clusterluck::netkernel::{MemoryNetwork, NodeId};
use clusterluck::{ByKey, Cluster, HolderCallError};
use tokio::time::Instant;

use crate::common::{SECOND, agree, node, ring_of};
use crate::holders::{client, key_of};

#[derive(Default)]
struct Shard(Vec<u64>);

#[clusterluck::server]
impl Shard {
    #[cast]
    async fn put(&mut self, value: u64) {
        self.0.push(value);
    }

    #[cast]
    async fn rest(&mut self) {
        tokio::time::sleep(10 * SECOND).await;
    }

    /// Its node, and the values since the last call.
    async fn take(&mut self, cx: &mut Cx<Self>) -> (NodeId, Vec<u64>) {
        (cx.system().node().clone(), std::mem::take(&mut self.0))
    }
}

async fn shards(network: &MemoryNetwork, size: usize) -> Vec<Cluster> {
    let nodes = ring_of(network, size).await;
    for node in &nodes {
        node.spawn("shard", Shard::default()).await.unwrap();
    }
    nodes
}

/// Casts a value and calls for it. Returns the node that got both.
async fn reached(shard: &ByKey<Shard>) -> NodeId {
    shard.put(7).await.unwrap();
    let (node, values) = shard.take().await.unwrap();
    assert_eq!(values, [7]);
    node
}

#[tokio::test(start_paused = true)]
async fn a_node_reaches_the_owner_of_each_type_of_key() {
    let nodes = shards(&MemoryNetwork::new(), 3).await;
    for number in 0..20_u64 {
        let text = number.to_string();
        let owner = nodes[0].view().ring().owner(number).unwrap().id.clone();
        assert_eq!(reached(&nodes[0].by_key("shard", number)).await, owner);
        assert_eq!(reached(&nodes[1].by_key("shard", &text)).await, owner);
        assert_eq!(reached(&nodes[2].by_key("shard", text.as_bytes())).await, owner);
    }
}

/// It has a session only with its seed, which is a replica of each key.
#[tokio::test(start_paused = true)]
async fn the_first_message_of_a_client_goes_to_the_owner() {
    let network = MemoryNetwork::new();
    let nodes = shards(&network, 3).await;
    for owner in &nodes {
        let caster = client(&network, &nodes[0]).await;
        assert_eq!(reached(&caster.by_key("shard", key_of(owner))).await, owner.id());
        let caller = client(&network, &nodes[0]).await;
        assert_eq!(caller.by_key::<Shard>("shard", key_of(owner)).take().await.unwrap().0, owner.id());
    }
}

#[tokio::test(start_paused = true)]
async fn calls_and_casts_fail_over_to_the_same_replica() {
    let network = MemoryNetwork::new();
    let mut nodes = shards(&network, 4).await;
    let (early, key) = (client(&network, &nodes[0]).await, key_of(&nodes[3]));
    let next = nodes[0].view().ring().replicas(&key, 2).nth(1).unwrap().id.clone();
    let handles = [nodes[0].by_key("shard", &key), early.by_key("shard", &key)];
    assert_eq!(reached(&handles[1]).await, nodes[3].id());
    let owner = nodes.pop().unwrap().id();
    tokio::time::sleep(SECOND).await;

    let late = client(&network, &nodes[0]).await;
    for shard in handles.into_iter().chain([late.by_key("shard", &key)]) {
        assert_eq!(reached(&shard).await, next);
        let error = shard.with_replicas(1).put(9).await.unwrap_err();
        assert_eq!(error.tried(), [(owner.clone(), CastFailure::NotConnected { node: owner.clone() })]);
        assert_eq!(error.into_message().value, 9);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_skips_an_owner_that_shuts_down_as_a_node_does() {
    let network = MemoryNetwork::new();
    let nodes = shards(&network, 3).await;
    let (client, key) = (client(&network, &nodes[0]).await, key_of(&nodes[2]));
    let handles = [nodes[0].by_key("shard", &key), client.by_key("shard", &key)];
    assert_eq!(reached(&handles[1]).await, nodes[2].id());
    nodes[2].spawn("slow", Shard::default()).await.unwrap();
    nodes[2].addr::<Shard>(&nodes[2].id(), "slow").rest().await.unwrap();
    let next = nodes[0].view().ring().replicas(&key, 2).nth(1).unwrap().id.clone();
    let meanwhile = async {
        tokio::time::sleep(2 * SECOND).await;
        for shard in &handles {
            assert_eq!(reached(shard).await, next);
        }
    };
    tokio::join!(nodes[2].shutdown(60 * SECOND), meanwhile);
}

#[tokio::test(start_paused = true)]
async fn a_silent_owner_delays_a_new_client_by_a_second() {
    let network = MemoryNetwork::new();
    let nodes = shards(&network, 2).await;
    network.mute("client", "n1");
    let (client, begun) = (client(&network, &nodes[0]).await, Instant::now());
    let (node, _) = client.by_key::<Shard>("shard", key_of(&nodes[1])).take().await.unwrap();
    assert_eq!((node, begun.elapsed().as_secs()), (nodes[0].id(), 1));
}

#[tokio::test(start_paused = true)]
async fn a_handle_follows_the_ring_and_does_not_keep_its_node_alive() {
    let network = MemoryNetwork::new();
    let mut nodes = shards(&network, 1).await;
    let handles: Vec<ByKey<Shard>> = (0..20).map(|key| nodes[0].by_key("shard", key)).collect();
    nodes.push(node(&network, "n1").await);
    nodes[1].spawn("shard", Shard::default()).await.unwrap();
    nodes[1].meet(nodes[0].address().to_string()).await.unwrap();
    agree(&nodes, 2).await;
    for (key, shard) in handles.iter().enumerate() {
        assert_eq!(reached(shard).await, nodes[0].view().ring().owner(key).unwrap().id);
    }
    drop(nodes);
    assert_eq!(handles[0].take().await, Err(HolderCallError::NoHolder));
    assert!(handles[0].put(1).await.unwrap_err().tried().is_empty());
}
