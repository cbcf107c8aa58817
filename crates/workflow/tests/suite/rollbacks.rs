//! Rollbacks of runs that have tolerated a failure.

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Retry, Status, Workflow};

use super::builds::Site;
use super::flows::*;

async fn bounce(wf: &Workflow, name: &str) -> Outcome {
    wf.step(name, async |_| Err(Failure::permanent("bounced"))).await
}

async fn deploy<F: Future<Output = Outcome> + Send + 'static>(
    site: &Site,
    ran: &Ran,
    function: impl Fn(Workflow, Outside, u64) -> F + Copy + Send + Sync + 'static,
) {
    site.world.run_for(SECOND).await;
    site.switch_to(declared(ran, function, defaults)).await;
    site.with(async |store| run(&store, "a").retry().await).await.unwrap();
}

#[test]
fn a_step_that_the_rollback_brings_back_runs_after_a_failure_that_both_builds_tolerate() {
    async fn order(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        bounce(&wf, "mail").await.ok();
        if !is_new {
            wf.sleep("breath", 10 * SECOND).await?;
        }
        ran.step(&wf, "charge").await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    let old = |wf, Outside { ran, .. }, _| order(wf, ran, false);
    on_strict(old, defaults, move |site, ran| async move {
        site.begin("a", 0).await;
        deploy(&site, &ran, |wf, Outside { ran, .. }, _| order(wf, ran, true)).await;
        deploy(&site, &ran, old).await;
        site.signal("a", "go").await;
        assert_eq!(site.after(20, "a").await.status, Status::Completed);
        assert_eq!(ran.all(), ["charge"]);
        Ok(())
    });
}

#[test]
fn a_restart_does_not_end_the_pause_for_a_failure_that_another_build_has_bypassed() {
    async fn appeal(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if is_new && bounce(&wf, "check").await.is_err() {
            return wf.receive(Signal::<()>::named("go")).await.and(Err("declined".into()));
        }
        ran.step(&wf, "charge").await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    let new = |wf, Outside { ran, .. }, _| appeal(wf, ran, true);
    on_strict(new, defaults, move |site, ran| async move {
        site.begin("a", 0).await;
        deploy(&site, &ran, |wf, Outside { ran, .. }, _| appeal(wf, ran, false)).await;
        for _ in 0..2 {
            deploy(&site, &ran, new).await;
            assert_paused(&site.after(1, "a").await, "`check` has failed before the recorded `charge`");
        }
        Ok(())
    });
}

#[test]
fn after_an_acceptance_a_cancellation_still_spares_the_step_in_front_of_a_recorded_one() {
    async fn order(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if is_new {
            bounce(&wf, "mail").await.ok();
            ran.step(&wf, "audit").await?;
        }
        ran.step(&wf, "charge").await?;
        let shipped = wf.receive(Signal::named("shipped")).await.map(|()| String::new());
        ran.step(&wf, "refund").uncancellable().await.and(shipped)
    }
    let old = |wf, Outside { ran, .. }, _| order(wf, ran, false);
    on_strict(old, defaults, async |site, ran| {
        site.begin("a", 0).await;
        deploy(&site, &ran, |wf, Outside { ran, .. }, _| order(wf, ran, true)).await;
        assert!(site.cancel("a").await);
        assert_paused(&site.after(1, "a").await, "`mail` has failed before the recorded `charge`");
        assert!(site.accept("a").await);
        assert_eq!(site.after(1, "a").await.status, Status::Cancelled);
        assert_eq!(ran.all(), ["charge", "audit", "refund"]);
        Ok(())
    });
}

#[test]
fn an_added_step_that_has_not_ended_does_not_hold_the_run_after_the_rollback() {
    async fn order(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if is_new {
            wf.step::<(), _>("audit", async |_| Err("down".into())).await?;
        }
        ran.step(&wf, "charge").await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    let old = |wf, Outside { ran, .. }, _| order(wf, ran, false);
    on_strict(old, defaults, move |site, ran| async move {
        site.begin("a", 0).await;
        deploy(&site, &ran, |wf, Outside { ran, .. }, _| order(wf, ran, true)).await;
        site.signal("a", "go").await;
        site.switch_to(declared(&ran, old, defaults)).await;
        assert_eq!(site.after(5, "a").await.status, Status::Completed);
        Ok(())
    });
}

#[test]
fn an_operation_that_a_rollback_only_finishes_does_not_count_as_added() {
    async fn order(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if is_new {
            ran.step(&wf, "audit").await?;
        }
        let twice = Retry::default().backoff(30 * SECOND, 30 * SECOND).fail_after(2);
        wf.step::<(), _>("mail", async |_| Err("down".into())).retry(twice).await.ok();
        if !is_new {
            wf.sleep("breath", 60 * SECOND).await?;
        }
        ran.step(&wf, "charge").await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    let new = |wf, Outside { ran, .. }, _| order(wf, ran, true);
    let old = |wf, Outside { ran, .. }, _| order(wf, ran, false);
    on_strict(new, defaults, move |site, ran| async move {
        site.begin("a", 0).await;
        deploy(&site, &ran, old).await;
        deploy(&site, &ran, new).await;
        deploy(&site, &ran, old).await;
        site.signal("a", "go").await;
        assert_eq!(site.after(70, "a").await.status, Status::Completed);
        assert_eq!(ran.all(), ["audit", "charge"]);
        Ok(())
    });
}

/// It stays pending, however often the run is retried.
async fn keep_failing(wf: &Workflow, name: &str) -> Outcome {
    wf.step(name, async |_| Err("down".into())).await
}

#[test]
fn a_bypassed_failure_pauses_the_run_even_if_both_paths_meet_again() {
    const REPORT_IS_PENDING: u64 = 0;
    const REPORT_FAILS: u64 = 1;
    const CHARGE_FOLLOWS_SIGNAL: u64 = 2;
    async fn order(wf: Workflow, ran: Ran, case: u64, is_new: bool) -> Outcome {
        let is_approved = !is_new || bounce(&wf, "check").await.is_ok();
        if is_approved && case != CHARGE_FOLLOWS_SIGNAL {
            ran.step(&wf, "charge").await?;
        }
        wf.receive(Signal::<()>::named("go")).await?;
        if is_approved && case == CHARGE_FOLLOWS_SIGNAL {
            ran.step(&wf, "charge").await?;
        }
        match case {
            REPORT_IS_PENDING => keep_failing(&wf, "report").await.ok(),
            REPORT_FAILS => bounce(&wf, "report").await.ok(),
            _ => ran.step(&wf, "report").await.ok(),
        };
        keep_failing(&wf, "archive").await
    }
    let new = |wf, Outside { ran, .. }, case| order(wf, ran, case, true);
    for case in [REPORT_IS_PENDING, REPORT_FAILS, CHARGE_FOLLOWS_SIGNAL] {
        on_strict(new, defaults, move |site, ran| async move {
            site.begin("a", case).await;
            deploy(&site, &ran, |wf, Outside { ran, .. }, case| order(wf, ran, case, false)).await;
            site.signal("a", "go").await;
            deploy(&site, &ran, new).await;
            assert_paused(&site.after(1, "a").await, "`check` has failed before the recorded `charge`");
            Ok(())
        });
    }
}

#[test]
fn a_later_failure_does_not_hide_that_of_an_added_step() {
    async fn order(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if !is_new || bounce(&wf, "check").await.is_ok() {
            ran.step(&wf, "charge").await?;
        }
        wf.receive(Signal::<()>::named("go")).await?;
        bounce(&wf, "report").await.ok();
        keep_failing(&wf, "archive").await
    }
    let new = |wf, Outside { ran, .. }, _| order(wf, ran, true);
    let old = |wf, Outside { ran, .. }, _| order(wf, ran, false);
    on_strict(old, defaults, move |site, ran| async move {
        site.begin("a", 0).await;
        deploy(&site, &ran, new).await;
        deploy(&site, &ran, old).await;
        site.signal("a", "go").await;
        deploy(&site, &ran, new).await;
        assert_paused(&site.after(1, "a").await, "`check` has failed before the recorded `charge`");
        Ok(())
    });
}

#[test]
fn the_failure_of_an_added_step_does_not_hold_the_run_for_a_build_that_has_tolerated_it() {
    async fn order(wf: Workflow, ran: Ran, version: u32) -> Outcome {
        if version >= 2 {
            bounce(&wf, "mail").await.ok();
        }
        ran.step(&wf, "reserve").await?;
        if version >= 4 {
            ran.step(&wf, "audit").await?;
        }
        if version >= 3 {
            ran.step(&wf, "charge").await?;
        }
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    let version = |number| move |wf, Outside { ran, .. }, _| order(wf, ran, number);
    on_strict(version(1), defaults, move |site, ran| async move {
        site.begin("a", 0).await;
        for number in 2..=4 {
            deploy(&site, &ran, version(number)).await;
        }
        site.signal("a", "go").await;
        assert_eq!(site.after(1, "a").await.status, Status::Completed);
        assert_eq!(ran.all(), ["reserve", "charge", "audit"]);
        Ok(())
    });
}

#[test]
fn a_parallel_step_does_not_hide_an_unfinished_one_from_a_failure() {
    async fn order(wf: Workflow, is_new: bool) -> Outcome {
        let payment = async {
            if is_new {
                bounce(&wf, "check").await?;
            }
            keep_failing(&wf, "charge").await
        };
        tokio::join!(payment, keep_failing(&wf, "stream")).0
    }
    let old = |wf, _, _| order(wf, false);
    on_strict(old, defaults, async |site, ran| {
        site.begin("a", 0).await;
        deploy(&site, &ran, |wf, _, _| order(wf, true)).await;
        assert_paused(&site.after(1, "a").await, "`check` has failed before the recorded `charge`");
        Ok(())
    });
}
