//! The example's key-value store, in the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod archive_record;
mod archive_upkeep;
mod archive_uploads;
mod last_record;
mod members;
mod panics;
mod returning;
mod rules;
mod shutdown;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../../../sim/tests/shared/site.rs"]
mod simulated;
mod site;
mod split_recovery;
mod splits;
#[path = "../../examples/key-value/store.rs"]
mod store;
mod versions;
