//! Every rule of the protocol is needed: the simulator fails without it.
#![expect(clippy::panic, reason = "a test fails by panicking")]

use table::proto::Rule;
use table::sim::{Scenario, Story};

#[test]
fn without_a_rule_something_is_lost_or_returns() {
    for (rule, story, seed) in [
        (Rule::SeenFillsRecords, Story::Crashes, 0),
        (Rule::GoneIsDropped, Story::Crashes, 0),
        (Rule::StoredFirst, Story::Storms, 2731),
        (Rule::WritesReadFirst, Story::Crashes, 0),
        (Rule::NewCopiesCatchUp, Story::Moves, 12),
        (Rule::FormerHoldersCount, Story::Moves, 266),
        (Rule::SilentAreLeftOut, Story::Deaths, 0),
        (Rule::LoneCopiesCatchUp, Story::Disks, 2990),
        (Rule::LostCopiesCount, Story::Disks, 479),
        (Rule::HoldersMatch, Story::Moves, 152),
        (Rule::CopiesAreHandedOver, Story::Moves, 24),
        (Rule::StartsAreConfirmed, Story::Crashes, 121),
        (Rule::SumsAreChecked, Story::Disks, 3),
        (Rule::ClaimsRaiseFences, Story::Crashes, 409),
        (Rule::FencesHold, Story::Crashes, 3),
        (Rule::ClaimsWriteBack, Story::Crashes, 9),
    ] {
        let scenario = Scenario::new(story, seed);
        if let Err(violation) = scenario.run() {
            panic!("{story:?}, {violation}");
        }
        assert!(scenario.without(rule).run().is_err(), "nothing fails without {rule:?}");
    }
}
