//! What a release does at an illegal change of phase. The engine makes none, so these tests forbid a legal one.

#[path = "../../../durable/tests/suite/node.rs"]
mod node;
#[path = "../../../durable/tests/suite/one_seed.rs"]
mod one_seed;

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use durable::{Settings, Store};
use sim::SECOND;
use tokio::time::sleep;

use super::Phase;
use crate::format::payload::Payload;
use crate::names::Flow;
use crate::{Failure, Kind, Status, Workflow};

thread_local! {
    /// The names of two phases. A simulation runs on one thread.
    static FORBIDDEN: Cell<Option<(&'static str, &'static str)>> = const { Cell::new(None) };
}

pub(super) fn is_forbidden(from: &Phase, to: &Phase) -> bool {
    FORBIDDEN.get() == Some((from.name(), to.name()))
}

const ORDERS: Flow<(), u32> = Flow::named("orders");

/// Its result is how often the step has run.
async fn order(wf: Workflow, charges: Arc<AtomicU32>) -> Result<u32, Failure> {
    wf.step("charge", async |_| Ok(charges.fetch_add(1, Ordering::Relaxed))).await?;
    wf.sleep("cool off", 60 * SECOND).await?;
    Ok(charges.load(Ordering::Relaxed))
}

async fn program(builder: node::Builder) -> sim::Result<Store> {
    let (member, store) = node::open(builder, Settings::default().shards(1)).await?;
    let charges = Arc::<AtomicU32>::default();
    ORDERS.declare(&member, Kind::new(move |wf, ()| order(wf, Arc::clone(&charges))).check_replay(false))?;
    store.ready(30 * SECOND).await?;
    Ok(store)
}

#[test]
fn an_illegal_change_pauses_its_run_and_a_retry_continues_it() {
    for (from, to) in [("active", "waiting"), ("waiting", "active"), ("active", "ended")] {
        one_seed::in_a_world(move |world| async move {
            let nodes = world.start(1, program).await?;
            let test = nodes.on("n1", async move |store| {
                let run = store.get(ORDERS).key("a");
                FORBIDDEN.set(Some((from, to)));
                run.start(&()).await?;
                sleep(70 * SECOND).await;

                let summary = run.describe().await?;
                let reason = format!("a run cannot go from {from} to {to}: report this bug of clusterluck");
                assert_eq!((summary.status, summary.reason.as_ref()), (Status::Paused, Some(&reason)));
                assert_eq!(summary.warning.map(|warning| warning.text), Some(reason));

                FORBIDDEN.set(None);
                assert!(run.retry().await?);
                assert_eq!(run.result().await?, 1);
                Ok(())
            });
            test.await?
        });
    }
}

#[test]
fn an_illegal_change_leaves_an_outcome_alone() {
    let ended = Phase::Ended { at_ms: 0, outcome: Ok(Payload::unit()) };
    assert!(!ended.check_transition(&Phase::Active).expect_err("it was not resumed").pauses);
}
