//! Three members with durable counters in one process. One of them stops, and the others go on counting.

use std::error::Error;
use std::time::Duration;

use durable::macros::{Wire, server};
use durable::names::Server;
use durable::netkernel::{Config, Cookie, Kernel, Net, Noise};
use durable::{Kind, Member, Settings};
use serde::{Deserialize, Serialize};

const COUNTERS: Server<Counter> = Server::named("counters");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter {
    total: u64,
}

#[server]
impl Counter {
    async fn add(&mut self, n: u64) -> u64 {
        self.total += n;
        self.total
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let folder = tempfile::tempdir()?;
    let cookie = Cookie::generate()?;
    let mut kernels = Vec::new();
    for id in ["ash", "birch", "cedar"] {
        let config = Config::builder(id.parse()?, Noise::new(&cookie)).listen("127.0.0.1:0".parse()?);
        kernels.push(Kernel::bind(config.build()?).await?);
    }
    let list: Vec<_> = kernels.iter().map(Net::local).map(|node| (node.id, node.address)).collect();

    let mut members = Vec::new();
    for kernel in kernels {
        let data_dir = folder.path().join(kernel.local().id.as_str());
        let member = Member::new(kernel, &list, data_dir)?;
        COUNTERS.declare(&member, Kind::default())?;
        member.open(Settings::default().shards(1)).await?;
        members.push(member);
    }
    members[0].caller().ready(Duration::from_secs(30)).await?;

    members[0].caller().get(COUNTERS).key("ada").add(2).await?;
    members[0].shutdown(Duration::from_secs(5)).await;

    let total = members[1].caller().get(COUNTERS).key("ada").add(3).await?;
    assert_eq!(total, 5);
    println!("ash has stopped, and birch counts {total}");

    for member in &members[1..] {
        member.shutdown(Duration::ZERO).await;
    }
    Ok(())
}
