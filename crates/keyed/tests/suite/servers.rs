//! Keyed servers on real kernels and gen_servers, over a network in memory: what happens to a key while it moves.

use std::future::IntoFuture;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use genserver::{CallError, Config, Executed, Prepared, Request, System, Wire};
use keyed::{Event, Kind, Servers};
use netkernel::{MemoryNetwork, Net, NodeId, Role};
use serde::{Deserialize, Serialize};

use crate::list::{Add, AddSlowly, Fill, List, Quit, Show, UNLUCKY, message};
use crate::nodes::{MS, Node, SECOND, emptied, id, kernel, nodes, nodes_with, place, place_at};

#[tokio::test(start_paused = true)]
async fn no_message_is_lost_or_handled_twice_while_a_key_moves_to_and_fro() {
    let nodes = nodes(["a", "b", "c"]).await;
    let [a, b, c] = &nodes[..] else { unreachable!() };
    place(a, &[a, b, c]);
    let list = c.lists.key("x");
    let casting = async {
        for item in 0..2_000 {
            list.cast(Add(item)).await.unwrap();
        }
    };
    let moving = async {
        for turn in 0..usize::MAX {
            place(&nodes[turn % 3], &[a, b, c]);
            tokio::time::sleep(5 * MS).await;
        }
    };
    tokio::select! {
        () = casting => {}
        () = moving => {}
    }
    assert_eq!(a.items("x").await, Vec::from_iter(0..2_000));
}

#[tokio::test(start_paused = true)]
async fn a_server_handles_what_it_has_accepted_before_it_moves() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    place(a, &[a, b]);
    for item in 0..5 {
        b.lists.key("x").cast(AddSlowly(item)).await.unwrap();
    }
    place(b, &[a, b]);
    b.lists.key("x").cast(Add(5)).timeout(60 * SECOND).await.unwrap();
    assert_eq!(a.items("x").await, [0, 1, 2, 3, 4, 5]);
    emptied(a).await;
}

#[tokio::test(start_paused = true)]
async fn a_state_gets_across_though_the_link_breaks() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    place(a, &[a, b]);
    a.lists.key("x").cast(Add(1)).await.unwrap();
    a.lists.key("x").cast(AddSlowly(2)).await.unwrap();
    place(b, &[a, b]);
    tokio::time::sleep(SECOND / 2).await;
    // The server still ends; whoever asked for its state asks again.
    let (at_b, address) = (b.kernel.local().id, b.kernel.local().address);
    a.kernel.disconnect(&at_b, false);
    tokio::time::sleep(SECOND).await;
    a.kernel.connect(&at_b, &address);
    assert_eq!(b.items("x").await, [1, 2]);
    emptied(a).await;
}

/// Key `x` is at the first of three nodes, which is busy with its last message for a second. It is to move to the second.
async fn in_the_middle_of_a_move() -> Vec<Node> {
    let nodes = nodes(["a", "b", "c"]).await;
    let [a, b, c] = &nodes[..] else { unreachable!() };
    place(a, &[a, b, c]);
    a.lists.key("x").cast(Add(1)).await.unwrap();
    a.lists.key("x").cast(AddSlowly(2)).await.unwrap();
    place(b, &[a, b, c]);
    tokio::time::sleep(SECOND / 2).await;
    nodes
}

