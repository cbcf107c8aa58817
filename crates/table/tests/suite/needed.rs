//! Every rule of the protocol is needed: the simulator fails without it.

use table::proto::Rule;
use table::sim::{Scenario, Story};

#[tier::slow]
#[test]
fn without_a_rule_something_is_lost_or_returns() {
    for (rule, story, seed) in [
        (Rule::SeenFillsRecords, Story::Crashes, 0),
        (Rule::GoneIsDropped, Story::Crashes, 0),
        (Rule::StoredFirst, Story::Crashes, 565),
        (Rule::WritesReadFirst, Story::Crashes, 2),
        (Rule::NewCopiesCatchUp, Story::Moves, 0),
        (Rule::FormerHoldersCount, Story::Moves, 4),
        (Rule::SilentAreLeftOut, Story::Deaths, 0),
        (Rule::LostCopiesCount, Story::Disks, 694),
        (Rule::HoldersMatch, Story::Moves, 216),
        (Rule::CopiesAreHandedOver, Story::Moves, 6),
        (Rule::StartsAreConfirmed, Story::Crashes, 52),
        (Rule::SumsAreChecked, Story::Disks, 21),
        (Rule::ClaimsRaiseFences, Story::Crashes, 231),
        (Rule::FencesHold, Story::Crashes, 19),
        (Rule::ClaimsWriteBack, Story::Crashes, 5),
    ] {
        let scenario = Scenario::new(story, seed);
        if let Err(violation) = scenario.run() {
            panic!("{story:?}, {violation}");
        }
        assert!(scenario.without(rule).run().is_err(), "nothing fails without {rule:?}");
    }
}
