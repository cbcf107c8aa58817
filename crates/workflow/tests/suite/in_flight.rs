//! A step of a saga is stored before its first attempt, so a deploy cannot hide it.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Operation, Status, Workflow};

use super::flows::*;
use super::resumes::{act, effects};

/// A step without an input, which outlasts its node.
fn hang<'a>(wf: &'a Workflow, name: &'a str) -> Operation<'a, ()> {
    wf.step(name, |_| std::future::pending()).timeout(3_600 * SECOND)
}

/// The new build adds `check` before `charge`.
async fn order(wf: Workflow, ran: Ran, form: u64, is_new: bool) -> Outcome {
    let saga = wf.saga();
    let paying = async {
        if is_new && form == AFTER_SLEEP {
            wf.sleep("rest", 5 * SECOND).await?;
        }
        if is_new {
            act(&wf, &ran, "check").await?;
        }
        saga.with_undo(hang(&wf, "charge"), act(&wf, &ran, "refund")).await
    };
    let packing = async { if form == BESIDE_STEP { hang(&wf, "pack").await } else { Ok(()) } };
    saga.run(async { tokio::try_join!(paying, packing) }).await.map(|_| String::new())
}

const ALONE: u64 = 0;
const AFTER_SLEEP: u64 = 1;
const BESIDE_STEP: u64 = 2;

fn pauses_until_a_rollback(form: u64) {
    let old = |wf, Outside { ran, .. }, form| order(wf, ran, form, false);
    let new = |wf, Outside { ran, .. }, form| order(wf, ran, form, true);
    on_strict(old, defaults, move |site, ran| async move {
        ran.note("break check");
        site.begin("a", form).await;
        site.after(1, "a").await;
        site.switch_to(declared(&ran, new, defaults)).await;
        assert_paused(&site.after(30, "a").await, "before the recorded `charge`");
        site.switch_to(declared(&ran, old, defaults)).await;
        assert_eq!(site.after(9, "a").await.status, Status::Running);
        assert_eq!(effects(&ran), "check");
        Ok(())
    });
}

#[test]
fn an_added_failure_does_not_hide_a_step_in_flight() {
    pauses_until_a_rollback(ALONE);
}

#[test]
fn a_step_in_flight_is_remembered_through_an_added_sleep() {
    pauses_until_a_rollback(AFTER_SLEEP);
}

#[test]
fn a_parallel_step_does_not_hide_a_step_in_flight() {
    pauses_until_a_rollback(BESIDE_STEP);
}

#[test]
fn only_a_step_of_a_saga_is_stored() {
    async fn both(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        tokio::try_join!(saga.run(hang(&wf, "inside")), hang(&wf, "outside")).map(|_| String::new())
    }
    async fn changed(wf: Workflow, _: Outside, _: u64) -> Outcome {
        wf.receive(Signal::named("never")).await
    }
    on_strict(both, defaults, async |site, ran| {
        site.begin("a", 0).await;
        site.after(1, "a").await;
        site.switch_to(declared(&ran, changed, defaults)).await;
        let pending = site.after(9, "a").await.pending;
        assert!(pending.contains_key("inside") && !pending.contains_key("outside"));
        Ok(())
    });
}
