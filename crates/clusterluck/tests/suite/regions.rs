//! The durable store across regions. With `--nocapture`, the first test prints the table of the guide's page "Regions".

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use ::sim::Machine;
use clusterluck::app::prelude::*;
use clusterluck::host::{Panics, Tasks};
use clusterluck::netkernel::{Address, BoxFuture, Connection, Listener, Net, NodeId, Transport};
use clusterluck::sim::{self, Nodes, SECOND, Simulation, World};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

#[tier::slow]
#[test]
fn a_write_waits_for_another_region_only_if_its_caller_or_its_quorum_is_there() {
    let simulation = Simulation::new(|world| async move {
        let nodes = start(&world, WEIGHT).await?;
        let round_trip = nodes.on("n1", async |node| round_trip_to(&node, "n3").await).await?;
        println!("a round trip between the regions: {round_trip:?}");
        println!("caller  leader  write  read");
        for caller in ["n1", "n3"] {
            for (leader, times) in nodes.on(caller, async |node| measure(&node).await).await? {
                let write = median(times.writes);
                let read = median(times.reads);
                println!("{caller}      {leader}      {write:?}  {read:?}");
                // The leader in the west has no other replica near it.
                let crossings = u32::from(region(caller) != region(&leader)) + u32::from(leader == "n3");
                for time in [write, read] {
                    assert!(time >= 2 * ONE_WAY * crossings, "{caller} to {leader}: {time:?}");
                    assert!(time < round_trip * (crossings + 1), "{caller} to {leader}: {time:?}");
                }
            }
        }
        Ok(())
    });
    simulation.self_check(0).run(0..1);
}

#[tier::slow]
#[test]
fn two_regions_survive_only_the_loss_of_the_smaller_one() {
    sim::run(0..1, |world| async move {
        let nodes = start(&world, WEIGHT).await?;
        world.partition(["n3"]);
        for key in 0..KEYS {
            nodes.on("n1", move |node| node.get(COUNTERS).key(key.to_string()).add().into_future()).await??;
        }
        let in_the_west = nodes.on("n3", |node| node.get(COUNTERS).key("0").leader().into_future());
        assert!(in_the_west.await?.is_err());
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_light_node_keeps_all_replicas_and_leads_no_shard() {
    sim::run(0..1, |world| async move {
        let nodes = start(&world, 1).await?;
        let status = nodes.on("n1", async |node| node.store().status().unwrap()).await?;
        assert_eq!(status.shards.len(), 4);
        for shard in status.shards {
            assert_eq!(shard.replicas.len(), 3);
            assert_eq!(region(shard.leader.unwrap().as_str()), "east");
        }
        Ok(())
    });
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter(u64);

#[clusterluck::server]
impl Counter {
    async fn add(&mut self) {
        self.0 += 1;
    }

    async fn leader(&self) -> String {
        Machine::current().unwrap().name()
    }
}

fn region(machine: &str) -> &'static str {
    if machine == "n3" { "west" } else { "east" }
}

/// Returns when the leaders have spread over the nodes.
async fn start(world: &World, western_weight: u32) -> sim::Result<Nodes<Node>> {
    let program = move |builder: Builder| async move {
        let machine = Machine::current().unwrap();
        let region = region(&machine.name());
        let tasks = Tasks::new("delays", Panics::default());
        let transport = Distant { inner: machine.transport(), region, tasks };
        let weight = if region == "west" { western_weight } else { WEIGHT };
        let builder = builder.zone(region).weight(weight).transport(transport);
        Ok(App::new().server(COUNTERS).shards(4).start(builder).await?)
    };
    let nodes = world.start(3, program).await?;
    world.run_for(20 * SECOND).await;
    Ok(nodes)
}

async fn round_trip_to(node: &Node, peer: &str) -> Duration {
    let peer = NodeId::new(peer).unwrap();
    let mut times = Vec::new();
    for _ in 0..51 {
        times.push(node.kernel().ping(&peer, SECOND).await.unwrap());
    }
    median(times)
}

#[derive(Default)]
struct Times {
    writes: Vec<Duration>,
    reads: Vec<Duration>,
}

/// Makes one call at a time, and groups the times by the key's leader.
async fn measure(node: &Node) -> BTreeMap<String, Times> {
    let mut by_leader = BTreeMap::<String, Times>::new();
    for key in (0..KEYS).cycle().take(CALLS) {
        let counter = node.get(COUNTERS).key(key.to_string());
        let began = Instant::now();
        counter.add().await.unwrap();
        let written = Instant::now();
        let times = by_leader.entry(counter.leader().await.unwrap()).or_default();
        times.writes.push(written - began);
        times.reads.push(written.elapsed());
    }
    assert_eq!(by_leader.len(), 3, "each node leads a shard");
    by_leader
}

fn median(mut times: Vec<Duration>) -> Duration {
    times.sort();
    times[times.len() / 2]
}

/// Delays both directions of each connection that it opens to another region.
#[derive(Debug)]
struct Distant<T> {
    inner: T,
    region: &'static str,
    tasks: Tasks,
}

impl<T: Transport> Transport for Distant<T> {
    fn bind<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.bind(address)
    }

    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Connection>> {
        Box::pin(async move {
            let connection = self.inner.connect(address).await?;
            if region(address.host()) == self.region {
                return Ok(connection);
            }
            let (write, outgoing) = tokio::io::duplex(BUFFER_BYTES);
            let (incoming, read) = tokio::io::duplex(BUFFER_BYTES);
            self.tasks.spawn(forward_late(outgoing, connection.write));
            self.tasks.spawn(forward_late(connection.read, incoming));
            Ok(Connection::new(read, write, connection.remote))
        })
    }
}

/// Keeps reading while earlier bytes wait, so the delay does not limit the bandwidth.
async fn forward_late(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let (sender, mut receiver) = mpsc::channel(1_024);
    let read = async move {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            if sender.send((Instant::now() + ONE_WAY, buffer[..count].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = receiver.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}

const COUNTERS: Server<Counter> = Server::named("counters");
/// The simulated network and its scheduler add a few milliseconds, so the test measures the round trip.
const ONE_WAY: Duration = Duration::from_millis(30);
/// A member's default.
const WEIGHT: u32 = 160;
const KEYS: usize = 32;
const CALLS: usize = 256;
const BUFFER_BYTES: usize = 64 << 10;
