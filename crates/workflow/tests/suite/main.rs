//! Workflows on a fixed list of members, in the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../../durable/tests/suite/builds.rs"]
mod builds;
mod cancelling;
mod deploy_check;
mod deploys;
mod divergence;
mod errors;
mod flows;
mod generated;
#[expect(dead_code, reason = "the tests of `durable` use the rest")]
#[path = "../../../durable/tests/suite/node.rs"]
mod node;
#[path = "../../../durable/tests/suite/one_seed.rs"]
mod one_seed;
mod patches;
mod pressure;
mod restores;
mod runs;
mod signals;
mod spans;
mod values;
