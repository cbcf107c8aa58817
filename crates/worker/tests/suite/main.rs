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
mod site;
mod tasks;
mod threads;
mod values;
mod versions;
