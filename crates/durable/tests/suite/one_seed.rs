//! Tests whose schedule is written out need only one seed.

use sim::{SECOND, Simulation, World};

pub(super) fn in_a_world<F: Future<Output = sim::Result> + Send + 'static>(
    test: impl Fn(World) -> F + Send + Sync + 'static,
) {
    // Some run thousands of turns in one simulated moment, which takes long on a busy machine.
    Simulation::new(test).self_check(0).watchdog(300 * SECOND).time_limit(7_200 * SECOND).run(0..1);
}
