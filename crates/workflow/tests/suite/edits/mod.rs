//! Pairs of types that differ by one edit, in every place. A value arrives as it was sent, or the error is clear.
//!
//! Each pair is one simulation: the writer's build, a deploy of the reader's, and a rollback. `CLUSTERLUCK_SEED` draws other values.
//! The last column has simulations of its own, in [`rolling`], where the seed also draws the nesting.

mod homes;
mod oracle;
mod places;
mod program;
mod releases;
mod rolling;
mod scenarios;
mod types;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use sim::Random;

use self::homes::Home;
use self::oracle::{Likeness, judge};
use self::places::{Place, Trip};
use self::scenarios::{Operator, Scenario};
use self::types::{CONTROLS, Case, EDITS, Type};
use super::builds::{Site, shards};
use super::one_seed::in_a_world;

/// All places, as the guide's table groups them.
const COLUMNS: &[(&str, &[Place])] = &[
    ("call or cast", &[Place::PlainCall, Place::PlainCast, Place::Call, Place::Cast, Place::Transaction]),
    ("reply", &[Place::PlainReply, Place::Reply, Place::TransactionReply]),
    ("receipt", &[Place::Receipt]),
    ("waiting message", &[Place::StoredMessage, Place::Reminder]),
    ("stored value", &[Place::State, Place::Row, Place::Register, Place::Event]),
    ("workflow", &[Place::Input, Place::Signal, Place::Step, Place::RunResult]),
    ("table", &[Place::Table]),
    ("key", KEYS),
];

const DEPLOY: &str = "rolling deploy";

const KEYS: &[Place] = &[Place::MapKey, Place::Lookup, Place::IndexKey];

#[tier::slow]
#[test]
fn between_equal_types_every_value_arrives() {
    for &both in CONTROLS {
        for trip in simulate(both, both) {
            assert_eq!(judge(&trip), Ok(Some(Likeness::Equal)), "{both:?}: {trip:?}");
        }
    }
}

#[tier::slow]
#[test]
fn after_an_edit_a_value_arrives_or_is_rejected_as_the_guide_says() {
    let mut faults = Vec::new();
    let mut lines =
        vec![line("edit", |name, _| name.to_owned(), DEPLOY), "|---".repeat(COLUMNS.len() + 2) + "|"];
    for &(first, second, forward, reverse) in EDITS {
        for (written, read, edit) in [(first, second, forward), (second, first, reverse)] {
            let trips = simulate(written, read);
            for trip in &trips {
                if let Err(fault) = judge(trip) {
                    faults.push(format!("{written:?} to {read:?}: {fault}: {trip:?}"));
                }
            }
            let deploy = rolling::cell(&Scenario::of_pair(edit, written, read), &mut faults);
            let line = line(edit, |_, places| cell(&trips, places), &deploy);
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
    assert_in_guide(&lines, &faults);
}

#[tier::slow]
#[test]
fn a_deploy_keeps_every_stored_value_readable_or_is_stopped_as_the_guide_says() {
    let mut faults = Vec::new();
    let mut lines = vec![format!("| edit | {DEPLOY} |"), "|---|---|".to_owned()];
    for scenario in scenarios::further() {
        lines.push(format!("| {} | {} |", scenario.edit, rolling::cell(&scenario, &mut faults)));
    }
    lines.dedup();
    assert_in_guide(&lines, &faults);
}

#[tier::slow]
#[test]
fn data_that_an_accepted_deploy_hides_is_found() {
    let further = |edit| scenarios::further().into_iter().find(|scenario| scenario.edit == edit).unwrap();
    for (scenario, home, fault) in [
        (Scenario::of_pair("rename", Type::WithTip, Type::WithGift), Home::MapRow, "release 1 has read"),
        (Scenario::of_pair("narrow", Type::U32, Type::U8), Home::State, "a call has failed"),
        (further("rename it"), Home::Collection, "release 1 has read"),
        (further("rename one"), Home::Register, "it is lost"),
        (further("rename an `Option` in a flattened struct"), Home::State, "release 1 has read"),
    ] {
        let mut faults = Vec::new();
        rolling::cell(&scenario.only_in(&[home]).by(Operator::AcceptsEverything), &mut faults);
        assert!(faults.iter().any(|found| found.contains(fault)), "`{fault}` is not in {faults:?}");
    }
}

fn assert_in_guide(lines: &[String], faults: &[String]) {
    let table = lines.join("\n");
    assert!(faults.is_empty(), "{}\n\n{table}", faults.join("\n"));
    let guide =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/pages/changed-types.md"));
    assert!(guide.unwrap().contains(&format!("\n\n{table}\n\n")), "the page needs this table:\n\n{table}");
}

fn simulate(written: Type, read: Type) -> Vec<Trip> {
    let trips = Arc::<Mutex<Vec<Trip>>>::default();
    let shared = Arc::clone(&trips);
    in_a_world(move |world| {
        let shared = Arc::clone(&shared);
        async move {
            let mut random = Random::new(world.seed() << 16 | (written as u64) << 8 | read as u64);
            Case::begin([written, read, read], written.samples(&mut random));
            let mut places: Vec<_> = COLUMNS.iter().flat_map(|(_, places)| *places).copied().collect();
            places.retain(|place| !KEYS.contains(place) || written.can_be_key());
            let site = Site::start(&world, 1, (program::writer::build(), shards(1)), None).await?;
            let trips = places::send(&site, &places).await;
            *shared.lock().unwrap() = trips;
            Ok(())
        }
    });
    std::mem::take(&mut trips.lock().unwrap())
}

fn line(edit: &str, cell: impl Fn(&str, &[Place]) -> String, deploy: &str) -> String {
    let cells: Vec<_> = COLUMNS.iter().map(|(name, places)| cell(name, places)).collect();
    format!("| {edit} | {} | {deploy} |", cells.join(" | "))
}

fn cell(trips: &[Trip], places: &[Place]) -> String {
    let outcomes: BTreeSet<_> = places.iter().map(|place| outcome(trips, *place)).collect();
    Vec::from_iter(outcomes).join(" or ")
}

fn outcome(trips: &[Trip], place: Place) -> &'static str {
    let trips = trips.iter().filter(|trip| trip.place == place);
    let verdicts: BTreeSet<_> = trips.map(|trip| judge(trip).unwrap_or(Some(Likeness::Changed))).collect();
    match verdicts.last() {
        None => "n/a",
        Some(None) => "rejected",
        Some(Some(Likeness::Equal)) if verdicts.contains(&None) => "if it fits",
        Some(Some(Likeness::Equal)) => "arrives",
        Some(Some(Likeness::SameDigits)) => "by digits",
        Some(Some(Likeness::Partial)) => "in part",
        Some(Some(Likeness::Changed)) => "WRONG",
    }
}
