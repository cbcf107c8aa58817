//! A few seeds of each story, and the tests of the checkers.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod archive;
mod audits;
mod backups;
mod bank;
mod changes;
mod collections;
mod fleet;
mod layers;
mod migration;
#[path = "../../../durable/tests/suite/one_seed.rs"]
mod one_seed;
mod operations;
mod overdue;
mod seeds;
mod upkeep;
mod workers;
mod workflows;