async fn killed(node: &Node) {
    node.kernel.shutdown(Duration::ZERO).await;
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_node_is_killed_before_it_moves_begins_afresh() {
    let nodes = in_the_middle_of_a_move().await;
    let [a, b, c] = &nodes[..] else { unreachable!() };
    let mut events = b.servers.events();
    killed(a).await;
    place(b, &[b, c]);
    assert!(c.items("x").await.is_empty());
    let lost = events.recv().await.unwrap();
    assert!(matches!(&lost, Some(Event::Lost { key, .. }) if key.name() == "x"), "{lost:?}");
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_next_node_is_killed_goes_on_elsewhere() {
    let nodes = in_the_middle_of_a_move().await;
    let [a, b, c] = &nodes[..] else { unreachable!() };
    let mut events = a.servers.events();
    killed(b).await;
    tokio::time::sleep(SECOND).await;
    place(c, &[a, c]);
    assert_eq!(a.items("x").await, [1, 2]);
    emptied(a).await;
    assert_eq!(events.recv().await, Ok(Some(Event::NodeLost { node: id("b") })));
}

#[tokio::test(start_paused = true)]
async fn a_key_that_has_another_owner_before_it_arrives_goes_on_there() {
    let nodes = in_the_middle_of_a_move().await;
    let [a, b, c] = &nodes[..] else { unreachable!() };
    place(c, &[a, b, c]);
    assert_eq!(a.items("x").await, [1, 2]);
    emptied(a).await;
    emptied(b).await;
    assert_eq!(c.servers.active_keys("lists"), ["x"]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_who_gives_up_while_a_key_moves_changes_nothing() {
    let nodes = in_the_middle_of_a_move().await;
    let [a, b, _] = &nodes[..] else { unreachable!() };
    let error = b.lists.key("x").call(Show).timeout(SECOND / 10).await.unwrap_err();
    assert!(matches!(error, CallError::Timeout { .. }), "{error}");
    assert_eq!(b.items("x").await, [1, 2]);
    emptied(a).await;
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_busy_for_too_long_loses_its_state_and_holds_up_no_node() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    place(a, &[a, b]);
    for item in 0..40 {
        a.lists.key("x").cast(AddSlowly(item)).await.unwrap();
    }
    let mut events = a.servers.events();
    place(b, &[a, b]);
    assert!(!a.servers.hand_over(20 * SECOND).await, "the server has 30 s");
    emptied(a).await;
    assert!(matches!(events.recv().await, Ok(Some(Event::Lost { key, .. })) if key.name() == "x"));
    assert!(a.items("x").await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_large_state_moves_in_parts() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    place(a, &[a, b]);
    a.lists.key("x").cast(Fill(9 << 20)).await.unwrap();
    a.lists.key("x").cast(Add(1)).await.unwrap();
    place(b, &[a, b]);
    assert_eq!(a.items("x").await, [1]);
    emptied(a).await;
}

#[tokio::test(start_paused = true)]
async fn an_idle_server_sleeps_and_wakes_with_its_state() {
    let kind = || Kind::new(|_| List::default()).idle(SECOND);
    let nodes = nodes_with(["a"], kind).await;
    place(&nodes[0], &[&nodes[0]]);
    let list = nodes[0].lists.key("x");
    list.cast(Add(1)).await.unwrap();
    tokio::time::sleep(SECOND / 2).await;
    assert_eq!(list.call(Show).await, Ok((vec![1], 1)));
    tokio::time::sleep(5 * SECOND).await;
    assert_eq!(list.call(Show).await, Ok((vec![1], 0)), "another server of the same key");
    assert_eq!(nodes[0].servers.counts().active, 1);
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_server_stops_begins_afresh() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    place(a, &[a, b]);
    let list = b.lists.key("x");
    list.cast(Add(1)).await.unwrap();
    list.cast(Quit).await.unwrap();
    list.cast(Add(2)).await.unwrap();
    assert_eq!(list.call(Show).await, Ok((vec![2], 1)));
    list.cast(Quit).await.unwrap();
    place(b, &[a, b]);
    emptied(a).await;
    tokio::time::sleep(SECOND).await;
    assert_eq!(b.servers.counts(), Default::default(), "nothing is left of it");
}

#[tokio::test(start_paused = true)]
async fn a_server_that_cannot_begin_is_an_error_and_no_more() {
    let kind = || Kind::new(|key| if key == "bad" { panic!("no such list") } else { List::default() });
    let nodes = nodes_with(["a"], kind).await;
    place(&nodes[0], &[&nodes[0]]);
    let error = nodes[0].lists.key("bad").call(Show).await.unwrap_err();
    assert!(error.to_string().contains("no such list"), "{error}");
    assert_eq!(error.executed(), Executed::No);
    assert_eq!(nodes[0].lists.key("good").call(Show).await, Ok((vec![], 0)));
    assert_eq!(nodes[0].servers.counts().active, 1);
}

#[tokio::test(start_paused = true)]
async fn a_state_that_a_node_cannot_start_from_is_kept() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    place(a, &[a, b]);
    a.lists.key("x").cast(Add(UNLUCKY)).await.unwrap();
    place(b, &[a, b]);
    for _ in 0..3 {
        let error = a.lists.key("x").call(Show).await.unwrap_err();
        assert!(matches!(error, CallError::Exited { .. }), "{error}");
    }
    assert_eq!(b.servers.active_keys("lists"), ["x"]);
}

#[tokio::test(start_paused = true)]
async fn a_state_that_moves_on_while_its_server_fails_to_start_is_kept() {
    let nodes = nodes(["a", "b", "c"]).await;
    let [a, b, c] = &nodes[..] else { unreachable!() };
    place(a, &[a, b, c]);
    a.lists.key("x").cast(Add(UNLUCKY)).await.unwrap();
    place(b, &[a, b, c]);
    let moving_on = async {
        tokio::time::sleep(50 * MS).await;
        place(c, &[a, b, c]);
    };
    let (_failed, ()) = tokio::join!(a.lists.key("x").call(Show).into_future(), moving_on);
    // An empty list would start.
    let error = a.lists.key("x").call(Show).await.unwrap_err();
    assert!(matches!(error, CallError::Exited { .. }), "{error}");
    assert_eq!(c.servers.active_keys("lists"), ["x"]);
}

#[tokio::test(start_paused = true)]
async fn a_state_is_kept_though_its_server_takes_long_to_fail_to_start() {
    // The node looks for idle servers several times while `init` runs.
    let nodes = nodes_with(["a"], || Kind::new(|_| List::default()).idle(40 * MS)).await;
    place(&nodes[0], &[&nodes[0]]);
    let list = nodes[0].lists.key("x");
    list.cast(Add(UNLUCKY)).await.unwrap();
    tokio::time::sleep(SECOND).await;
    // An empty list would start.
    for _ in 0..2 {
        let error = list.call(Show).await.unwrap_err();
        assert!(matches!(error, CallError::Exited { .. }), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_whose_server_begins_at_the_second_try_moves_as_any_other() {
    static IS_FIRST: AtomicBool = AtomicBool::new(true);
    let begin = || {
        Kind::new(|_| {
            assert!(!IS_FIRST.swap(false, Ordering::Relaxed), "not yet");
            List::default()
        })
    };
    let nodes = nodes_with(["a", "b"], begin).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    // Both messages wait for the other member's answer, and are delivered together.
    place_at(a, a, &[a, b]);
    let agreeing = async {
        tokio::time::sleep(SECOND).await;
        place(a, &[a, b]);
    };
    let add = |item| a.lists.key("x").cast(Add(item)).into_future();
    let (first, second, ()) = tokio::join!(add(1), add(1), agreeing);
    assert!(first.is_ok() != second.is_ok(), "{first:?}, {second:?}");
    place(b, &[a, b]);
    emptied(a).await;
    assert_eq!(b.items("x").await, [1]);
}

#[tokio::test(start_paused = true)]
async fn what_makes_a_server_and_asks_for_the_keys_fails_and_does_not_hang() {
    let servers = Arc::new(OnceLock::<Servers>::new());
    let asked = Arc::clone(&servers);
    let kind = Kind::new(move |_| {
        asked.get().map(|servers| servers.active_keys("lists"));
        List::default()
    });
    let a = Node::start(&MemoryNetwork::new(), "a", kind).await;
    place(&a, &[&a]);
    assert!(servers.set(a.servers.clone()).is_ok());
    let error = a.lists.key("x").call(Show).await.unwrap_err();
    assert!(matches!(error, CallError::Exited { .. }), "{error}");
    assert_eq!(a.servers.active_keys("lists"), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn after_a_partition_two_lists_become_one() {
    let kind = || {
        Kind::new(|_| List::default()).merge(|mut one: List, other| {
            one.items.extend(other.items);
            one.items.sort_unstable();
            one
        })
    };
    for (kind, expected) in
        [(kind as fn() -> _, vec![1, 2, 3]), (|| Kind::new(|_| List::default()), vec![2, 3])]
    {
        let nodes = nodes_with(["a", "b"], kind).await;
        let [a, b] = &nodes[..] else { unreachable!() };
        place(a, &[a]);
        place(b, &[b]);
        a.lists.key("x").cast(Add(1)).await.unwrap();
        for item in [2, 3] {
            b.lists.key("x").cast(Add(item)).await.unwrap();
        }
        let mut events = a.servers.events();
        place(a, &[a, b]);
        emptied(b).await;
        assert!(matches!(events.recv().await, Ok(Some(Event::Merged { key })) if key.name() == "x"));
        assert_eq!(b.items("x").await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn only_its_own_key_waits_for_an_asynchronous_snapshot_or_merge() {
    async fn slowly(list: List) -> Result<List, String> {
        tokio::time::sleep(SECOND).await;
        Ok(list)
    }
    let kind = || {
        let kind = Kind::new(|_| List::default()).merge_async(|mut one: List, other| {
            one.items.extend(other.items);
            Box::pin(slowly(one))
        });
        // A snapshot doubles the items, which shows that it is serialised in place of the server.
        kind.snapshot_async(|list| {
            let mut copy = List::default();
            copy.items.extend(list.items.iter().map(|item| 2 * item));
            Box::pin(slowly(copy))
        })
    };
    let nodes = nodes_with(["a", "b"], kind).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    for (node, item) in [(a, 1), (b, 10)] {
        place(node, &[node]);
        node.lists.key("x").cast(Add(item)).await.unwrap();
    }
    let mut events = a.servers.events();
    place(a, &[a, b]);
    emptied(b).await;
    assert!(matches!(events.recv().await, Ok(Some(Event::Merged { .. }))));
    let begun = tokio::time::Instant::now();
    assert!(a.items("y").await.is_empty());
    assert!(begun.elapsed() < SECOND / 2);
    assert_eq!(a.items("x").await, [2, 20]);
    assert!(begun.elapsed() >= SECOND);
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn keys_that_move_often_leave_nothing_behind() {
    let nodes = nodes(["a", "b"]).await;
    let [a, b] = &nodes[..] else { unreachable!() };
    place(a, &[a, b]);
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    tokio::time::sleep(SECOND).await;
    let before = tasks();
    for key in 0..KEYS {
        a.lists.key(key.to_string()).cast(Add(key)).await.unwrap();
    }
    for turn in 0..100 {
        place(b, &[a, b]);
        emptied(a).await;
        // A key arrives asleep. This one has a server when it moves back.
        assert_eq!(a.items(&turn.to_string()).await, [turn]);
        place(a, &[a, b]);
        emptied(b).await;
    }
    tokio::time::sleep(SECOND).await;
    assert_eq!(tasks(), before, "no server runs, and nothing is under way");
    assert_eq!((a.servers.counts().active, b.servers.counts()), (KEYS as usize, Default::default()));
    assert_eq!(b.servers.active_keys("lists"), [""; 0]);
    for key in 0..KEYS {
        assert_eq!(b.items(&key.to_string()).await, [key]);
    }
    let under_way = |node: &Node| {
        node.kernel.peers().iter().map(|peer| peer.calls_pending + peer.calls_executing).sum::<usize>()
    };
    assert_eq!((under_way(a), under_way(b)), (0, 0));
}

const KEYS: u32 = 1_000;

// Who asks another member for keys, and for what.
message!(Ask((NodeId, Vec<Question>)), "ask", Vec<Option<u8>>);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    ListKeys,
    Take(String),
}

#[tokio::test(start_paused = true)]
async fn only_members_take_keys_and_none_in_anothers_name() {
    let network = MemoryNetwork::new();
    let owner = Node::start(&network, "a", |_: &str| List::default()).await;
    place(&owner, &[&owner]);
    owner.lists.key("x").cast(Add(1)).await.unwrap();

    for (role, from) in [(Role::Node, "c"), (Role::Client, "b")] {
        let asks = kernel(&network, "b", role).await;
        let system = System::new(Arc::new(asks.clone()), Config::default());
        asks.serve(system.dispatch());
        asks.connect(&id("a"), &owner.kernel.local().address);
        let ask = Ask((id(from), vec![Question::Take("lists/x".into())]));
        let ask = Prepared::call(&system, &[2, 0, 0], &ask, None).unwrap();
        let refused = ask.send(&id("a"), &keyed::server_name()).await;
        assert_eq!(refused, Err(CallError::Refused { node: id("a") }), "{role:?}");
        asks.shutdown(SECOND).await;
    }
    assert_eq!(owner.items("x").await, [1]);
}
