//! Histories at random, and dials that cross.

use std::panic::catch_unwind;
use std::time::Duration;

use super::end::RULE;
use super::network::{Firewall, Random};
use super::{World, history};

/// `cargo xtask deep fuzz --only netkernel_pair` runs many more.
#[test]
fn random_histories_hold() {
    for seed in 0..300 {
        let mut random = Random(seed);
        let events = random.next() % 16;
        let data: Vec<u8> = (0..=3 * events).map(|_| random.next().to_le_bytes()[0]).collect();
        assert!(catch_unwind(|| history(&data, RULE)).is_ok(), "seed {seed}: {data:?}");
    }
}

#[test]
fn dials_that_cross_make_one_session() {
    for way_ms in [1, 15, 100, 350] {
        // Each end dials first in turn, by up to ten times the way.
        for (first, by_ms) in (0..40).map(|step| (usize::from(step % 2 == 0), step * way_ms / 4)) {
            let way = Duration::from_millis(way_ms);
            let mut world = World::new(way, Firewall::Open, by_ms, RULE);
            world.ends[first].connect();
            world.run_ends();
            world.run_for(Duration::from_millis(by_ms));
            let took = world.settle();
            world.rest();
            let used = world.network.connections.iter().filter(|connection| connection.used != [false; 2]);
            let what = format!("end {first} dials {by_ms} ms before the other, {way_ms} ms away");
            assert_eq!(used.count(), 1, "{what}");
            assert!(took < 12 * way + 2 * HEAD_START, "{what}: {took:?}");
        }
    }
}

const HEAD_START: Duration = Duration::from_millis(10);
