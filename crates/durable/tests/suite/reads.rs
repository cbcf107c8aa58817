//! A handler with `&self` does not pay for the size of its state, and a change through it is still stored.

use std::cell::Cell;
use std::sync::{Arc, Mutex};

use durable::macros::{Wire, server};
use durable::names::Server;
use durable::{Kind, Log, Store};
use rust_decimal::Decimal;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sim::SECOND;
use tokio::time::sleep;

use super::builds::shards;
use super::node;
use super::one_seed::in_a_world;

const ORDERS: Server<Order> = Server::named("orders");
const TICKETS: Server<Tickets> = Server::named("tickets");

#[derive(Default, Serialize, Deserialize, Wire)]
struct Order {
    #[serde(skip_serializing_if = "counted")]
    prices: Vec<Decimal>,
    notes: Log<u8>,
}

thread_local!(static ENCODINGS: Cell<u32> = const { Cell::new(0) });

fn counted(_: &[Decimal]) -> bool {
    ENCODINGS.set(ENCODINGS.get() + 1);
    false
}

#[server]
impl Order {
    fn add(&mut self, price: Decimal) {
        self.prices.push(price);
        self.notes.push(1);
    }

    #[cast]
    fn add_later(&mut self, price: Decimal) {
        self.prices.push(price);
    }

    async fn total(&self) -> (Decimal, Option<u8>) {
        (self.prices.iter().sum(), self.notes.get(0).await)
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
enum Tickets {
    #[default]
    Closed,
    Open(Hidden),
}

/// serde sees only a number.
#[derive(Default)]
struct Hidden(Mutex<u64>);

impl Serialize for Hidden {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(*self.0.lock().unwrap())
    }
}

impl<'de> Deserialize<'de> for Hidden {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(u64::deserialize(deserializer)?.into()))
    }
}

#[server]
impl Tickets {
    fn open(&mut self) {
        *self = Self::Open(Hidden::default());
    }

    fn next(&self) -> u64 {
        let Self::Open(Hidden(number)) = self else { return 0 };
        let mut number = number.lock().unwrap();
        *number += 1;
        *number
    }
}

fn with_store<F: Future<Output = sim::Result> + Send + 'static>(test: fn(Arc<Store>) -> F) {
    let service = |builder| async {
        let member = node::start(builder).await?;
        ORDERS.declare(&member, Kind::default().idle(SECOND))?;
        TICKETS.declare(&member, Kind::default().idle(SECOND))?;
        let store = member.open(shards(1)).await?;
        store.ready(30 * SECOND).await?;
        Ok(store)
    };
    in_a_world(move |world| async move { world.start(1, service).await?.on("n1", test).await? });
}

#[test]
fn a_read_does_not_encode_a_state_of_plain_types() {
    with_store(|store| async move {
        let order = store.get(ORDERS).key("a");
        order.add(Decimal::ONE).await?;
        // The first read after a change examines the state.
        order.total().await?;
        let before = ENCODINGS.get();
        assert!(before > 0, "the store runs on this thread");
        for _ in 0..3 {
            assert_eq!(order.total().await?, (Decimal::ONE, Some(1)));
        }
        assert_eq!(ENCODINGS.get(), before);
        Ok(())
    });
}

#[test]
fn changes_between_reads_are_stored() {
    with_store(|store| async move {
        let order = store.get(ORDERS).key("a");
        for round in 1..=3 {
            order.add(Decimal::ONE).await?;
            order.total().await?;
            order.add_later(Decimal::ONE).await?;
            sleep(10 * SECOND).await;
            assert_eq!(order.total().await?.0, Decimal::from(2 * round));
        }
        Ok(())
    });
}

#[test]
fn a_change_through_a_hidden_lock_is_stored() {
    with_store(|store| async move {
        let tickets = store.get(TICKETS).key("a");
        assert_eq!(tickets.next().await?, 0);
        tickets.open().await?;
        assert_eq!([tickets.next().await?, tickets.next().await?], [1, 2]);
        sleep(10 * SECOND).await;
        assert_eq!(tickets.next().await?, 3);
        Ok(())
    });
}
