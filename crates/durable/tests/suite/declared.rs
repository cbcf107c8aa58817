//! Kinds that are declared by a constant: `Err` rolls back, and types are checked.

use std::collections::BTreeMap;
use std::sync::Arc;

use durable::macros::{Wire, server};
use durable::names::{EventStream, Field, GetByName, Index, Register, Server};
use durable::seams::hosting::HostingService;
use durable::{DurableCx, Error, Kind, Log, Settings, Store, Stream, field};
use futures_util::{StreamExt, TryStreamExt};
use genserver::{Cx, JsonRequest, Routes};
use serde::{Deserialize, Serialize};
use sim::SECOND;
use tokio::time::sleep;

use super::node;
use super::one_seed::in_a_world;

const PRODUCTS: Server<Product> = Server::named("products");
const BY_SOLD: Index<Product, u64> = PRODUCTS.index("by_sold", |product| vec![product.sold]);
const SALES: Field<Log<u64>> = field!(PRODUCTS, sales);
const SOLD: EventStream<u64> = EventStream::named("sold");
const LAST_SALE: Register<u64> = Register::named("last_sale");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Product {
    sold: u64,
    sales: Log<u64>,
}

#[server]
impl Product {
    /// It has every sort of effect, and then fails unless the total is even.
    fn sell(&mut self, count: u64, cx: &mut Cx<Self>) -> Result<u64, u64> {
        self.sold += count;
        self.sales.push(count);
        SOLD.emit(cx, &count);
        LAST_SALE.set(cx, "any", &count);
        cx.send(&cx.get(PRODUCTS).key("all"), ProductCount { count });
        cx.remind(&count.to_string(), 3_600 * SECOND, ProductCount { count });
        if self.sold.is_multiple_of(2) { Ok(self.sold) } else { Err(self.sold) }
    }

    fn fail_with(&mut self, bytes: usize) -> Result<(), BTreeMap<(u8, u8), String>> {
        self.sold += 1;
        Err([((0, 0), "x".repeat(bytes))].into())
    }

    fn decline(&self) -> Result<(), ()> {
        Err(())
    }

    fn decline_in_a_box(&mut self) -> Box<Result<(), ()>> {
        self.sold += 1;
        Box::new(Err(()))
    }

    fn start_and_decline(&self, is_timer: bool, cx: &mut Cx<Self>) -> Result<(), ()> {
        if is_timer {
            cx.cast_after(SECOND, ProductCount { count: 1 });
        } else {
            cx.cast_when(async {
                sleep(SECOND).await;
                ProductCount { count: 1 }
            });
        }
        Err(())
    }

    /// Its reply has the first byte of an `Err`.
    fn add(&mut self, count: u64) -> Option<u64> {
        self.sold += count;
        Some(self.sold)
    }

    fn count_later(&self, cx: &mut Cx<Self>) {
        cx.cast_after(SECOND, ProductCount { count: 1 });
    }

    fn send_to_a_namesake(&mut self, cx: &mut Cx<Self>) {
        self.sold += 1;
        cx.send(&cx.get(NAMESAKES).key("tea"), NamesakeCount { count: 1 });
    }

    #[cast]
    fn count(&mut self, count: u64) {
        self.sold += count;
    }
}

const NAMESAKES: Server<Namesake> = Server::named("products");

/// Its messages have the tags of a product's, which would read their 1 as 2.
#[derive(Serialize, Deserialize, Wire)]
struct Namesake(i64);

#[server]
impl Namesake {
    fn add(&mut self, count: i64) {
        self.0 += count;
    }

    #[cast]
    fn count(&mut self, count: i64) {
        self.0 += count;
    }
}

fn with_products<F: Future<Output = sim::Result> + Send + 'static>(test: fn(Arc<Store>) -> F) {
    let service = |builder| async {
        let member = node::start(builder).await?;
        PRODUCTS.declare(&member, Kind::default().timers_in_memory().indexed_by(BY_SOLD))?;
        SOLD.declare(&member, Stream::new())?;
        LAST_SALE.declare(&member);
        Ok(member.open(Settings::default().shards(2)).await?)
    };
    in_a_world(move |world| async move { world.start(1, service).await?.on("n1", test).await? });
}

fn json(tag: &str, text: &str) -> JsonRequest {
    JsonRequest { tag: tag.to_owned(), version: None, text: text.to_owned() }
}

