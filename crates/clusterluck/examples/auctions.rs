//! An auction house on durable servers, tested against crashes and partitions in a simulation.
//!
//! `cargo run -p clusterluck --features durable,sim --example auctions`

use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::client;
use clusterluck::durable::{Change, Registers, Schedule, Watch};
use clusterluck::sim::{self, SECOND};

const AUCTIONS: Server<Auction> = Server::named("auctions");
const OPEN: Register<u64> = Register::named("open");

#[derive(Default, Clone, Serialize, Deserialize, Wire)]
struct Auction {
    bids: Vec<u64>,
    is_open: bool,
    reports: u64,
}

#[clusterluck::server]
impl Auction {
    async fn open(&mut self, time: Duration, cx: &mut Cx<Self>) {
        self.is_open = true;
        cx.remind("close", time, AuctionClose);
        let nightly = Schedule::cron("0 3 * * *", "UTC").expect("the expression is valid");
        cx.remind_on("report", &nightly, AuctionReport);
        let lot = cx.key().to_owned();
        OPEN.set(cx, &lot, &0); // lists the auction, with its price
    }

    /// Returns the accepted bids.
    async fn bid(&mut self, cents: u64, cx: &mut Cx<Self>) -> Vec<u64> {
        if self.is_open && Some(&cents) > self.bids.last() {
            self.bids.push(cents);
            let lot = cx.key().to_owned();
            OPEN.set(cx, &lot, &cents);
        }
        self.bids.clone()
    }

    async fn show(&self) -> Self {
        self.clone()
    }

    #[cast]
    async fn close(&mut self, cx: &mut Cx<Self>) {
        self.is_open = false;
        let lot = cx.key().to_owned();
        OPEN.remove(cx, &lot);
    }

    #[cast]
    async fn report(&mut self) {
        self.reports += 1;
    }
}

async fn house(builder: Builder) -> sim::Result<Node> {
    Ok(App::new().server(AUCTIONS).register(OPEN).shards(2).start(builder).await?)
}

/// Waits for a price. A change of leader may hide a change, and then the register is read.
async fn watch_until(watch: &mut Watch<u64>, open: &Registers<u64>, cents: u64) -> sim::Result {
    loop {
        let read = if let Change::Written { read, .. } = watch.next().await? {
            read
        } else {
            open.get("vase").await?
        };
        if read.value() == Some(&cents) {
            return Ok(());
        }
    }
}

/// Runs on a client. The auction's leader is cut off, and then killed.
async fn bidder(client: &Client, world: &sim::World) -> sim::Result {
    let (lot, open) = (client.get(AUCTIONS).key("vase"), client.get(OPEN));
    lot.open(20 * SECOND).await?;
    let (closes, mut watch) = (world.elapsed() + 20 * SECOND, open.watch("").await?);
    lot.bid(5).await?;
    watch_until(&mut watch, &open, 5).await?;
    assert_eq!(open.scan("").next().await?.map(|(lot, _)| lot).as_deref(), Some("vase"));
    world.run_for(SECOND).await;
    world.partition([lot.inspect().await?.leader]);
    lot.bid(7).await?;
    world.heal();
    world.run_for(5 * SECOND).await;
    world.kill(lot.inspect().await?.leader.as_str());
    assert_eq!(lot.bid(9).await?, [5, 7, 9]);
    watch_until(&mut watch, &open, 9).await?;
    world.run_for(closes + SECOND - world.elapsed()).await;
    assert_eq!(lot.bid(11).await?, [5, 7, 9], "the auction closed on time");
    assert!(open.scan("").next().await?.is_none());
    ["n1", "n2", "n3"].iter().for_each(|node| world.set_clock_ahead(node, 86_400 * SECOND));
    world.run_for(10 * SECOND).await;
    assert_eq!(lot.show().await?.reports, 1, "the nightly job has run once");
    Ok(())
}

#[cfg_attr(test, test)]
fn main() {
    let summary = sim::run(0..2, |world| async move {
        world.start(3, house).await?;
        let clients =
            world.start(1, |builder: client::Builder| async { Ok(builder.connect().await?) }).await?;
        clients.on("c1", |client| async move { bidder(&client, &world).await }).await?
    });
    println!("{summary}");
}
