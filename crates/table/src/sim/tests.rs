//! The checks that the world makes itself detect a faulty core.

use super::world::{QUIET_AT_US, World};
use super::{Scenario, Story};
use crate::proto::{Answer, Batch, Claimed, Failure};

#[track_caller]
fn rejects(fault: impl FnOnce(&mut World), reason: &str) {
    let mut world = World::new(Scenario::new(Story::Crashes, 0));
    fault(&mut world);
    let what = world.oracle.found.expect("a violation");
    assert!(what.contains(reason), "{what}");
}

#[test]
fn a_second_answer_is_rejected() {
    let to_client = |world: &mut World| {
        world.call();
        (0..2).for_each(|_| world.replied(0, Err(Failure::Busy)));
    };
    rejects(to_client, "call 0 was answered twice");
    let to_holder = |world: &mut World| {
        world.last_claim();
        (0..2).for_each(|_| world.holder_replied(0, Err(Failure::Busy)));
    };
    rejects(to_holder, "token 1 was answered twice");
}

#[test]
fn an_answer_of_the_wrong_kind_is_rejected() {
    let fault = |world: &mut World| {
        // No replica has synced yet, so these reads stay unanswered.
        world.read_all();
        world.replied(0, Ok(Answer::Claimed(Claimed { value: None, count: 0 })));
    };
    rejects(fault, "has claimed a key");
}

#[test]
fn two_batches_at_once_are_rejected() {
    rejects(|world| (0..2).for_each(|_| world.commit(0, Batch::default())), "two batches at once");
}

#[test]
fn replicas_must_converge() {
    let fault = |world: &mut World| {
        world.env.now = 100 * QUIET_AT_US;
        world.look();
    };
    rejects(fault, "not equal and readable in the end");
}
