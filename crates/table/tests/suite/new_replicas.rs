//! When a new replica counts: never because time has passed.

use std::time::Duration;

use netkernel::MemoryNetwork;
use table::proto::{Copies, Input, Message, Request, Select};

use crate::common::nodes;
use crate::machines::{Nodes, id, key, set};

const ALL: [&str; 5] = ["a", "b", "c", "d", "e"];

/// All five are members, and these replicas have a value.
fn written_at(replicas: &[&str]) -> Nodes {
    let mut nodes = Nodes::start(&ALL);
    nodes.place_among(&ALL, replicas, &ALL);
    nodes.run(5);
    nodes.ask(replicas[0], set("first", "old")).unwrap();
    nodes
}

#[track_caller]
fn assert_unavailable(nodes: &mut Nodes, at: &str) {
    nodes.run(LONG_S);
    let read = Request::Read { what: Select::Key(key("first")), copies: Copies::Majority };
    for request in [read, set("second", "unacknowledged")] {
        let outcome = nodes.ask(at, request);
        assert!(outcome.is_err(), "{outcome:?}");
    }
}

#[test]
fn nodes_that_join_a_minority_do_not_make_it_a_quorum() {
    let mut nodes = Nodes::start(&ALL);
    nodes.place(&ALL[..3], &ALL[..3]);
    nodes.run(5);
    nodes.reach("c", false);
    nodes.ask("a", set("first", "old")).unwrap();
    ["a", "b"].iter().for_each(|name| nodes.crash(name));
    nodes.reach("c", true);
    nodes.place_among(&ALL[2..], &ALL[2..], &ALL);
    ALL[2..].iter().for_each(|at| assert_unavailable(&mut nodes, at));

    nodes.boot("b");
    nodes.place_among(&["b"], &ALL[2..], &ALL);
    nodes.reach("b", true);
    nodes.run(5);
    assert_eq!(nodes.values("d", "first"), ["old"]);
}

#[test]
fn a_node_that_joins_one_of_two_replicas_does_not_make_it_a_quorum() {
    let mut nodes = Nodes::start(&ALL[..3]);
    nodes.place(&["a", "b"], &["a", "b"]);
    nodes.run(5);
    nodes.ask("a", set("first", "old")).unwrap();
    // Another node may be joining `b` meanwhile.
    nodes.reach("b", false);
    nodes.place(&["a", "c"], &["a", "b", "c"]);
    assert_unavailable(&mut nodes, "a");
}

#[test]
fn a_delayed_summary_of_a_former_replica_does_not_make_its_return_look_like_a_lost_disk() {
    let mut nodes = written_at(&["a", "b", "c"]);
    nodes.place_among(&ALL, &["a", "b", "d"], &ALL);
    let (from, to, message) = nodes.intercept(|(from, to, message)| {
        (from, to) == (&id("c"), &id("d")) && matches!(message, Message::Compare { .. })
    });
    nodes.run(5);
    nodes.crash("e");
    nodes.place_among(&ALL, &["c", "d", "e"], &ALL);
    nodes.input(&to, Input::Message { from, message });
    nodes.run(10);
    assert_eq!(nodes.values("c", "first"), ["old"]);
}

#[test]
fn a_replica_that_heard_late_of_a_newcomer_does_not_take_its_second_disk_for_the_first() {
    let mut nodes = written_at(&["b", "c", "d"]);
    nodes.place_among(&["a", "b", "d", "e"], &["a", "b", "c"], &ALL);
    nodes.run(5);
    nodes.place_among(&["c"], &["a", "b", "c"], &ALL);
    nodes.run(20);
    nodes.reach("c", false);
    nodes.ask("a", set("first", "missed by c")).unwrap();
    ["a", "b"].iter().for_each(|name| nodes.crash(name));
    nodes.node("a").disk.clear();
    nodes.boot("a");
    ["a", "c"].iter().for_each(|name| nodes.reach(name, true));
    nodes.place_among(&["a"], &["a", "b", "c"], &ALL);
    assert_unavailable(&mut nodes, "a");
}

#[test]
fn a_newcomer_waits_for_a_silent_replica_if_another_has_lost_its_disk() {
    for is_lost_first in [true, false] {
        for next in [["a", "c", "d"], ["b", "c", "d"]] {
            let mut nodes = written_at(&["a", "b", "c"]);
            nodes.reach("c", false);
            nodes.ask("a", set("first", "missed by c")).unwrap();
            ["a", "b"].iter().for_each(|name| nodes.crash(name));
            nodes.node("a").disk.clear();
            nodes.boot("a");
            ["a", "c"].iter().for_each(|name| nodes.reach(name, true));
            if is_lost_first {
                // After a restart `c` has not served yet when the ring changes.
                nodes.crash("c");
                nodes.boot("c");
                nodes.reach("c", true);
                nodes.input(&id("c"), Input::Unreachable(id("b")));
                nodes.place_among(&["a", "c"], &["a", "b", "c"], &ALL);
                nodes.run(1);
            }
            nodes.input(&id("a"), Input::Unreachable(id("b")));
            nodes.place_among(&ALL, &next, &ALL);
            assert_unavailable(&mut nodes, "d");

            nodes.boot("b");
            nodes.place_among(&["b"], &next, &ALL);
            nodes.reach("b", true);
            nodes.run(10);
            assert!(nodes.values("d", "first").contains(&"missed by c".into()), "{next:?}");
        }
    }
}

