//! The operations of a run. A unit is one operation.

use clusterluck_bench_cluster::Failure;

use crate::calls::done;
use crate::meter::{Case, Meter};
use crate::program::{JOBS, Job, Operation};
use crate::values::{Recipe, Shape, new_key};

pub async fn measure(meter: &Meter) -> Result<(), Failure> {
    for operation in [Operation::Step, Operation::Queued, Operation::Task, Operation::Child] {
        let narrow = Job { operation, count: 1_000, at_once: 16, recipe: Recipe::EMPTY };
        measure_job(meter, narrow, name(narrow)).await?;
        measure_job(meter, Job { at_once: 1_000, ..narrow }, name(narrow)).await?;
    }
    for shape in [Shape::Rich, Shape::Tagged] {
        let recipe = Recipe { shape, bytes: 100_000 };
        for operation in [Operation::Step, Operation::Task] {
            let job = Job { operation, count: 10, at_once: 1, recipe };
            measure_job(meter, job, format!("write/{}", recipe.name())).await?;
        }
    }
    Ok(())
}

async fn measure_job(meter: &Meter, job: Job, floor: String) -> Result<(), Failure> {
    let jobs = meter.client.get(JOBS);
    let case = Case::new(name(job)).floor(floor).units(job.count);
    meter.measure(case, move |_| done(jobs.key(new_key()).execute(&job))).await
}

/// Such as `wf-queued/by1000/empty/0k`.
fn name(Job { operation, at_once, recipe, .. }: Job) -> String {
    format!("wf-{operation:?}/by{at_once}/{}", recipe.name()).to_lowercase()
}
