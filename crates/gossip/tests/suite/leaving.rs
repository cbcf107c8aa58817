//! A leave that has returned reaches every member, although its node never runs again.

use gossip::liveness::Detector;
use gossip::message::Message;
use gossip::proto::{Command, Input, Outcome, Standing, Token, Version};
use gossip::sim::{Disk, Ix, World, address};
use gossip::{Event, LeaveError};
use netkernel::Incarnation;

use crate::hand::{Hand, NOW, dot, record_by};
use crate::operations::{Result, add, ask, formed, formed_with, heard, members, names};

#[test]
fn a_node_leaves_though_another_is_down() -> Result {
    let mut world = formed_with(9, &Detector::default())?;
    world.crash(3, Disk::Kept);
    world.run_for(30_000)?;
    assert_eq!(heard(&world, 2, |event| matches!(event, Event::Down { .. })), 1);
    let outcome = ask(&mut world, 2, Command::Leave { force: false })?;
    assert!(matches!(outcome, Outcome::Leave(Ok(_))), "{outcome:?}");
    world.run_for(1_000)?;
    assert_eq!(members(&world, 0), names([0, 1, 3]));
    // With nobody to hear it, it stays.
    world.crash(1, Disk::Kept);
    world.run_for(30_000)?;
    world.crash(2, Disk::Kept);
    let outcome = ask(&mut world, 0, Command::Leave { force: false })?;
    assert!(matches!(outcome, Outcome::Leave(Err(LeaveError::NotAcknowledged { .. }))), "{outcome:?}");
    Ok(())
}

#[test]
fn a_leave_survives_an_immediate_crash_of_all_other_members() -> Result {
    let mut world = formed(9)?;
    let outcome = ask(&mut world, 2, Command::Leave { force: false })?;
    assert!(matches!(outcome, Outcome::Leave(Ok(_))), "{outcome:?}");
    (0..4).for_each(|ix| world.crash(ix, Disk::Kept));
    for ix in [0, 1, 3] {
        world.restart(ix, |_| {})?;
    }
    world.run_for(50)?;
    for ix in [0, 1, 3] {
        assert_eq!(members(&world, ix), names([0, 1, 3]));
    }
    Ok(())
}

#[test]
fn a_leave_during_the_first_meet_leaves_no_member_behind() -> Result {
    for delay_ms in 0..40 {
        let mut world = formed(9)?;
        let newcomer = add(&mut world, &Detector::none())?;
        world.command(newcomer, Command::Meet { address: address(0), expected: None })?;
        world.run_for(delay_ms)?;
        world.command(newcomer, Command::Leave { force: false })?;
        let has_left = |(_, outcome): &(Ix, Outcome)| matches!(outcome, Outcome::Leave(Ok(_)));
        for _ in 0..1_000 {
            if world.outcomes().iter().any(has_left) {
                break;
            }
            world.run_for(1)?;
        }
        assert!(world.outcomes().iter().any(has_left), "after {delay_ms} ms: {:?}", world.outcomes());
        world.crash(newcomer, Disk::Kept);
        world.run_for(5_000)?;
        for ix in 0..4 {
            assert_eq!(members(&world, ix), names([0, 1, 2, 3]), "after {delay_ms} ms");
        }
    }
    Ok(())
}

#[test]
fn a_leave_outlives_the_only_member_that_acknowledged_it() -> Result {
    let mut world = formed_with(9, &Detector::default())?;
    world.partition(&[2, 3].into(), false);
    world.run_for(30_000)?;
    let outcome = ask(&mut world, 2, Command::Leave { force: false })?;
    assert!(matches!(outcome, Outcome::Leave(Ok(_))), "{outcome:?}");
    world.crash(2, Disk::Kept);
    world.command(3, Command::Leave { force: false })?;
    world.run_for(100)?;
    assert_eq!(members(&world, 0), names([0, 1, 2, 3]));
    world.heal();
    assert_eq!(stop_after_leaving(&mut world, &[3])?, [3]);
    assert_eq!([members(&world, 0), members(&world, 1)], [names([0, 1]), names([0, 1])]);
    Ok(())
}

/// The acknowledgement of its own leave may be on its way, and it would then stop without passing the other on.
#[test]
fn a_node_that_is_leaving_acknowledges_no_other_leave() {
    let mut hand = Hand::founder("a");
    let mut other = record_by("b", dot(2));
    let records = vec![other.clone(), record_by("c", dot(1))];
    hand.hear("b", vec![dot(2)], &Message::Rumor { records, facts: Vec::new() });
    hand.machine.handle(Input::Command { token: Token(1), command: Command::Leave { force: false } }, NOW);
    hand.turn(NOW);
    hand.sent();

    let (member, context) =
        (other.versions.values().next().unwrap().clone(), other.versions.context().clone());
    let left = Version { standing: Standing::Removed { incarnation: Incarnation(5) }, ..member };
    other.versions.write_at(&context, left, dot(3)).unwrap();
    let facts = other.facts().collect();
    hand.hear("b", vec![dot(3)], &Message::Rumor { records: vec![other], facts });
    let sent = hand.sent();
    assert!(matches!(sent[..], [Message::Gone { record: Some(_), .. }]), "{sent:?}");
}

#[test]
fn two_nodes_leave_together_though_another_is_down() -> Result {
    for delay_ms in 0..30 {
        let mut world = formed_with(9, &Detector::default())?;
        world.crash(1, Disk::Kept);
        world.run_for(30_000)?;
        world.command(2, Command::Leave { force: false })?;
        world.run_for(delay_ms)?;
        world.command(3, Command::Leave { force: false })?;
        assert_eq!(stop_after_leaving(&mut world, &[2, 3])?.len(), 2, "after {delay_ms} ms");
        assert_eq!(members(&world, 0), names([0, 1]), "after {delay_ms} ms");
    }
    Ok(())
}

/// Runs beyond the deadline of a leave, and stops each of `leaving` as soon as it has left. Returns those.
fn stop_after_leaving(world: &mut World, leaving: &[Ix]) -> Result<Vec<Ix>> {
    let mut left = Vec::new();
    for _ in 0..8_000 {
        world.run_for(1)?;
        for &ix in leaving {
            let has_left =
                |(of, outcome): &(Ix, Outcome)| *of == ix && matches!(outcome, Outcome::Leave(Ok(_)));
            if !left.contains(&ix) && world.outcomes().iter().any(has_left) {
                // A graceful stop delivers what it has sent.
                world.run_for(30)?;
                world.crash(ix, Disk::Kept);
                left.push(ix);
            }
        }
    }
    Ok(left)
}
