//! Members that hand off their replicas and leave are not waited for afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use genserver::{Locate, Located};
use netkernel::{Address, MemoryNetwork, Net, NodeId};
use table::Table;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::common::{Node, id};

/// Places partitions by rendezvous hashing.
struct Ring(Vec<NodeId>);

impl Locate for Ring {
    fn locate(&self, key: &[u8], count: usize) -> Located {
        let mut nodes = self.0.clone();
        nodes.sort_by_cached_key(|node| xxh3_64_with_seed(key, xxh3_64(node.as_str().as_bytes())));
        nodes.truncate(count);
        let mut layout = [0; 32];
        layout[..8].copy_from_slice(&xxh3_64(format!("{:?}", self.0).as_bytes()).to_le_bytes());
        Located { nodes, layout }
    }
}

#[derive(Default)]
struct Cluster {
    network: MemoryNetwork,
    members: BTreeMap<&'static str, (Node, Table<u64>)>,
}

impl Cluster {
    /// Three members, with all keys written.
    async fn start() -> Self {
        let mut cluster = Self::default();
        cluster.join(&["n1", "n2", "n3"]).await;
        for key in 0..KEYS {
            cluster.members["n1"].1.set(key.to_string().as_str(), key).await.unwrap();
        }
        cluster
    }

    async fn join(&mut self, names: &[&'static str]) {
        for name in names {
            let node = Node::start(&self.network, name, None).await;
            for other in self.members.keys() {
                node.kernel.connect(&id(other), &Address::new(*other, 7_000).unwrap());
            }
            let table = node.tables.table("numbers").open().await.unwrap();
            self.members.insert(name, (node, table));
        }
        self.place(None);
        self.stays_readable().await;
    }

    async fn leave(&mut self, name: &str) {
        self.place(Some(name));
        assert!(self.members[name].0.tables.hand_over(Duration::from_secs(30)).await);
        self.members.remove(name).unwrap().0.stop().await;
        self.stays_readable().await;
    }

    fn place(&self, without: Option<&str>) {
        let names = self.members.keys().filter(|name| Some(**name) != without);
        let ring = Arc::new(Ring(names.map(|name| id(name)).collect()));
        self.members.values().for_each(|(node, _)| node.tables.place(Arc::clone(&ring) as _));
    }

    /// Every replica syncs soon, and then no key is unreadable.
    async fn stays_readable(&self) {
        tokio::time::sleep(SYNCED_WITHIN).await;
        for (name, (node, table)) in &self.members {
            assert_eq!(node.tables.infos()[0].counts.behind, 0, "{name} of {:?}", self.members.keys());
            let is_written = table.get("0").await.unwrap().is_some();
            for key in (0..KEYS).filter(|_| is_written) {
                assert_eq!(table.get(key.to_string().as_str()).await.unwrap(), Some(key));
            }
        }
    }
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn keys_stay_readable_while_all_members_are_replaced_one_by_one() {
    let mut cluster = Cluster::start().await;
    for (new, old) in [("n4", "n1"), ("n5", "n2"), ("n6", "n3")] {
        cluster.join(&[new]).await;
        cluster.leave(old).await;
    }
    assert_eq!(cluster.members["n6"].1.get("0").await.unwrap(), Some(0));
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn keys_stay_readable_while_three_members_grow_to_six_and_shrink_again() {
    let mut cluster = Cluster::start().await;
    cluster.join(&["n4", "n5", "n6"]).await;
    for old in ["n1", "n2", "n3"] {
        cluster.leave(old).await;
    }
    assert_eq!(cluster.members["n6"].1.get("0").await.unwrap(), Some(0));
}

const KEYS: u64 = 60;
/// Less than the three seconds for which a replica waits for a silent node.
const SYNCED_WITHIN: Duration = Duration::from_millis(2_500);
