//! Two builds have different types for a message or its reply, under one tag and version.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use genserver::{
    Addr, Broadcast, CallError, Cx, Executed, GenServer, HandleCall, HandleCast, Outcome, ReadBack, ReplyTo,
    Request, Routes, Wire,
};
use netkernel::{MemoryNetwork, Net, ServerName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::common::SECOND;
use crate::common::network::{Network, TestNode};

trait Value: Serialize + DeserializeOwned + Clone + Debug + PartialEq + Send + Sync + 'static {}
impl<T: Serialize + DeserializeOwned + Clone + Debug + PartialEq + Send + Sync + 'static> Value for T {}

macro_rules! types {
    ($($item:item)*) => { $(#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)] $item)* };
}

types! {
    #[serde(transparent, bound = "T: Value")]
    struct Ask<T, R, const READS_BACK: bool = true>(T, PhantomData<R>);

    struct Move { from: u32, to: u32 }
    struct Reordered { to: u32, from: u32 }
    struct Renamed { from: u32, target: Option<u32> }
    struct Aliased { from: u32, #[serde(alias = "to")] target: u32 }
    struct WithFee { from: u32, to: u32, fee: u32 }
    struct WithDefault { from: u32, #[serde(default)] fee: u32, to: u32 }

    enum State { Open, Paid }
    enum Swapped { Paid, Open }
    enum Appended { Open, Paid, Void }
    enum Inserted { Open, Void, Paid }
    enum Skipping { #[serde(skip)] _Draft, Open, Paid }
}

const MOVE: Move = Move { from: 1, to: 2 };

fn ask<T, R>(value: T) -> Ask<T, R> {
    Ask(value, PhantomData)
}

impl<T: Value, R: Value, const READS_BACK: bool> Wire for Ask<T, R, READS_BACK> {
    const TAG: &'static str = if READS_BACK { "ask" } else { "ask by hand" };
}

impl<T: Value, R: Value, const READS_BACK: bool> Request for Ask<T, R, READS_BACK> {
    type Reply = R;

    fn read_back() -> Option<ReadBack<R>> {
        READS_BACK.then(ReadBack::default)
    }
}

/// Notes what it handles, and always has the same reply.
struct Desk<T, R>(Arc<Mutex<Vec<T>>>, R);

impl<T: Value, R: Value> GenServer for Desk<T, R> {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Ask<T, R>>().cast::<Ask<T, R>>().call::<Ask<T, R, false>>();
    }
}

impl<T: Value, R: Value, const READS_BACK: bool> HandleCall<Ask<T, R, READS_BACK>> for Desk<T, R> {
    async fn call(&mut self, ask: Ask<T, R, READS_BACK>, reply: ReplyTo<R>, _: &mut Cx<Self>) -> Outcome {
        self.0.lock().unwrap().push(ask.0);
        reply.send(self.1.clone())
    }
}

impl<T: Value, R: Value> HandleCast<Ask<T, R>> for Desk<T, R> {
    async fn cast(&mut self, ask: Ask<T, R>, _: &mut Cx<Self>) -> Outcome {
        self.0.lock().unwrap().push(ask.0);
        Outcome::Continue
    }
}

/// A desk on `b`, for callers on `a`.
struct Scene<T> {
    a: TestNode,
    b: TestNode,
    number: u64,
    handled: Arc<Mutex<Vec<T>>>,
}

impl<T: Value> Scene<T> {
    async fn new(reply: impl Value) -> Self {
        let (a, b) = Network::Memory(MemoryNetwork::new()).pair().await;
        let handled = Arc::<Mutex<Vec<T>>>::default();
        let desk = b.system.spawn("desk", Desk(Arc::clone(&handled), reply)).await.unwrap();
        Self { a, b, number: desk.pid().number(), handled }
    }

    fn desk<Sent: Value, R: Value>(&self) -> Addr<Desk<Sent, R>> {
        self.a.system.addr(&self.b.id(), "desk")
    }

    fn handled(&self) -> Vec<T> {
        self.handled.lock().unwrap().clone()
    }
}

/// The text of a mismatch.
fn rejected<T: Debug>(outcome: Result<T, CallError>) -> String {
    let error = outcome.unwrap_err();
    assert_eq!((error.name(), error.executed()), ("mismatch", Executed::No), "{error}");
    error.to_string()
}

/// Sends a value as a broadcast, a cast and a call, which must all have the same outcome.
async fn sent_to<T: Value>(value: impl Value) -> Result<T, CallError> {
    let scene = Scene::<T>::new(()).await;
    let message = ask::<_, ()>(value);
    let broadcast = Broadcast::new(&message).unwrap();
    let decoded = broadcast.decode::<Ask<T, ()>>(&scene.b.system).map(|ask| ask.0);
    assert_eq!(broadcast.deliver(&scene.b.system, scene.number).is_ok(), decoded.is_some());
    scene.desk().cast(message.clone()).await.unwrap();
    let called = scene.desk().call(message).await;
    assert_eq!(scene.handled(), decoded.clone().map_or(Vec::new(), |value| vec![value; 3]));
    called.map(|()| decoded.unwrap())
}

async fn replied<R: Value, const READS_BACK: bool>(reply: impl Value) -> Result<R, CallError> {
    let scene = Scene::<()>::new(reply).await;
    let outcome = scene.desk::<(), R>().call(Ask::<(), R, READS_BACK>((), PhantomData)).await;
    let is_rejected = outcome.as_ref().is_err_and(|error| error.executed() == Executed::No);
    assert_eq!(scene.handled().is_empty(), is_rejected);
    outcome
}

#[tokio::test(start_paused = true)]
async fn a_number_keeps_its_value_or_is_rejected_with_both_signatures() {
    assert_eq!(sent_to(90_u32).await, Ok(90_i64));
    assert_eq!(sent_to(450_i64).await, Ok(450_u32));
    let error = rejected(sent_to::<u32>(-1_i64).await);
    assert!(error.contains("the value is written as `i64` and read as `u32`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn fields_are_read_by_their_names_and_none_is_dropped() {
    assert_eq!(sent_to(Reordered { to: 2, from: 1 }).await, Ok(MOVE));
    assert_eq!(sent_to(MOVE).await, Ok(WithDefault { from: 1, fee: 0, to: 2 }));
    assert_eq!(sent_to(MOVE).await, Ok(Aliased { from: 1, target: 2 }));
    rejected(sent_to::<Renamed>(MOVE).await);
    rejected(sent_to::<WithFee>(MOVE).await);
    rejected(sent_to::<Move>(WithFee { from: 1, to: 2, fee: 3 }).await);
}

#[tokio::test(start_paused = true)]
async fn variants_are_read_by_their_names() {
    assert_eq!(sent_to(Swapped::Paid).await, Ok(State::Paid));
    assert_eq!(sent_to(Inserted::Paid).await, Ok(State::Paid));
    rejected(sent_to::<State>(Inserted::Void).await);
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_always_fits_is_converted() {
    assert_eq!(replied::<_, true>(90_u32).await, Ok(90_i64));
    assert_eq!(replied::<_, true>(Reordered { to: 2, from: 1 }).await, Ok(MOVE));
    assert_eq!(replied::<_, true>(WithFee { from: 1, to: 2, fee: 3 }).await, Ok(MOVE));
    assert_eq!(replied::<_, true>(Aliased { from: 1, target: 2 }).await, Ok(MOVE));
    assert_eq!(replied::<_, true>(MOVE).await, Ok(WithDefault { from: 1, fee: 0, to: 2 }));
    assert_eq!(replied::<_, true>(Swapped::Paid).await, Ok(State::Paid));
}

#[tokio::test(start_paused = true)]
async fn a_reply_that_may_not_fit_is_rejected_before_the_handler_runs() {
    let error = rejected(replied::<u32, true>(450_i64).await);
    assert!(error.contains("the reply is written as `i64` and read as `u32`"), "{error}");
    rejected(replied::<Renamed, true>(MOVE).await);
    rejected(replied::<WithFee, true>(MOVE).await);
    rejected(replied::<State, true>(Inserted::Open).await);
}

#[tokio::test(start_paused = true)]
async fn an_appended_variant_fails_only_the_reply_that_has_it() {
    assert_eq!(replied::<_, true>(Appended::Paid).await, Ok(State::Paid));
    assert!(matches!(replied::<State, true>(Appended::Void).await, Err(CallError::Reply { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_reply_without_read_back_is_never_misread() {
    assert_eq!(replied::<_, false>(Skipping::Open).await, Ok(Skipping::Open));
    assert_eq!(replied::<_, false>(Reordered { to: 2, from: 1 }).await, Ok(MOVE));
    rejected(replied::<u32, false>(450_i64).await);
    assert!(matches!(replied::<Renamed, false>(MOVE).await, Err(CallError::Reply { .. })));
}

#[tokio::test(start_paused = true)]
async fn untagged_variants_may_change_places_only_if_they_read_different_items() {
    types! { #[serde(untagged)] enum Either<A, B> { First(A), Second(B) } }
    let ip = Either::<IpAddr, String>::First([10, 0, 0, 1].into());
    assert_eq!(sent_to(ip.clone()).await, Ok(ip.clone()));
    let error = rejected(sent_to::<Either<String, IpAddr>>(ip.clone()).await);
    assert!(error.contains("`untagged(parsed | String)` and read as `untagged(String | parsed)`"), "{error}");
    rejected(replied::<Either<String, IpAddr>, true>(ip).await);
    rejected(sent_to::<Either<u64, u8>>(Either::<u8, u64>::First(1)).await);
    assert_eq!(sent_to(Either::<u8, String>::First(1)).await, Ok(Either::<String, u64>::Second(1)));
    assert_eq!(replied::<_, true>(Either::<u8, String>::First(1)).await, Ok(Either::<String, u8>::Second(1)));
}

#[tokio::test(start_paused = true)]
async fn a_flattened_option_that_does_not_fit_is_not_read_as_none() {
    types! {
        struct Flat<T> { #[serde(flatten)] rest: Option<T> }
        struct Fee<T> { cents: T }
    }
    fn flat<T>(rest: T) -> Flat<T> {
        Flat { rest: Some(rest) }
    }
    assert_eq!(replied::<_, true>(flat(Fee { cents: 1 })).await, Ok(flat(Fee { cents: 1_u8 })));
    assert_eq!(replied::<_, true>(Flat::<Move> { rest: None }).await, Ok(Flat::<WithFee> { rest: None }));
    assert_eq!(replied::<_, true>(flat(WithFee { from: 1, to: 2, fee: 3 })).await, Ok(flat(MOVE)));
    let fees = [1, -1].map(|cents| flat(Fee { cents }));
    assert!(matches!(replied::<[Flat<Fee<u8>>; 2], true>(fees).await, Err(CallError::Reply { .. })));
    assert!(matches!(replied::<Flat<WithFee>, true>(flat(MOVE)).await, Err(CallError::Reply { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_converted_casts_keeps_its_order() {
    let scene = Scene::<Option<i64>>::new(7_u32).await;
    let nodes = [scene.b.id()];
    let values = (0..50_u32).map(|number| (number % 3 > 0).then_some(number));
    for value in values.clone() {
        assert_eq!(scene.a.system.abcast::<Desk<Option<u32>, i64>, _>(&nodes, "desk", &ask(value)), []);
    }
    let replies = scene.a.system.multicall::<Desk<Option<u32>, i64>, _>(&nodes, "desk", ask(None)).await;
    assert_eq!(replies, [(scene.b.id(), Ok(7))]);
    assert_eq!(scene.handled(), Vec::from_iter(values.chain([None]).map(|value| value.map(i64::from))));
}

#[tokio::test(start_paused = true)]
async fn a_call_with_or_without_signatures_gets_a_bare_reply_between_equal_types() {
    let scene = Scene::<u32>::new(7_u32).await;
    let desk = ServerName::new("desk").unwrap();
    for body in
        [&b"\x01\x00\x03ask\x01\x00\x5a"[..], b"\x01\x00\x03ask\x01\x01\0\0\0\x01\x04\x01\x07\x01\x07\x5a"]
    {
        let reply = scene.a.kernel.call(&scene.b.id(), &desk, Bytes::from_static(body), SECOND).await;
        assert_eq!(reply.unwrap(), [7][..]);
    }
    assert_eq!(scene.handled(), [90, 90]);
}
