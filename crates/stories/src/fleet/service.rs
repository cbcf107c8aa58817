//! The story's workflow: one task in a saga. Its result is the index of the attempt that has produced it.

use clusterluck::app::prelude::*;
use clusterluck::sim::SECOND;
use clusterluck::worker::Task;
use clusterluck::workflow::{Operation, Retry};

use super::Fleet;
use super::check::{Order, TASK, Undo};

pub(super) const JOBS: Flow<Order, usize> = Flow::named("jobs");
/// Its input is the number of its job.
pub(super) const WORK: Task<usize, usize> = Task::named("work");

pub(super) fn declare(fleet: &Fleet) -> App {
    let kind = workflow::Kind::new(job).build_id("story").retry(patient());
    let app = App::new().shards(1 + (fleet.world.seed() % 2) as u16).settings(|store| store.copies(1));
    app.resource(fleet.clone()).task(WORK, fleet.scenario.limits).workflow_with(JOBS, kind)
}

async fn job(wf: Workflow, order: Order) -> Result<usize, Failure> {
    let saga = wf.saga();
    let undo = async {
        if order.has_undo_task {
            return wf.task("undo", WORK, &order.job).tenant(order.tenant.to_string()).await.map(drop);
        }
        wf.step("undo", async |_| {
            let fleet = wf.resource::<Fleet>();
            let undo = Undo { job: order.job, process: None, began: fleet.now() };
            fleet.observed().undos.push(undo);
            Ok(())
        })
        .await
    };
    saga.run(saga.with_undo(task(&wf, &order), undo)).await
}

fn task<'a>(wf: &'a Workflow, order: &Order) -> Operation<'a, usize> {
    let retry = order.attempts.map_or(patient(), |attempts| patient().fail_after(attempts));
    let retry = order.hold_after.map_or(retry, |lost| retry.hold_after(lost));
    let mut task = wf
        .task(TASK, WORK, &order.job)
        .tenant(order.tenant.to_string())
        .priority(order.priority)
        .timeout(order.timeout())
        .retry(retry);
    if let Some(silence) = order.lost_after {
        task = task.lost_after(silence);
    }
    if let Some(grace) = order.abandon_after {
        task = task.abandon_after(grace);
    }
    if order.is_at_most_once { task.at_most_once() } else { task }
}

fn patient() -> Retry {
    Retry::default().backoff(SECOND / 2, 8 * SECOND).pause_after(u32::MAX).never_hold()
}
