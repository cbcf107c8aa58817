//! Every rule of the protocol is needed: the simulator fails without it. What three rules are for takes a chain of events that
//! hardly any seed hits: `machine.rs` plays it by hand, for `EndedIsKnown`, `LaterEpochsVoid` and `EpochsSpread`.
#![expect(clippy::panic, reason = "a test fails by panicking")]

use keyed::proto::Rule;
use keyed::sim::{Scenario, Story, percentile};
use sim::Seeds;

#[test]
fn without_a_rule_a_key_runs_twice_or_loses_its_state() {
    for (rule, story, seed) in [
        (Rule::PlacementsMatch, Story::Changes, 0),
        (Rule::AllAnswer, Story::Changes, 0),
        (Rule::AnswersEnd, Story::Changes, 0),
        (Rule::LateAnswersAreVoid, Story::Changes, 111),
        (Rule::CopiesAreKept, Story::Changes, 290),
        (Rule::LeaversAreEmpty, Story::Changes, 10),
    ] {
        let scenario = Scenario::new(story, seed);
        if let Err(violation) = scenario.run() {
            panic!("{story:?}, {violation}");
        }
        assert!(scenario.without(rule).run().is_err(), "nothing fails without {rule:?}");
    }
}

#[tier::slow]
#[test]
fn owners_that_start_at_once_let_callers_of_new_keys_wait_less() {
    let wait_us = |change: fn(Scenario) -> Scenario| {
        let total =
            Seeds::new(0..SEEDS).check(|seed| change(Scenario::new(Story::Changes, seed)).run()).total();
        percentile(&total.first_waits_us, 99)
    };
    let with = wait_us(|scenario| scenario);
    let without = wait_us(|scenario| scenario.without(Rule::OwnersStartAtOnce));
    assert!(with * 10 < without * 7, "{with} µs with the rule, {without} µs without");
}

const SEEDS: u64 = 50;
