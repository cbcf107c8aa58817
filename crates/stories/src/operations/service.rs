//! The servers and workflows of the story.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clusterluck::app::prelude::*;
use clusterluck::sim::{SECOND, World};
use clusterluck::workflow::{Operation, Overlap, Retry};

use super::check::{Job, TICKS};
use super::load::Load;
use crate::harness::{TURN_TIMEOUT, app};

pub(super) const LEDGER: Server<Ledger> = Server::named("ledger");
pub(super) const JOBS: Flow<(), ()> = Flow::named("jobs");
pub(super) const SHIPMENTS: Flow<String, ()> = Flow::named("shipments");
pub(super) const SCHEDULED: Flow<(), ()> = Flow::named(TICKS);
pub(super) const STEPS: Queue = Queue::named("steps");
pub(super) const RUNS: Queue = Queue::named("runs");
pub(super) const SCHEDULE: &str = "schedule";
/// Its input is a result that a saga undoes, so a resumed run pauses at it.
pub(super) const INVOICE: &str = "invoice";

pub(super) fn declare(load: &Load) -> App {
    // Faults must not pause a run, or make it fail for good.
    let retry = Retry::default().backoff(SECOND / 10, SECOND).pause_after(u32::MAX);
    let ticks =
        workflow::Kind::new(tick).schedule(SCHEDULE, durable::Schedule::every(SECOND), &(), Overlap::Wait);
    app(2)
        .resource(load.clone())
        .server_with(LEDGER, durable::Kind::default().turn_timeout(TURN_TIMEOUT))
        .queue(STEPS, Limits::new().concurrency(3).per_tenant(2).rate(50, SECOND))
        .queue(RUNS, Limits::new().concurrency(5))
        .workflow_with(JOBS, workflow::Kind::new(job).queue(RUNS).retry(retry).retention(DECADE))
        .workflow_with(SHIPMENTS, workflow::Kind::new(shipment).retry(retry).retention(DECADE))
        .workflow_with(SCHEDULED, ticks.retry(retry))
}

/// All runs call its one key.
#[derive(Default, Clone, Serialize, Deserialize, Wire)]
pub(super) struct Ledger {
    pub(super) debits: BTreeMap<String, i32>,
    pub(super) overdrawn: BTreeSet<String>,
}

#[clusterluck::server]
impl Ledger {
    async fn book(&mut self, account: String, change: i32) {
        World::current().expect("it runs in a simulation").may_hang().await;
        let debits = self.debits.entry(account.clone()).or_default();
        *debits += change;
        self.overdrawn.extend((!matches!(debits, 0 | 1)).then_some(account));
    }

    pub(super) fn read(&self) -> Ledger {
        self.clone()
    }
}

async fn job(wf: Workflow, (): ()) -> Result<(), Failure> {
    let (key, saga) = (wf.key(), wf.saga());
    let body = async {
        saga.with_undo(book(&wf, "debit", key, 1), book(&wf, "credit", key, -1)).await?;
        let charge = effect(&wf, "charge", key, |job, key| {
            job.charges.insert(key.to_owned());
            job.most_charges = job.most_charges.max(job.standing_charges());
        });
        let receipt = charge.uncancellable().await?;
        let (refunded, invoiced) = (receipt.clone(), receipt.clone());
        let refund = effect(&wf, "refund", key, move |job, _| _ = job.refunds.insert(refunded.clone()));
        saga.undo(async { refund.await.map(drop) }).reverses("charge");
        // A provider ignores the input of a request whose key it knows.
        let invoice = effect(&wf, INVOICE, key, move |job, key| {
            job.invoices.entry(key.to_owned()).or_insert_with(|| invoiced.clone());
        });
        invoice.input(&receipt).await?;
        effect(&wf, "mail", key, |job, key| _ = job.mails.insert(key.to_owned())).await?;
        wf.child("ship", &wf.get(SHIPMENTS), &key.to_owned()).await
    };
    saga.run(body).await
}

async fn shipment(wf: Workflow, job: String) -> Result<(), Failure> {
    let load = wf.resource::<Load>();
    wf.step(
        "pack",
        async |_| if load.is_broken() { Err(Failure::permanent("it is broken")) } else { Ok(()) },
    )
    .await?;
    effect(&wf, "send", &job, |job, key| _ = job.shipments.insert(key.to_owned())).await.map(drop)
}

async fn tick(wf: Workflow, (): ()) -> Result<(), Failure> {
    book(&wf, "enter", TICKS, 1).await?;
    wf.sleep("work", 3 * SECOND / 2).await?;
    book(&wf, "leave", TICKS, -1).await
}

fn book<'a>(wf: &'a Workflow, name: &str, account: &str, change: i32) -> Operation<'a, ()> {
    wf.call(name, wf.get(LEDGER).key("all").book(account.to_owned(), change))
}

/// A step with a permit, which sometimes fails after its effect. The result is its idempotency key.
fn effect<'a>(
    wf: &'a Workflow,
    name: &str,
    job: &'a str,
    apply: impl Fn(&mut Job, &str) + Clone + Send + Sync + 'a,
) -> Operation<'a, String> {
    let load = wf.resource::<Load>();
    let step = wf.step(name, move |step| {
        let apply = apply.clone();
        async move {
            load.rest(150).await;
            apply(load.shared().observed.jobs.entry(job.to_owned()).or_default(), step.idempotency_key());
            load.rest(450).await;
            if load.is_broken() {
                Err(Failure::new("no answer"))
            } else {
                Ok(step.idempotency_key().to_owned())
            }
        }
    });
    step.queue(STEPS).tenant(&job[..1])
}

/// Clocks leap by up to a year, in both directions.
const DECADE: Duration = Duration::from_secs(10 * 365 * 86_400);