#[test]
fn an_err_undoes_every_effect_of_its_turn() {
    with_products(|store| async move {
        let tea = store.get(PRODUCTS).key("tea");
        assert_eq!(tea.sell(2).await?, Ok(2));
        assert_eq!(tea.sell(3).await?, Err(5));
        assert_eq!(tea.call_json(json("sell", "7")).await?.unwrap(), r#"{"Err":9}"#);
        sleep(SECOND).await;

        assert_eq!(store.get(BY_SOLD).take(9).await?, [(2, "all".into()), (2, "tea".into())]);
        assert_eq!(store.get(SALES).rows("tea").take(9).await?, [(0, 2)]);
        assert_eq!(store.get(LAST_SALE).get("any").await?.into_value(), Some(2));
        assert_eq!(store.catalog().await?.streams[0].events, 1);
        assert_eq!(tea.inspect().await?.pending.len(), 1);
        assert_eq!(store.status().unwrap().counts.failed_turns, 0);
        Ok(())
    });
}

#[test]
fn an_idempotency_key_remembers_an_err() {
    with_products(|store| async move {
        let tea = store.get(PRODUCTS).key("tea");
        assert_eq!(tea.sell(1).idempotency_key("first").await?, Err(1));
        tea.add(1).await?;
        assert_eq!(tea.sell(1).idempotency_key("first").await?, Err(1));
        assert_eq!(tea.sell(1).await?, Ok(2));
        Ok(())
    });
}

#[test]
fn an_err_that_cannot_be_sent_rolls_back_too() {
    with_products(|store| async move {
        let tea = store.get(PRODUCTS).key("tea");
        assert!(matches!(tea.fail_with(2 << 20).await, Err(Error::TooLarge { .. })));
        assert!(matches!(tea.call_json(json("fail_with", "1")).await, Err(Error::RolledBack { .. })));
        assert_eq!(tea.add(0).await?, Some(0));
        Ok(())
    });
}

#[test]
fn an_err_without_a_change_leaves_the_timers_running() {
    with_products(|store| async move {
        let tea = store.get(PRODUCTS).key("tea");
        tea.count_later().await?;
        assert_eq!(tea.decline().await?, Err(()));
        sleep(2 * SECOND).await;
        assert_eq!(tea.add(0).await?, Some(1));
        Ok(())
    });
}

#[test]
fn an_err_stops_the_timer_or_task_that_its_turn_has_started() {
    with_products(|store| async move {
        let tea = store.get(PRODUCTS).key("tea");
        for is_timer in [true, false] {
            assert_eq!(tea.start_and_decline(is_timer).await?, Err(()));
            sleep(2 * SECOND).await;
            assert_eq!(tea.add(0).await?, Some(0));
        }
        Ok(())
    });
}

#[test]
fn a_boxed_err_rolls_back_as_it_does_in_a_transaction() {
    with_products(|store| async move {
        let tea = store.get(PRODUCTS).key("tea");
        assert!(store.atomically((tea.decline_in_a_box(),)).await?.is_err());
        assert!(tea.decline_in_a_box().await?.is_err());
        assert_eq!(tea.add(0).await?, Some(0));
        Ok(())
    });
}

/// It converts an old message, whose reply has no `Err`.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Shelf;

#[derive(Serialize, Deserialize, Wire)]
#[wire(tag = "take_one", reply = IsTaken)]
struct TakeOne;

#[derive(Serialize, Deserialize)]
struct IsTaken(bool);

impl From<TakeOne> for ShelfTake {
    fn from(_: TakeOne) -> Self {
        Self { count: 1 }
    }
}

impl From<Result<(), ()>> for IsTaken {
    fn from(taken: Result<(), ()>) -> Self {
        Self(taken.is_ok())
    }
}

#[server]
impl Shelf {
    fn routes(routes: &mut Routes<Self>) {
        routes.upgrade::<TakeOne, ShelfTake>();
    }

    fn take(&self, count: u64) -> Result<(), ()> {
        if count == 0 { Ok(()) } else { Err(()) }
    }
}

#[test]
fn an_upgrade_that_would_hide_an_err_is_rejected_at_the_declaration() {
    let service = |builder| async {
        let member = node::start(builder).await?;
        let error = Server::<Shelf>::named("shelves").declare(&member, Kind::default()).unwrap_err();
        assert!(error.to_string().contains("`take_one` version 1"), "{error}");
        Ok(member.declare("shelves", Kind::<Shelf>::default())?)
    };
    in_a_world(move |world| async move { world.start(1, service).await.map(drop) });
}

#[test]
fn a_sender_with_another_type_is_told_both_types_and_changes_nothing() {
    with_products(|store| async move {
        let (jam, namesake) = (store.get(PRODUCTS).key("jam"), store.get(NAMESAKES).key("tea"));
        for error in [
            namesake.add(1).await.unwrap_err(),
            namesake.count(1).await.unwrap_err(),
            store.atomically((jam.add(1), namesake.add(1))).await.unwrap_err(),
            jam.send_to_a_namesake().await.unwrap_err(),
        ] {
            let cause =
                "declared `products` with the type `namesake`, and the node `n1` with the type `product`";
            assert!(error.to_string().ends_with(cause), "{error}");
        }
        let texts = store.get(Register::<String>::named("last_sale"));
        assert!(matches!(texts.set("any", "two".into()).await, Err(Error::Invalid { .. })));
        assert_eq!(store.backup().await?.keys(), 0);
        Ok(())
    });
}

#[test]
fn readers_are_streams_that_end_after_an_error_that_would_repeat() {
    with_products(|store| async move {
        let tea = store.get(PRODUCTS).key("tea");
        let mut changes = store.get(LAST_SALE).watch("").await?.into_stream();
        assert_eq!([tea.sell(2).await?, tea.sell(4).await?], [Ok(2), Ok(6)]);
        assert!(changes.try_next().await?.is_some());

        let rows: Vec<_> = store.get(SALES).rows("tea").into_stream().try_collect().await?;
        let followed: Vec<_> = store.get(SALES).follow("tea", 0).into_stream().take(2).try_collect().await?;
        assert_eq!([rows, followed], [[(0, 2), (1, 4)]; 2]);
        assert_eq!(store.get(SOLD).into_stream().try_next().await?.unwrap().value, 2);
        assert_eq!(store.get(PRODUCTS).keys("t").into_stream().count().await, 1);
        assert_eq!(store.get(LAST_SALE).scan("").into_stream().count().await, 1);

        let wrong: Vec<_> = store.get(BY_SOLD).after("no cursor").into_stream().take(2).collect().await;
        assert!(matches!(wrong[..], [Err(Error::Invalid { .. })]));
        Ok(())
    });
}
