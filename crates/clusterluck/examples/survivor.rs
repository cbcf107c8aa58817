//! A durable server survives `kill -9`: `cargo run -p clusterluck --features durable,sim --example survivor`

use clusterluck::{durable::Durable, prelude::*, sim};

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(u64);

#[clusterluck::server]
impl Counter {
    async fn add(&mut self, n: u64) -> u64 {
        self.0 += n; // there is no `save`
        self.0 // the reply is sent when two of three disks have the state
    }
}

async fn service(node: Builder) -> sim::Result<Durable<Counter>> {
    let store = node.start().await?.durable().founder("n1").shards(2).open().await?;
    Ok(store.spawn("counters", |_key: &str| Counter::default())?)
}

fn main() {
    let summary = sim::run(0..2, |world| async move {
        let nodes = world.start(3, service).await?; // the real code, on simulated networks, disks and clocks
        for (node, total) in [("n1", 1), ("n2", 2), ("n3", 3)] {
            assert_eq!(nodes.on(node, |counters| counters.key("ada").add(1).into_future()).await??, total);
            world.kill(node); // kill -9
            world.run_for(2 * sim::SECOND).await;
            world.restart(node);
        }
        Ok(())
    });
    println!("{summary}");
}
