//! The world by itself, with programs that run no cluster.
#![expect(clippy::disallowed_methods, reason = "a user's program spawns tasks")]

mod disks;
mod limits;
mod machines;
mod network;
mod reports;

use super::{Machine, Nodes, Report, Result, Simulation, World};

/// Starts machines whose program does nothing.
async fn idle(world: &World, count: usize) -> Result<Nodes<Machine>> {
    world.start(count, |machine: Machine| async move { Ok(machine) }).await
}

/// The report on a test that has to fail.
#[track_caller]
fn failure<F: Future<Output = Result> + 'static>(
    test: impl Fn(World) -> F + Send + Sync + 'static,
) -> Box<Report> {
    Simulation::new(test).try_run(7..8).expect_err("the test has to fail")
}

#[track_caller]
fn assert_says(report: &Report, parts: &[&str]) {
    let text = report.to_string();
    assert!(parts.iter().all(|part| text.contains(part)), "{parts:?} is not in:\n{text}");
}
