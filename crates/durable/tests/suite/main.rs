//! Durable servers on a fixed list of members, in the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod backlogs;
mod backups;
mod builds;
mod calls;
mod changed_indexes;
mod changes;
mod clocks;
mod collections;
mod crashes;
mod customers;
mod data_checks;
mod declared;
mod deletion;
mod deploys;
mod erased;
mod evolution;
mod exports;
mod failing;
mod floats;
mod frozen;
mod imports;
mod indexes;
mod input;
mod isolation;
mod key_types;
mod limits;
mod migrations;
mod node;
#[expect(dead_code, reason = "the umbrella's tests use the rest")]
mod notebook;
mod one_seed;
mod past;
mod reads;
mod register_writers;
mod registers;
mod released_maps;
mod reminders;
mod rollout;
mod rounding;
mod rules;
mod shelf;
mod shortcuts;
mod signatures;
#[path = "../../../sim/tests/shared/site.rs"]
mod simulated;
mod snapshots;
mod sorting;
mod splits;
mod streams;
mod timers;
mod tool_order;
mod transactions;
mod undone_splits;
mod unknown_fields;
mod unstored;
mod values;
mod variants;
mod versions;
mod wake_ups;
mod ways_back;

impl notebook::App {
    /// The umbrella's tests have another kind of node.
    fn service(member: &durable::Member) -> &durable::Service {
        member
    }
}
