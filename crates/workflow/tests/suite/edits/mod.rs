//! Pairs of types that differ by one edit, in every place. A value arrives as it was sent, or the error is clear.
//!
//! Each pair is one simulation: the writer's build, a deploy of the reader's, and a rollback. `CLUSTERLUCK_SEED` draws other values.

mod oracle;
mod places;
mod program;
mod types;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use sim::Random;

use self::oracle::{Likeness, judge};
use self::places::{Place, Trip};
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
    let mut lines = vec![line("edit", |name, _| name.to_owned()), "|---".repeat(COLUMNS.len() + 1) + "|"];
    for &(first, second, forward, reverse) in EDITS {
        for (written, read, edit) in [(first, second, forward), (second, first, reverse)] {
            let trips = simulate(written, read);
            for trip in &trips {
                if let Err(fault) = judge(trip) {
                    faults.push(format!("{written:?} to {read:?}: {fault}: {trip:?}"));
                }
            }
            let line = line(edit, |_, places| cell(&trips, places));
            if !lines.contains(&line) {
                lines.push(line);
            }
        }
    }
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
            Case::begin(written, read, written.samples(&mut random));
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

fn line(edit: &str, cell: impl Fn(&str, &[Place]) -> String) -> String {
    let cells: Vec<_> = COLUMNS.iter().map(|(name, places)| cell(name, places)).collect();
    format!("| {edit} | {} |", cells.join(" | "))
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
