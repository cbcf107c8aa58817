//! Heavy steps: tasks on workers, and the steps that stay on a node. Only `threads` and one test of `observing` run outside the simulation.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_input;
mod deaths;
mod observing;
mod protocol;
mod site;
mod tasks;
mod threads;
