//! Workflows on a fixed list of members, in the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod admission;
#[path = "../../../durable/tests/suite/builds.rs"]
mod builds;
mod bulk_commands;
mod busy_keys;
mod canaries;
mod cancelling;
mod careless;
mod declared_steps;
mod deploy_check;
mod deploys;
mod divergence;
mod edits;
mod errors;
mod flows;
#[path = "../../../durable/tests/suite/frozen.rs"]
mod frozen;
mod generated;
mod handover;
mod lenient;
mod many_runs;
#[path = "../../../durable/tests/suite/node.rs"]
mod node;
#[path = "../../../durable/tests/suite/one_seed.rs"]
mod one_seed;
mod overlap;
mod patches;
mod polling;
mod pressure;
mod queues;
mod released_runs;
mod restarts;
mod restores;
mod resume_choices;
mod resume_fallbacks;
mod resume_guards;
mod resume_joins;
mod resume_kept;
mod resume_maps;
mod resume_progress;
mod resume_races;
mod resume_rows;
mod resume_versions;
mod resumes;
mod reused_keys;
#[expect(dead_code, reason = "the tests of `durable` use the rest")]
#[path = "../../../durable/tests/suite/rollout.rs"]
mod rollout;
mod runs;
mod schedules;
mod scopes;
mod signals;
mod signatures;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../../../sim/tests/shared/site.rs"]
mod simulated;
mod sizes;
mod spans;
mod spawned_tasks;
mod targets;
mod unknown_fields;
mod values;
mod variants;
mod versions;
mod with_undo;
mod withdrawals;
mod work;
