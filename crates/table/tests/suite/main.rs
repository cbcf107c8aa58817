//! Tables: the protocol core, its simulator, and nodes on a network in memory.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod admin;
mod common;
mod conflicts;
#[path = "../decoders/mod.rs"]
mod decoders;
mod full_disk;
mod golden;
mod guarded;
mod hostile;
mod late;
mod leaving;
mod machine;
mod machines;
mod needed;
mod new_replicas;
mod races;
mod starting;
mod stories;
mod tables;
mod types;
mod watching;
