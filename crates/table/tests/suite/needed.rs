//! Every rule of the protocol is needed: the simulator fails without it.

use table::proto::Rule;
use table::sim::{Scenario, Story};

#[test]
fn without_a_rule_something_is_lost_or_returns() {
    for (rule, story, seed) in [
        (Rule::SeenFillsRecords, Story::Crashes, 0),
        (Rule::GoneIsDropped, Story::Crashes, 3),
        (Rule::StoredFirst, Story::Crashes, 4078),
        (Rule::WritesReadFirst, Story::Crashes, 0),
        (Rule::NewCopiesCatchUp, Story::Moves, 8),
        (Rule::FormerHoldersCount, Story::Moves, 3),
        (Rule::SilentAreLeftOut, Story::Deaths, 0),
        (Rule::LostCopiesCount, Story::Disks, 4471),
        (Rule::HoldersMatch, Story::Moves, 94),
        (Rule::CopiesAreHandedOver, Story::Moves, 4),
        (Rule::StartsAreConfirmed, Story::Crashes, 22),
        (Rule::SumsAreChecked, Story::Disks, 1),
        (Rule::ClaimsRaiseFences, Story::Crashes, 150),
        (Rule::FencesHold, Story::Crashes, 54),
        (Rule::ClaimsWriteBack, Story::Crashes, 17),
    ] {
        let scenario = Scenario::new(story, seed);
        if let Err(violation) = scenario.run() {
            panic!("{story:?}, {violation}");
        }
        assert!(scenario.without(rule).run().is_err(), "nothing fails without {rule:?}");
    }
}
