//! Each violation is detected, and each exception is as narrow as the guide says.

use super::super::world::{QUIET_AT_US, World};
use super::super::{Scenario, Story};
use super::*;
use crate::proto::Action;

const EMPTY: &Done = &Done::new();

fn key() -> Key {
    Key::new("key", "1").unwrap()
}

/// The key runs on node 0, and has handled call 1.
fn running() -> Oracle {
    let mut oracle = Oracle::default();
    oracle.started(&key(), 0, EMPTY);
    oracle.handled(&key(), 0, 1);
    oracle
}

/// It has moved to node 1, and handled call 2 there.
fn moved() -> Oracle {
    let mut oracle = running();
    oracle.yielded(&key(), 0);
    oracle.started(&key(), 1, &[1].into());
    oracle.handled(&key(), 1, 2);
    oracle
}

/// It also runs on node 1, which considers node 0 down, and has handled call 2 there.
fn forked() -> Oracle {
    let mut oracle = running();
    oracle.suspects(1, 0);
    oracle.started(&key(), 1, EMPTY);
    oracle.handled(&key(), 1, 2);
    oracle
}

/// The events pass up to `fault`, which is rejected.
#[track_caller]
fn rejects(mut oracle: Oracle, fault: impl FnOnce(&mut Oracle), reason: &str) {
    assert_eq!(oracle.found, None);
    fault(&mut oracle);
    let what = oracle.found.expect("a violation");
    assert!(what.contains(reason), "{what}");
}

#[test]
fn a_move_and_a_merge_pass() {
    let (mut moved, mut forked) = (moved(), forked());
    forked.yielded(&key(), 1);
    forked.merged(&key(), 0, &[2].into());
    [&mut moved, &mut forked].into_iter().for_each(Oracle::agreed);
    assert_eq!((moved.found, moved.excused), (None, Excused::default()));
    assert_eq!((forked.found, forked.excused), (None, Excused { forks: 1, ..Excused::default() }));
}

#[test]
fn a_second_server_is_rejected() {
    rejects(running(), |oracle| oracle.started(&key(), 1, EMPTY), "while it runs on node 0");
    rejects(forked(), |oracle| oracle.started(&key(), 1, EMPTY), "twice on node 1");
}

#[test]
fn a_suspicion_excuses_only_its_two_nodes() {
    rejects(forked(), |oracle| oracle.started(&key(), 2, EMPTY), "while it runs");
    let (mut oracle, other) = (forked(), Key::new("key", "2").unwrap());
    oracle.started(&other, 3, EMPTY);
    rejects(oracle, |oracle| oracle.started(&other, 1, EMPTY), "while it runs on node 3");
}

#[test]
fn a_suspicion_excuses_nothing_once_all_agree() {
    let mut oracle = running();
    oracle.suspects(1, 0);
    oracle.agreed();
    rejects(oracle, |oracle| oracle.started(&key(), 1, EMPTY), "while it runs");
}

#[test]
fn a_state_that_nobody_yielded_is_rejected_even_in_a_partition() {
    let mut oracle = running();
    oracle.suspects(1, 0);
    rejects(oracle, |oracle| oracle.started(&key(), 1, &[9].into()), "no server yielded");
    rejects(forked(), |oracle| oracle.merged(&key(), 0, &[9].into()), "not the state of another server");
}

#[test]
fn a_state_is_merged_once() {
    let mut oracle = forked();
    oracle.yielded(&key(), 1);
    oracle.merged(&key(), 0, &[2].into());
    rejects(oracle, |oracle| oracle.merged(&key(), 0, &[2].into()), "not the state of another server");
}

#[test]
fn forks_must_be_merged() {
    rejects(forked(), Oracle::agreed, "never merged");
}

#[test]
fn a_move_must_keep_the_latest_state() {
    let yielded = || {
        let mut oracle = moved();
        oracle.yielded(&key(), 1);
        oracle
    };
    rejects(yielded(), |oracle| oracle.started(&key(), 2, EMPTY), "had done {1, 2}");
    rejects(yielded(), |oracle| oracle.started(&key(), 2, &[1].into()), "had done {1, 2}");
    rejects(yielded(), Oracle::agreed, "has lost {1, 2}");
}

#[test]
fn a_key_that_ended_does_not_return() {
    let mut oracle = moved();
    oracle.ended(&key(), 1);
    rejects(oracle, |oracle| oracle.started(&key(), 2, &[1].into()), "returns to the earlier state");
}

#[test]
fn a_kill_excuses_only_the_states_on_that_node() {
    let mut oracle = moved();
    oracle.killed(1);
    oracle.started(&key(), 2, &[1].into());
    assert_eq!(oracle.excused, Excused { killed: 1, rolled_back: 1, ..Excused::default() });
    oracle.yielded(&key(), 2);
    oracle.killed(0);
    rejects(oracle, |oracle| oracle.started(&key(), 3, EMPTY), "had done {1}");
}

#[test]
fn a_state_is_stranded_only_if_its_sender_was_estranged() {
    let suspecting = |node, other| {
        let mut oracle = running();
        oracle.yielded(&key(), 0);
        oracle.suspects(node, other);
        oracle
    };
    let mut oracle = suspecting(1, 0);
    oracle.agreed();
    assert_eq!((oracle.found, oracle.excused.stranded), (None, 1));
    rejects(suspecting(1, 2), Oracle::agreed, "has lost {1}");
}

/// The checks that the world makes itself.
#[track_caller]
fn world_rejects(fault: impl FnOnce(&mut World), reason: &str) {
    let mut world = World::new(Scenario::new(Story::Changes, 0));
    world.begin_calls();
    fault(&mut world);
    let what = world.oracle.found.expect("a violation");
    assert!(what.contains(reason), "{what}");
}

#[test]
fn a_call_is_handled_at_most_once() {
    let fault = |world: &mut World| {
        world.env.now = QUIET_AT_US;
        (0..2).for_each(|_| world.answer(0));
    };
    world_rejects(fault, "handled twice");
}

#[test]
fn a_call_is_not_refused_while_there_is_room() {
    world_rejects(|world| world.act(0, Action::Refuse(0)), "found no room");
}

#[test]
fn a_server_that_drains_gets_no_message() {
    let fault = |world: &mut World| {
        world.env.now = QUIET_AT_US;
        for action in [Action::Deliver(key(), 0), Action::Drain(key()), Action::Deliver(key(), 1)] {
            world.act(0, action);
        }
    };
    world_rejects(fault, "while it ends");
}

#[test]
fn all_calls_must_end_and_all_keys_must_settle() {
    let fault = |world: &mut World| {
        world.env.now = 10 * QUIET_AT_US;
        world.look();
    };
    world_rejects(fault, "not each at its owner alone");
}
