//! The settings of a kind, and members that have different things under its name: nothing, another version, another type.

use genserver::{CallError, Cx, Executed, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire};
use keyed::{Keyed, Kind};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::list::List;
use crate::nodes::{Node, SECOND, emptied, nodes, place};

/// Counts its calls. Version 2 counts in tens.
#[derive(Default, Serialize, Deserialize)]
struct Counter<const VERSION: u16>(u32);

impl<const VERSION: u16> Wire for Counter<VERSION> {
    const TAG: &'static str = "counter";
    const VERSION: u16 = VERSION;
}

impl From<Counter<1>> for Counter<2> {
    fn from(Counter(count): Counter<1>) -> Self {
        Self(10 * count)
    }
}

/// A resource: how much a call adds on this node.
struct Step(u32);

#[derive(Serialize, Deserialize)]
struct Count;

impl Wire for Count {
    const TAG: &'static str = "count";
}

impl Request for Count {
    type Reply = u32;
}

impl<const VERSION: u16> GenServer for Counter<VERSION> {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Count>();
    }
}

impl<const VERSION: u16> HandleCall<Count> for Counter<VERSION> {
    async fn call(&mut self, _: Count, reply: ReplyTo<u32>, cx: &mut Cx<Self>) -> Outcome {
        self.0 += cx.resource().map_or(if VERSION == 1 { 1 } else { 10 }, |Step(step)| *step);
        reply.send(self.0)
    }
}

/// Lets the first node keep counters of version 1 and own all keys. Key `x` has counted to 1.
async fn counted(nodes: [&Node; 2]) -> Keyed<Counter<1>> {
    let counters = nodes[0].servers.spawn("counters", |_: &str| Counter::<1>(0)).unwrap();
    place(nodes[0], &nodes);
    assert_eq!(counters.key("x").call(Count).await, Ok(1));
    counters
}

async fn move_all(from: &Node, to: &Node) {
    place(to, &[from, to]);
    emptied(from).await;
}

#[tokio::test(start_paused = true)]
async fn a_later_version_reads_an_earlier_state_and_an_earlier_one_keeps_a_later_state() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    b.servers.spawn("counters", Kind::new(|_| Counter::<2>(0)).upgrade::<Counter<1>>()).unwrap();
    let counter = counted([a, b]).await.key("x");
    move_all(a, b).await;
    assert_eq!(counter.call(Count).await, Ok(20));
    move_all(b, a).await;
    let error = counter.call(Count).await.unwrap_err();
    assert!(matches!(error, CallError::Exited { .. }) && error.executed() == Executed::No, "{error}");
    assert!(error.to_string().contains("`counter` version 2"), "{error}");
    move_all(a, b).await;
    assert_eq!(counter.call(Count).await, Ok(30));
}

#[tokio::test(start_paused = true)]
async fn a_member_without_the_kind_gives_its_states_back_as_they_were() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    let counter = counted([a, b]).await.key("x");
    move_all(a, b).await;
    let error = counter.call(Count).timeout(SECOND).await.unwrap_err();
    assert!(matches!(&error, CallError::NoProc { name, .. } if name == "counters/x"), "{error}");
    move_all(b, a).await;
    assert_eq!(counter.call(Count).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_member_with_another_type_under_the_name_spoils_no_key() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    b.servers.spawn("counters", |_: &str| List::default()).unwrap();
    let counters = counted([a, b]).await;
    move_all(a, b).await;
    let error = counters.key("x").call(Count).await.unwrap_err();
    assert!(matches!(error, CallError::Exited { .. }) && error.executed() == Executed::No, "{error}");
    let error = counters.key("new").call(Count).await.unwrap_err();
    assert!(matches!(error, CallError::Unsupported { .. }), "{error}");
    move_all(b, a).await;
    assert_eq!(counters.key("x").call(Count).await, Ok(2));
    assert_eq!(counters.key("new").call(Count).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_key_is_deleted_when_it_has_had_no_message_for_long_and_not_before() {
    // It is asleep for most of that time, or running.
    for idle in [10 * SECOND, 600 * SECOND] {
        let nodes = nodes(["a"]).await;
        let kind = Kind::new(|_| Counter::<1>(0)).idle(idle).delete_after(60 * SECOND);
        let counter = nodes[0].servers.spawn("counters", kind).unwrap().key("x");
        let kept =
            nodes[0].servers.spawn("kept", Kind::new(|_| Counter::<1>(0)).idle(idle)).unwrap().key("x");
        place(&nodes[0], &[&nodes[0]]);
        assert_eq!(kept.call(Count).await, Ok(1));
        for count in 1..=3 {
            assert_eq!(counter.call(Count).await, Ok(count));
            sleep(59 * SECOND).await;
        }
        sleep(31 * SECOND).await;
        assert_eq!(
            (nodes[0].servers.active_keys("counters").len(), nodes[0].servers.counts().active),
            (0, 1)
        );
        assert_eq!((counter.call(Count).await, kept.call(Count).await), (Ok(1), Ok(2)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_gets_the_resource_of_its_node_after_it_has_slept_or_moved() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    let kind = |step| Kind::new(|_| Counter::<1>(0)).idle(SECOND).resource(Step(step));
    let counter = a.servers.spawn("counters", kind(100)).unwrap().key("x");
    b.servers.spawn("counters", kind(5_000)).unwrap();
    place(a, &[a, b]);
    assert_eq!(counter.call(Count).await, Ok(100));
    sleep(10 * SECOND).await;
    assert!(a.servers.find(|_| true).is_empty(), "it sleeps");
    assert_eq!(counter.call(Count).await, Ok(200));
    move_all(a, b).await;
    assert_eq!(counter.call(Count).await, Ok(5_200));
}
