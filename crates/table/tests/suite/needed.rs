//! Every rule of the protocol is needed: the simulator fails without it.

use table::proto::Rule;
use table::sim::{Scenario, Story};

#[test]
fn without_a_rule_something_is_lost_or_returns() {
    for (rule, story, seed) in [
        (Rule::SeenFillsRecords, Story::Crashes, 0),
        (Rule::GoneIsDropped, Story::Crashes, 28),
        (Rule::StoredFirst, Story::Crashes, 355),
        (Rule::WritesReadFirst, Story::Crashes, 0),
        (Rule::NewCopiesCatchUp, Story::Moves, 10),
        (Rule::FormerHoldersCount, Story::Moves, 2),
        (Rule::SilentAreLeftOut, Story::Deaths, 0),
        (Rule::LostCopiesCount, Story::Disks, 2470),
        (Rule::HoldersMatch, Story::Moves, 123),
        (Rule::CopiesAreHandedOver, Story::Moves, 6),
        (Rule::StartsAreConfirmed, Story::Crashes, 140),
        (Rule::SumsAreChecked, Story::Disks, 20),
        (Rule::ClaimsRaiseFences, Story::Crashes, 234),
        (Rule::FencesHold, Story::Crashes, 83),
        (Rule::ClaimsWriteBack, Story::Crashes, 17),
    ] {
        let scenario = Scenario::new(story, seed);
        if let Err(violation) = scenario.run() {
            panic!("{story:?}, {violation}");
        }
        assert!(scenario.without(rule).run().is_err(), "nothing fails without {rule:?}");
    }
}
