//! Tests whose schedule is written out need only one seed.

use sim::{SECOND, Simulation, World};

pub(super) fn in_a_world<F: Future<Output = sim::Result> + Send + 'static>(
    test: impl Fn(World) -> F + Send + Sync + 'static,
) {
    Simulation::new(test).self_check(0).time_limit(7_200 * SECOND).run(0..1);
}
