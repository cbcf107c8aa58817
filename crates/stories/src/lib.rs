//! Whole clusters under faults, with the checkers of their promises. The tests run a few seeds, and `cargo xtask deep` many.
//!
//! A *story* is a service, its load and its checker. Those of the durable store run in [`harness`], which adds the checks that
//! hold for all of them.
#![expect(
    missing_docs,
    missing_debug_implementations,
    reason = "it is public only for its tests and its program"
)]

pub mod archive;
pub mod bank;
pub mod changes;
pub mod collections;
pub mod fleet;
pub mod harness;
pub mod health;
mod holds;
pub mod layers;
pub mod migration;
pub mod operations;
pub mod transactions;
pub mod upkeep;
pub mod workers;
pub mod workflows;
