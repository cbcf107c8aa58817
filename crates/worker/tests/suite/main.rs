//! Heavy steps: tasks on workers, and the steps that stay on a node. Only `threads`, `processes` and one test of `observing` run outside the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_input;
mod blame;
mod comebacks;
mod deaths;
mod limits;
mod observing;
mod processes;
mod protocol;
#[expect(dead_code, reason = "other suites use the rest")]
#[path = "../../../sim/tests/shared/site.rs"]
mod simulated;
mod site;
mod tasks;
mod threads;
mod values;
mod versions;
