//! Membership: its rules, its simulations, and its driver.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod ablation;
mod clocks;
mod comparisons;
mod corpus;
#[path = "../decoders/mod.rs"]
mod decoders;
mod detection;
mod detector;
mod driver;
mod figures;
#[path = "../hand/mod.rs"]
mod hand;
mod healing;
mod leaving;
mod limits;
mod liveness;
mod operations;
mod parity;
mod removal;
mod retirement;
mod returning;
mod rules;
mod saturation;
mod simulation;
mod store;
mod wire;
