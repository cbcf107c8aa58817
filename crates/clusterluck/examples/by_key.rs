//! The pattern of the node.js library: one gen_server on each node, and the ring chooses the node for a key.

use std::collections::HashMap;
use std::time::Duration;

use clusterluck::prelude::*;

#[derive(Default)]
struct Shard {
    values: HashMap<String, String>,
}

#[clusterluck::server]
impl Shard {
    #[cast]
    async fn put(&mut self, key: String, value: String) {
        self.values.insert(key, value);
    }

    async fn get(&self, key: String, cx: &mut Cx<Self>) -> (Option<String>, NodeId) {
        (self.values.get(&key).cloned(), cx.system().node().clone())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cookie = Cookie::generate()?;
    let ash = Cluster::builder("ash").cookie(cookie.clone()).start().await?;
    let birch = Cluster::builder("birch").cookie(cookie.clone()).start().await?;
    ash.spawn("shard", Shard::default()).await?;
    birch.spawn("shard", Shard::default()).await?;
    ash.meet(birch.address().to_string()).await?;

    for name in ["ada", "grace", "edsger", "barbara"] {
        let key = format!("user:{name}");
        let shard = ash.by_key::<Shard>("shard", &key);
        shard.put(key.clone(), name.to_uppercase()).await?;
        let (value, node) = shard.get(key.clone()).await?;
        println!("{key} is {value:?} on {node}");
    }

    // A client has the same handle. While `birch` is down, `ash` answers for its keys, without their values.
    let client = Client::builder().cookie(cookie).seed(ash.address().to_string()).connect().await?;
    birch.shutdown(Duration::from_secs(5)).await;
    for name in ["ada", "grace", "edsger", "barbara"] {
        let key = format!("user:{name}");
        let (value, node) = client.by_key::<Shard>("shard", &key).get(key.clone()).idempotent().await?;
        println!("{key} is {value:?} on {node}");
    }
    Ok(())
}
