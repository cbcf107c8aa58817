//! Every rule of the protocol is needed: the simulator fails without it.

use table::proto::Rule;
use table::sim::{Scenario, Story};

#[test]
fn without_a_rule_something_is_lost_or_returns() {
    for (rule, story, seed) in [
        (Rule::SeenFillsRecords, Story::Crashes, 0),
        (Rule::GoneIsDropped, Story::Crashes, 5),
        (Rule::StoredFirst, Story::Storms, 471),
        (Rule::WritesReadFirst, Story::Crashes, 0),
        (Rule::NewCopiesCatchUp, Story::Moves, 9),
        (Rule::FormerHoldersCount, Story::Moves, 6),
        (Rule::SilentAreLeftOut, Story::Deaths, 0),
        (Rule::LoneCopiesCatchUp, Story::Disks, 1514),
        (Rule::LostCopiesCount, Story::Disks, 363),
        (Rule::HoldersMatch, Story::Moves, 17),
        (Rule::CopiesAreHandedOver, Story::Moves, 11),
        (Rule::StartsAreConfirmed, Story::Crashes, 173),
        (Rule::SumsAreChecked, Story::Disks, 3),
        (Rule::ClaimsRaiseFences, Story::Crashes, 151),
        (Rule::FencesHold, Story::Crashes, 26),
        (Rule::ClaimsWriteBack, Story::Crashes, 40),
    ] {
        let scenario = Scenario::new(story, seed);
        if let Err(violation) = scenario.run() {
            panic!("{story:?}, {violation}");
        }
        assert!(scenario.without(rule).run().is_err(), "nothing fails without {rule:?}");
    }
}
