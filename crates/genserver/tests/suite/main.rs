//! Servers of one node and of several.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod attached;
mod backoff;
mod bodies;
mod broadcast;
mod bursts;
mod calls;
mod cancellation;
#[path = "../common/mod.rs"]
mod common;
mod conformance;
mod context;
#[path = "../decoders/mod.rs"]
mod decoders;
mod endings;
mod errors;
mod foreign;
mod hostile;
mod json;
mod locate;
mod mistakes;
mod monitors;
mod names;
mod panics;
mod recipients;
mod relay;
mod remote;
mod signatures;
mod statistics;
mod streams;
mod stress;
mod supervision;
mod system;
mod together;
mod traces;
mod trees;
mod variants;
mod versions;
