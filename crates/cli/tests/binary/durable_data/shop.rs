//! A program with collections, an index and streams.

use std::time::Duration;

use clusterluck::durable::{Batch, Durable, DurableCx, Kind, Log, Map, Stream, WhenFull};
use clusterluck::prelude::*;
use clusterluck::{Builder, Cluster};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::kinds::serve;

pub(super) const PATIENCE: Duration = Duration::from_secs(100);

#[derive(Default, Serialize, Deserialize, clusterluck::Wire)]
pub(super) struct Customer {
    tier: Tier,
    cents: u128,
    orders: Log<Order>,
    cart: Cart,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, clusterluck::SortKey)]
enum Tier {
    #[default]
    Basic,
    Gold,
}

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: Map<(String, u64), u32>,
    by_price: Map<u128, String>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Order {
    item: String,
    cents: u128,
}

#[clusterluck::server]
impl Customer {
    pub(super) async fn buy(&mut self, item: String, cents: u128, cx: &mut Cx<Self>) {
        self.cents += cents;
        self.tier = if self.cents < 1_000 { Tier::Basic } else { Tier::Gold };
        let order = Order { item: item.clone(), cents };
        cx.emit("orders", &order);
        cx.remind("survey", Duration::from_secs(86_400), CustomerSurvey { cents });
        let number = self.orders.push(order);
        self.cart.by_price.insert(cents, item.clone()).await;
        self.cart.items.insert((item, number), 1).await;
    }

    /// It changes the state before it refuses.
    pub(super) async fn refund(&mut self, cents: u128) -> Result<u128, String> {
        let paid = std::mem::take(&mut self.cents);
        self.cents = paid.checked_sub(cents).ok_or(format!("only {paid} were paid"))?;
        Ok(self.cents)
    }

    pub(super) async fn trace(&mut self) -> Option<String> {
        clusterluck::genserver::trace::capture().context().map(|context| context.to_string())
    }

    pub(super) async fn forget(&mut self, keep: u64) {
        self.orders.keep_last(keep);
    }

    #[cast]
    pub(super) async fn close(&mut self) -> Outcome {
        Outcome::Stop
    }

    pub(super) async fn report(&mut self, stream: String, cx: &mut Cx<Self>) {
        cx.emit(&stream, &"x".repeat(400));
    }

    #[cast]
    pub(super) async fn survey(&mut self, cents: u128) {
        self.cents = self.cents.max(cents);
    }
}

#[derive(Default, Serialize, Deserialize, clusterluck::Wire)]
#[wire(tag = "coupon")]
struct OldCoupon {
    percent: String,
}

#[clusterluck::server]
impl OldCoupon {
    async fn issue(&mut self) {
        "five".clone_into(&mut self.percent);
    }
}

/// It cannot read an [`OldCoupon`].
#[derive(Default, Serialize, Deserialize, clusterluck::Wire)]
#[wire(tag = "coupon")]
pub(super) struct Coupon {
    percent: u8,
}

#[clusterluck::server]
impl Coupon {
    pub(super) async fn redeem(&mut self) -> u8 {
        self.percent
    }
}

/// Runs a first build that stores the data, and returns the second. That has retired the consumer `fax`, and broken its coupons.
pub(super) async fn start(node: impl Fn() -> Builder) -> (Cluster, Durable<Customer>, Durable<Coupon>) {
    let first = node().start().await.unwrap();
    let customers = open(&first, stream().consumer("fax", fail)).await;
    let orders = [
        ("ada", "tea", 450),
        ("ada", "pot", 2_900),
        ("ada", "tea", 450),
        ("bob", "cup", 700),
        ("cy", "urn", u128::MAX),
    ];
    for (name, item, cents) in orders {
        customers.key(name).buy(item.to_owned(), cents).timeout(PATIENCE).await.unwrap();
    }
    let coupons = serve(&first, "coupons", |_: &str| OldCoupon::default()).unwrap();
    coupons.key("spring").issue().timeout(PATIENCE).await.unwrap();
    first.shutdown(PATIENCE).await;

    let second = node().start().await.unwrap();
    let customers = open(&second, stream()).await;
    let coupons = Kind::new(|_| Coupon::default()).index("percent", |coupon: &Coupon| Some(coupon.percent));
    let coupons = serve(&second, "coupons", coupons).unwrap();
    // An operator accepts the changed type, which leaves the coupon unreadable.
    let store = second.durable_store();
    let refusal = store.ready(PATIENCE).await.unwrap_err().to_string();
    let (_, id) = refusal.split_once("durable accept coupons ").unwrap();
    store.accept("coupons", &id[..8]).await.unwrap();
    crate::support::eventually("the kind runs", async || store.ready(PATIENCE).await.is_ok()).await;
    (second, customers, coupons)
}

async fn open(cluster: &Cluster, orders: Stream<Order>) -> Durable<Customer> {
    let store = cluster.open_store(Some("shop"), |store| store.shards(2).copies(1)).await.unwrap();
    clusterluck::durable::names::EventStream::named("orders")
        .declare(cluster.durable_service(), orders.consumer("mail", |_| async { Ok::<(), String>(()) }))
        .unwrap();
    clusterluck::durable::names::EventStream::named("audit")
        .declare(cluster.durable_service(), stream::<String>().limit(1_024))
        .unwrap();
    clusterluck::durable::names::EventStream::named("clicks")
        .declare(cluster.durable_service(), stream::<String>().limit(1_024).when_full(WhenFull::DropOldest))
        .unwrap();
    let by_tier = |customer: &Customer| Some((customer.tier, customer.orders.len()));
    let customers =
        serve(cluster, "customers", Kind::new(|_| Customer::default()).index("tier", by_tier)).unwrap();
    store.ready(PATIENCE).await.unwrap();
    customers
}

fn stream<E: DeserializeOwned + Serialize + Send + Sync + 'static>() -> Stream<E> {
    Stream::new().consumer("ledger", fail)
}

async fn fail<E>(_: Batch<E>) -> Result<(), &'static str> {
    Err("the service is down")
}
