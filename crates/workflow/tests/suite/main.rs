//! Workflows on a fixed list of members, in the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../../durable/tests/suite/builds.rs"]
mod builds;
mod deploys;
mod errors;
mod flows;
#[expect(dead_code, reason = "the tests of `durable` use the rest")]
#[path = "../../../durable/tests/suite/node.rs"]
mod node;
#[path = "../../../durable/tests/suite/one_seed.rs"]
mod one_seed;
mod pressure;
mod runs;
mod spans;
