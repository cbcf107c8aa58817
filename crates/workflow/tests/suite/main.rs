//! Workflows on a fixed list of members, in the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[path = "../../../durable/tests/suite/builds.rs"]
mod builds;
mod busy_keys;
mod cancelling;
mod deploy_check;
mod deploys;
mod divergence;
mod errors;
mod flows;
mod generated;
mod handover;
mod many_runs;
#[expect(dead_code, reason = "the tests of `durable` use the rest")]
#[path = "../../../durable/tests/suite/node.rs"]
mod node;
#[path = "../../../durable/tests/suite/one_seed.rs"]
mod one_seed;
mod patches;
mod pressure;
mod queues;
mod restores;
mod resume_choices;
mod resume_maps;
mod resumes;
mod rollbacks;
mod runs;
mod schedules;
mod signals;
mod sizes;
mod spans;
mod values;
