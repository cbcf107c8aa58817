//! The shop under crashes, partitions, an unreliable provider, an export that is down, and a deploy.

use std::collections::BTreeMap;
use std::sync::Arc;

use clusterluck::app::prelude::*;
use clusterluck::sim::{self, Fault, Faults, SECOND, World};
use shop::ledger::{Cart, CustomerMethods, Order, ProductMethods, Status};
use shop::order::order;
use shop::outside::{Outside, Post};
use shop::provider::Provider;
use shop::shop::{BOOKED, CUSTOMERS, HISTORY, ORDERS, PRODUCTS, SHIPPED};

#[tier::slow]
#[test]
fn money_and_stock_are_conserved_through_faults_and_a_deploy() {
    sim::run(0..2, |world| async move {
        let provider = Provider::default();
        let (old, new) = (provider.clone(), provider.clone());
        let nodes = world.start(3, move |node| start(node, old.clone(), order)).await?;
        nodes.on("n1", supply).await??;
        provider.books().down.insert("export");

        nodes.each(|node| async move { buy(&node).await }); // every node places every order
        let faults = [Fault::Crash, Fault::Kill, Fault::Partition, Fault::Pause, Fault::Reset];
        world.nemesis(Faults::only(faults), 8 * SECOND).await;
        nodes.deploy(move |node| start(node, new.clone(), notifying_order)).await?;
        assert!(provider.books().exported.is_empty(), "orders go on while the export is down");
        provider.books().down.clear();
        world.run_for(30 * SECOND).await;
        let (audited, books) = (world.clone(), provider.clone());
        nodes.on("n2", |node| audit(node, books, audited, false)).await??;

        nodes.on("n3", |node| async move { cancel(&node).await }).await??;
        ["n1", "n2", "n3"].iter().for_each(|node| world.set_clock_ahead(node, 86_400 * SECOND));
        world.run_for(30 * SECOND).await;
        let audited = world.clone();
        nodes.on("n2", |node| audit(node, provider, audited, true)).await?
    });
}

#[test]
fn an_order_is_decided_at_the_current_price_whenever_a_new_price_or_a_cancellation_arrives() {
    sim::run(0..1, |world| async move {
        let nodes = world.start(1, |node| start(node, Provider::default(), order)).await?;
        nodes.on("n1", supply).await??;
        for delay_ms in 0..16 {
            let Order { status, cents, .. } = nodes.on("n1", move |node| race(node, delay_ms)).await??;
            world.sometimes(status == Status::Repriced, "the price changes before the checkout");
            assert!(
                cents == 100 || matches!(status, Status::SoldOut | Status::Repriced),
                "{status:?} at {cents}"
            );
        }
        Ok(())
    });
}

#[test]
fn a_direct_take_at_an_old_price_leaves_the_stock() {
    sim::run(0..1, |world| async move {
        let nodes = world.start(1, |node| start(node, Provider::default(), order)).await?;
        nodes.on("n1", supply).await??;
        let take = |node: Arc<Node>| async move {
            let tea = node.get(PRODUCTS).key("tea");
            assert_eq!(tea.take(2, 99).await?, Err(Status::Repriced));
            assert_eq!(tea.show().await?.stock, 20);
            Ok(())
        };
        nodes.on("n1", take).await?
    });
}

/// Orders a new product, which is stocked a moment later. Every other order is then cancelled.
async fn race(node: Arc<Node>, delay_ms: u32) -> sim::Result<Order> {
    let id = format!("new{delay_ms}");
    node.get(PRODUCTS).key(&id).create(0, 1).await?;
    let run = node.get(ORDERS).key(&id);
    run.start(&Cart { customer: "ada".into(), lines: [(id.clone(), 1)].into() }).await?;
    tokio::time::sleep(delay_ms / 2 * SECOND / 1_000).await;
    node.get(PRODUCTS).key(&id).restock(1, Some(100)).await?;
    if delay_ms % 2 == 1 {
        let _it_may_have_ended = run.cancel().await;
    }
    tokio::time::sleep(SECOND).await;
    Ok(node.get(BOOKED).get(&id).await?.into_value().ok_or("the order has no status")?)
}

/// The second build. Its new step comes before those that the orders in flight have recorded.
async fn notifying_order(wf: Workflow, cart: Cart) -> Result<(), Failure> {
    let _ = wf.resource::<Outside>().step(&wf, "notify", [wf.key()]).added().uncancellable().await;
    order(wf, cart).await
}

async fn start<F>(node: Builder, provider: Provider, order: fn(Workflow, Cart) -> F) -> sim::Result<Node>
where
    F: Future<Output = Result<(), Failure>> + Send + 'static,
{
    let outside = Outside(Arc::new(move |Post { path, idempotency_key, body }| {
        let status = provider.handle(path, &idempotency_key, body);
        Box::pin(async move {
            tokio::time::sleep(SECOND / 5).await; // a crash now loses the answer
            Ok(status)
        })
    }));
    Ok(shop::shop::app(outside, order).shards(2).start(node).await?)
}

async fn supply(node: Arc<Node>) -> sim::Result {
    for (name, count) in STOCK {
        node.get(PRODUCTS).key(name).create(count, 100).timeout(30 * SECOND).await?;
    }
    for (name, cents) in WALLETS {
        node.get(CUSTOMERS).key(name).create(cents).timeout(30 * SECOND).await?;
    }
    Ok(())
}

