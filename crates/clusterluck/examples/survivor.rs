//! A durable server survives `kill -9`: `cargo run -p clusterluck --features durable,sim --example survivor`

use clusterluck::{app::prelude::*, sim};

const COUNTERS: Server<Counter> = Server::named("counters");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(u64);

#[clusterluck::server]
impl Counter {
    async fn add(&mut self, n: u64) -> u64 {
        self.0 += n; // there is no `save`
        self.0 // the reply is sent when two of three disks have the state
    }
}

async fn service(builder: Builder) -> sim::Result<Node> {
    Ok(App::new().server(COUNTERS).shards(2).start(builder).await?) // on a real machine: `.open("data")`
}

fn main() {
    let summary = sim::run(0..2, |world| async move {
        let nodes = world.start(3, service).await?; // the real code, on simulated networks, disks and clocks
        for (node, total) in [("n1", 1), ("n2", 2), ("n3", 3)] {
            let added = nodes.on(node, |node| node.get(COUNTERS).key("ada").add(1).into_future());
            assert_eq!(added.await??, total);
            world.kill(node); // kill -9
            world.run_for(2 * sim::SECOND).await;
            world.restart(node);
        }
        Ok(())
    });
    println!("{summary}");
}
