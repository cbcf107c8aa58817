//! The crash tests of the crate, the tests of the simulated disk, and what only a real disk shows.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod corpus;
mod database;
#[path = "../decoders/mod.rs"]
mod decoders;
mod files;
mod real_disk;
mod simulated_disk;
mod write_ahead;