/// The provider declines 13, and never answers for 99.
fn ids() -> impl Iterator<Item = usize> {
    [13, 99].into_iter().chain(20..32)
}

async fn buy(node: &Node) {
    for id in ids() {
        let lines = BTreeMap::from([("tea".to_owned(), 1), (STOCK[1 + id % 2].0.to_owned(), 2)]);
        let (run, cart) =
            (node.get(ORDERS).key(id.to_string()), Cart { customer: WALLETS[id % 3].0.into(), lines });
        while run.start(&cart).await.is_err() {}
        while id % 4 == 0 && matches!(run.send(SHIPPED, &()).await, Err(workflow::Error::Store(_))) {}
        tokio::time::sleep(SECOND / 2).await;
    }
}

async fn cancel(node: &Node) -> sim::Result {
    let waiting = node.get(ORDERS).labelled("waiting").take(1).await?;
    let run = node.get(ORDERS).key(&waiting.first().ok_or("no order waits")?.1);
    assert!(run.cancel().await?);
    assert!(matches!(run.result().await, Err(workflow::Error::Failed(failure)) if failure.is_cancelled()));
    Ok(())
}

async fn audit(node: Arc<Node>, provider: Provider, world: World, is_over: bool) -> sim::Result {
    let books = provider.books().clone();
    let mut left: BTreeMap<String, u64> =
        STOCK.iter().chain(&WALLETS).map(|(name, amount)| ((*name).to_owned(), *amount)).collect();
    let (mut waiting, mut accepted) = (Vec::new(), Vec::new());
    let failed = node.get(ORDERS).list(workflow::Status::Failed).take(99).await?;
    for id in ids().map(|id| id.to_string()) {
        let read = node.get(BOOKED).get(&id).await?;
        let Order { status, cents, cart } = read.into_value().ok_or("an order is missing")?;
        let mut executed = books.orders.get(&id).cloned().unwrap_or_default();
        world.sometimes(
            executed.starts_with(&["charge".into(), "notify".into()]),
            "a paid order gets the new step",
        );
        executed.retain(|path| path != "notify");
        let (requests, changes) = expected(&id, status);
        assert_eq!((executed.join(" "), &books.exported[&id]), (requests.to_owned(), &changes), "order {id}");
        assert!(!is_over || !matches!(status, Status::Paying | Status::Waiting), "order {id} is {status:?}");
        for claim in [Status::SoldOut, Status::NoFunds, Status::Waiting, Status::Shipped, Status::Refunded] {
            world.sometimes(status == claim, &format!("an order is {claim:?}"));
        }
        let is_declined = id == "13" || matches!(status, Status::SoldOut | Status::NoFunds);
        assert!(
            !is_declined || failed.iter().any(|(_, key)| *key == id),
            "order {id} is not listed as failed"
        );
        waiting.extend((status == Status::Waiting).then(|| id.clone()));
        accepted.extend((changes[0] == Status::Paying).then_some(id));
        if matches!(status, Status::Paying | Status::Waiting | Status::Shipped) {
            for (name, amount) in cart.lines.into_iter().chain([(cart.customer, cents)]) {
                left.entry(name).and_modify(|left| *left -= amount);
            }
        }
    }
    world.sometimes(books.repeated > 0, "the provider gets a request again");
    let (customers, mut histories) = (node.get(CUSTOMERS), Vec::new());
    for (name, _) in STOCK {
        assert_eq!(node.get(PRODUCTS).key(name).show().await?.stock, left[name], "{name}");
    }
    for (name, _) in WALLETS {
        assert_eq!(customers.key(name).balance().await?, left[name], "{name}");
        let history = node.get(HISTORY).rows(name).take(99).await?;
        histories.extend(history.into_iter().map(|(_, (id, ..))| id));
    }
    let mut listed =
        Vec::from_iter(node.get(ORDERS).labelled("waiting").take(99).await?.into_iter().map(|row| row.1));
    [&mut waiting, &mut listed, &mut accepted, &mut histories].into_iter().for_each(|ids| ids.sort());
    assert_eq!((listed, histories), (waiting, accepted));
    Ok(())
}

/// What the provider has executed for an order, each once, and what was exported.
fn expected(id: &str, status: Status) -> (&'static str, Vec<Status>) {
    match (status, id) {
        (Status::NoSuchProduct | Status::SoldOut | Status::Repriced | Status::NoFunds, _) => {
            ("", vec![status])
        }
        (Status::Paying, _) => ("charge", vec![status]),
        (Status::Waiting, _) => ("charge", vec![Status::Paying, status]),
        (Status::Shipped, _) => ("charge email", vec![Status::Paying, Status::Waiting, status]),
        (Status::Refunding, _) => panic!("the provider is up, and has not refunded order {id}"),
        (Status::Refunded, "13") => ("refund email", vec![Status::Paying, Status::Refunding, status]),
        (Status::Refunded, "99") => ("charge refund email", vec![Status::Paying, Status::Refunding, status]),
        (Status::Refunded, _) => {
            ("charge refund email", vec![Status::Paying, Status::Waiting, Status::Refunding, status])
        }
    }
}

const STOCK: [(&str, u64); 3] = [("tea", 20), ("jam", 20), ("oats", 6)];
const WALLETS: [(&str, u64); 3] = [("ada", 3_000), ("bob", 3_000), ("cy", 600)];