#[test]
fn new_nodes_with_a_ring_of_their_own_sync_when_they_meet_the_cluster() {
    let mut nodes = Nodes::start(&ALL);
    nodes.place(&ALL[..3], &ALL[..3]);
    nodes.place(&["d", "e"], &["d", "e"]);
    nodes.run(5);
    nodes.reach("c", false);
    nodes.ask("a", set("first", "old")).unwrap();
    ["a", "b"].iter().for_each(|name| nodes.crash(name));
    nodes.reach("c", true);
    nodes.place_among(&ALL, &["c", "d", "e"], &ALL);
    assert_unavailable(&mut nodes, "d");

    nodes.boot("b");
    nodes.place_among(&["b"], &["c", "d", "e"], &ALL);
    nodes.reach("b", true);
    nodes.run(10);
    assert_eq!(nodes.values("d", "first"), ["old"]);
}

#[test]
fn a_quorum_of_the_previous_replicas_suffices_however_many_members_are_down() {
    let mut nodes = written_at(&["a", "b", "c"]);
    ["c", "e"].iter().for_each(|name| nodes.crash(name));
    nodes.place_among(&ALL, &["a", "c", "d"], &ALL);
    nodes.run(5);
    assert_eq!(nodes.values("d", "first"), ["old"]);
}

#[test]
fn a_lost_disk_is_replaced_from_the_other_replicas_however_many_members_are_down() {
    let mut nodes = written_at(&["a", "b", "c"]);
    nodes.crash("a");
    nodes.node("a").disk.clear();
    nodes.boot("a");
    nodes.reach("a", true);
    ["d", "e"].iter().for_each(|name| nodes.crash(name));
    nodes.place_among(&["a"], &["a", "b", "c"], &ALL);
    nodes.run(5);
    nodes.crash("b");
    assert_eq!(nodes.values("a", "first"), ["old"]);
}

#[test]
fn a_single_replica_moves_while_another_member_is_down() {
    let mut nodes = written_at(&["a"]);
    nodes.crash("e");
    nodes.place_among(&ALL, &["b"], &ALL);
    nodes.run(5);
    assert_eq!(nodes.values("b", "first"), ["old"]);
}

#[test]
fn only_its_removal_ends_the_wait_for_a_single_replica() {
    for next in [&["b"][..], &["a", "b", "c"]] {
        let mut nodes = written_at(&["a"]);
        nodes.crash("a");
        nodes.place_among(&ALL, next, &ALL);
        assert_unavailable(&mut nodes, "b");
        nodes.place_among(&ALL, &ALL[1..=next.len()], &ALL[1..]);
        nodes.run(5);
        assert_eq!(nodes.values("b", "first"), [""; 0]);
    }
}

#[test]
fn the_successor_of_a_removed_replica_waits_for_one_that_is_down() {
    let mut nodes = written_at(&["a", "b", "c"]);
    ["a", "b"].iter().for_each(|name| nodes.crash(name));
    nodes.place_among(&ALL, &["b", "c", "d"], &ALL[1..]);
    assert_unavailable(&mut nodes, "c");
}

#[test]
fn a_replica_that_was_down_during_ring_changes_syncs_like_a_new_one() {
    let mut nodes = written_at(&["a", "b", "c"]);
    nodes.crash("c");
    nodes.place_among(&ALL, &["a", "b", "d"], &ALL);
    nodes.run(5);
    nodes.reach("a", false);
    nodes.ask("b", set("first", "missed by a and c")).unwrap();
    nodes.boot("c");
    ["b", "d"].iter().for_each(|name| nodes.crash(name));
    ["a", "c"].iter().for_each(|name| nodes.reach(name, true));
    nodes.place_among(&ALL, &["a", "c", "d"], &ALL);
    assert_unavailable(&mut nodes, "a");
}

#[tier::slow]
#[tokio::test(start_paused = true)]
async fn members_without_the_table_are_not_waited_for_unless_they_have_its_file() {
    let (network, folder) = (MemoryNetwork::new(), tempfile::tempdir().unwrap());
    let nodes = nodes(&network, &ALL, Some(folder.path())).await;
    for name in ["d", "e"] {
        std::fs::create_dir(folder.path().join(name)).unwrap();
        std::fs::write(folder.path().join(name).join("old.table"), "not opened yet").unwrap();
    }
    for (name, is_usable) in [("new", true), ("old", false)] {
        let table = nodes[0].tables.table::<u64>(name).open().await.unwrap();
        nodes[1].tables.table::<u64>(name).open().await.unwrap();
        let within = if is_usable { Duration::from_secs(4) } else { Duration::from_secs(LONG_S) };
        assert_eq!(table.set("key", 1).timeout(within).await.is_ok(), is_usable, "{name}");
    }
}

/// Longer than any timeout of the protocol.
const LONG_S: u64 = 70;
