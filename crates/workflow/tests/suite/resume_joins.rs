//! A join returns one failure and hides the others. A resume that kept those would fail again.

use std::pin::pin;

use futures_util::future::{Either, select};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Error, Failure, Resume, Workflow};

use super::flows::*;
use super::resumes::{act, assert_refused, effects};

const GO: Signal<()> = Signal::named("go");

/// Its failure is the function's own, so it does not name the timeout.
async fn approval(wf: &Workflow) -> Result<(), Failure> {
    match select(pin!(wf.receive(Signal::<()>::named("approved"))), pin!(wf.sleep("late", 5 * SECOND))).await
    {
        Either::Left((approved, _)) => approved,
        Either::Right((slept, _)) => slept.and(Err("nobody has approved it".into())),
    }
}

#[test]
fn a_timeout_is_retried_if_only_a_refused_report_has_followed_it() {
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let approved = approval(&wf).await;
        if approved.is_err() {
            let _best_effort = act(&wf, &ran, "card").await;
        }
        approved.map(|()| String::new())
    }
    on_strict(order, defaults, async |site, ran| {
        site.fail(&ran, "card", 0).await;
        site.resume("a", Resume::new()).await?;
        site.signal("a", "approved").await;
        site.result("a").await?;
        assert_eq!(effects(&ran), "card");
        Ok(())
    });
}

#[test]
fn a_resume_asks_about_a_timeout_beside_a_cancelled_branch() {
    async fn order(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let (approved, gone) = tokio::join!(approval(&wf), async {
            wf.receive(GO).await?;
            wf.receive(GO).await
        });
        approved.and(gone).map(|()| String::new())
    }
    on_strict(order, defaults, async |site, _| {
        site.begin("a", 0).await;
        site.after(10, "a").await;
        site.signal("a", "go").await;
        site.after(1, "a").await;
        site.cancel("a").await;
        assert!(matches!(site.result("a").await, Err(Error::Failed(_))));
        assert_refused(site.resume("a", Resume::new()).await, "handled the failure of `late`");
        Ok(())
    });
}

#[test]
fn a_resume_asks_about_a_failure_that_a_join_has_dropped_for_another() {
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let both = async {
            let ship = async { wf.sleep("later", SECOND).await.and(act(&wf, &ran, "ship").await) };
            let (shipped, billed) = tokio::join!(ship, act(&wf, &ran, "bill"));
            shipped.and(billed)
        };
        let (gone, both) = tokio::join!(async { wf.receive(GO).await.and(wf.receive(GO).await) }, both);
        gone.and(both).map(|()| String::new())
    }
    on_strict(order, defaults, async |site, ran| {
        ran.note("break ship");
        ran.note("break bill");
        site.begin("a", 0).await;
        site.after(10, "a").await;
        site.signal("a", "go").await;
        site.after(1, "a").await;
        site.cancel("a").await;
        site.result("a").await.unwrap_err();
        let answered = Resume::new().repeat("failed:ship#1").keep("go");
        assert_refused(site.resume("a", answered).await, "handled the failure of `bill`");
        Ok(())
    });
}
