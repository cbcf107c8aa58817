//! Members whose builds have different types for a state and its messages, under one tag and version.

use genserver::{Cx, Executed, GenServer, HandleCall, HandleCast, Outcome, ReplyTo, Request, Routes, Wire};
use keyed::KeyAddr;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::nodes::{Node, emptied, nodes, place};

trait Number: Serialize + DeserializeOwned + Default + ToString + Send + Sync + 'static {}
impl Number for u32 {}
impl Number for i64 {}

/// The state, and the message that replaces it.
#[derive(Default, Serialize, Deserialize)]
struct Gauge<T>(T);

impl<T: Number> Wire for Gauge<T> {
    const TAG: &'static str = "gauge";
}

impl<T: Number> Request for Gauge<T> {
    /// The value before.
    type Reply = String;
}

impl<T: Number> GenServer for Gauge<T> {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Self>().cast::<Self>();
    }
}

impl<T: Number> HandleCall<Self> for Gauge<T> {
    async fn call(&mut self, new: Self, reply: ReplyTo<String>, _: &mut Cx<Self>) -> Outcome {
        reply.send(std::mem::replace(self, new).0.to_string())
    }
}

impl<T: Number> HandleCast<Self> for Gauge<T> {
    async fn cast(&mut self, new: Self, _: &mut Cx<Self>) -> Outcome {
        *self = new;
        Outcome::Continue
    }
}

fn gauge<T: Number>(node: &Node) -> KeyAddr<Gauge<T>> {
    node.servers.spawn("gauges", |_: &str| Gauge::<T>::default()).unwrap().key("x")
}

async fn move_all(from: &Node, to: &Node) {
    place(to, &[from, to]);
    emptied(from).await;
}

#[tokio::test(start_paused = true)]
async fn a_message_keeps_its_value_or_is_not_acknowledged() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    let (old, new) = (gauge::<u32>(a), gauge::<i64>(b));
    place(a, &[a, b]);
    new.cast(Gauge(450)).await.unwrap();
    assert_eq!(new.call(Gauge(90)).await.unwrap(), "450");
    for error in [new.cast(Gauge(-1)).await.unwrap_err(), new.call(Gauge(-1)).await.unwrap_err()] {
        assert!(error.to_string().contains("written as `i64` and read as `u32`"), "{error}");
    }
    assert_eq!(old.call(Gauge(0)).await.unwrap(), "90");
}

#[tokio::test(start_paused = true)]
async fn a_state_that_moves_keeps_its_value_or_waits_for_a_build_that_it_fits() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    let (old, new) = (gauge::<u32>(a), gauge::<i64>(b));
    place(a, &[a, b]);
    old.call(Gauge(90)).await.unwrap();
    move_all(a, b).await;
    assert_eq!(new.call(Gauge(-1)).await.unwrap(), "90");
    move_all(b, a).await;
    let error = old.call(Gauge(0)).await.unwrap_err();
    assert_eq!(error.executed(), Executed::No);
    assert!(error.to_string().contains("written as `i64` and read as `u32`"), "{error}");
    move_all(a, b).await;
    assert_eq!(new.call(Gauge(0)).await.unwrap(), "-1");
}
