//! A counter that survives `kill -9`, and its test on three simulated machines. The README shows both.

// ANCHOR: program
use clusterluck::app::prelude::*;

const COUNTERS: Server<Counter> = Server::named("counters");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(u64);

#[clusterluck::server]
impl Counter {
    async fn add(&mut self, n: u64) -> u64 {
        self.0 += n; // there is no `save`
        self.0 // the reply is sent when a quorum of disks has the state
    }
}

fn app() -> App {
    App::new().server(COUNTERS)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let node = app().open("data").await?;
    for _ in 0..10 {
        println!("{}", node.get(COUNTERS).key("ada").add(1).await?);
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
    }
    Ok(())
}
// ANCHOR_END: program

#[cfg(feature = "sim")]
// ANCHOR: test
#[test]
fn the_counter_survives_each_node() {
    clusterluck::sim::run(0..2, |world| async move {
        let nodes = world.start(3, |builder| async { Ok(app().shards(2).start(builder).await?) }).await?;
        for (node, total) in [("n1", 1), ("n2", 2), ("n3", 3)] {
            let added = nodes.on(node, |node| node.get(COUNTERS).key("ada").add(1).into_future());
            assert_eq!(added.await??, total);
            world.kill(node); // kill -9
            world.run_for(2 * clusterluck::sim::SECOND).await;
            world.restart(node);
        }
        Ok(())
    });
}
// ANCHOR_END: test
