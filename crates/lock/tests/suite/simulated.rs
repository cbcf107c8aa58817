//! Every rule of the protocol is needed: the simulator fails without it, and not with it.

use lock::proto::Rule;
use lock::sim::Scenario;
use sim::Seeds;

#[test]
fn no_two_hold_the_same_lock_and_no_write_is_lost() {
    let total = Seeds::new(0..SEEDS).check(|seed| Scenario::new(seed).run()).total();
    assert!(total.lost > 0 && total.refused > 0 && total.expired > 0, "nothing went wrong: {total}");
    assert!(total.pauses > SEEDS, "{total:?}");
}

#[test]
fn without_a_rule_a_promise_is_broken() {
    for (rule, seed, broken) in [
        (Rule::LeaderConfirms, 571, "has two holders"),
        (Rule::LeasesStartAnew, 0, "has two holders"),
        (Rule::EndsInItsTerm, 82, "has two holders"),
        (Rule::CountsFromAsking, 46, "has two holders"),
        (Rule::Margins, 582, "has two holders"),
        (Rule::ReleaseNamesToken, 0, "has two holders"),
        (Rule::StraysAreReleased, 0, "is held by nobody"),
        (Rule::WaitInLine, 0, "was overtaken"),
        (Rule::TokensFence, 0, "is granted after token"),
    ] {
        let scenario = Scenario::new(seed);
        if let Err(violation) = scenario.run() {
            panic!("{violation}");
        }
        match scenario.without(rule).run() {
            Ok(_) => panic!("nothing fails without {rule:?}"),
            Err(violation) => assert!(violation.what.contains(broken), "without {rule:?}: {violation}"),
        }
    }
}

/// `cargo xtask deep locks` runs as many more as there is time for.
const SEEDS: u64 = 30;
