//! The run knows each attempt that may be running: workers that come back after they have counted as lost.

use clusterluck::sim::SECOND;
use worker::{Attempt, Failure, Worker};
use workflow::{Limits, Retry, Status, Workflow};

use super::site::*;

/// The first attempt of `a` takes 40 s on a worker that is cut off, and counts as lost.
async fn lose_first_attempt(site: &Site, worker: fn() -> Worker) {
    site.add_worker(worker).await;
    site.begin("a", 40).await;
    site.pass(1).await;
    site.world.partition(["c1"]);
    assert_eq!(site.after(15, "a").await.pending["work"].lost_attempts(), 1);
}

/// It emits 1 before its work, and 2 after.
fn reporting() -> Worker {
    Worker::new().slots(4).task(WORK, async |seconds, attempt: Attempt| {
        attempt.emit(&1).await?;
        let result = sleep(seconds, attempt.clone()).await;
        attempt.emit(&2).await?;
        result
    })
}

#[test]
fn a_lost_attempt_goes_on_with_its_progress_and_its_permit_if_no_other_has_begun() {
    on_site(one_task, async |site| {
        site.limit(Limits::new().concurrency(1)).await;
        lose_first_attempt(&site, reporting).await;
        site.world.heal();
        site.pass(6).await;
        site.begin("b", 1).await;
        site.result_after(30, "b").await.unwrap();
        assert_eq!((log().as_str(), site.progress("a").await.as_str()), ("+a -a +b -b", "12."));
        assert_eq!(site.last_entry("a").await.lost_attempts(), 0);
        Ok(())
    });
}

#[test]
fn a_worker_that_comes_back_lifts_the_hold_for_its_loss() {
    async fn touchy(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).timeout(600 * SECOND).retry(Retry::default().hold_after(1)).await
    }
    for silence in [0, 30] {
        on_site(touchy, move |site| async move {
            lose_first_attempt(&site, sleeper).await;
            assert_paused(&site.after(silence, "a").await, "is held back");
            site.world.heal();
            assert_eq!(site.result_after(30, "a").await.unwrap(), "1");
            Ok(())
        });
    }
}

#[test]
fn a_lost_attempt_stops_if_another_has_begun() {
    on_site(one_task, async |site| {
        lose_first_attempt(&site, reporting).await;
        site.add_worker(reporting).await;
        site.pass(1).await;
        site.world.heal();
        assert_eq!(site.result_after(45, "a").await.unwrap(), "2");
        assert_eq!((log().as_str(), site.progress("a").await.as_str()), ("+a +a -a", "1x12."));
        Ok(())
    });
}

#[test]
fn a_refund_waits_for_a_lost_attempt_that_has_come_back() {
    on_site(with_refund, async |site| {
        lose_first_attempt(&site, stubborn).await;
        site.add_worker(sleeper).await;
        site.pass(1).await;
        site.world.heal();
        site.pass(6).await;
        site.with("a", |run| run.cancel()).await;
        assert!(site.result_after(30, "a").await.unwrap_err().is_cancelled());
        assert_eq!(log(), "+a +a -a refund");
        Ok(())
    });
}

#[test]
fn an_undo_task_that_has_waited_for_the_lost_worker_also_waits_for_its_attempt() {
    async fn undone(wf: Workflow, seconds: u32) -> Outcome {
        let saga = wf.saga();
        let undo = async { wf.task("undo", WORK, &0).await.map(drop) };
        saga.run(saga.with_undo(wf.task("work", WORK, &seconds), undo)).await
    }
    on_site(undone, async |site| {
        lose_first_attempt(&site, stubborn).await;
        site.with("a", |run| run.cancel()).await;
        site.pass(1).await;
        site.world.heal();
        assert!(site.result_after(30, "a").await.unwrap_err().is_cancelled());
        assert_eq!(log(), "+a -a +a -a");
        Ok(())
    });
}

#[test]
fn no_task_waits_behind_an_attempt_that_has_come_back() {
    on_site(one_task, async |site| {
        lose_first_attempt(&site, || stubborn().slots(1)).await;
        site.with("a", |run| run.delete()).await;
        site.begin("b", 0).await;
        site.world.heal();
        site.pass(6).await;
        assert_eq!((site.queue().await.waiting, site.after(0, "b").await.status), (1, Status::Waiting));
        site.result_after(25, "b").await.unwrap();
        Ok(())
    });
}

#[test]
fn a_late_outcome_is_ignored_if_another_attempt_has_begun() {
    fn failing() -> Worker {
        Worker::new()
            .task(WORK, async |seconds, attempt| Err(Failure::permanent(sleep(seconds, attempt).await?)))
    }
    for worker in [sleeper, failing] {
        on_site(one_task, move |site| async move {
            lose_first_attempt(&site, worker).await;
            site.add_worker(sleeper).await;
            site.pass(25).await;
            site.world.heal();
            assert_eq!(site.result_after(20, "a").await.unwrap(), "2");
            assert_eq!((log().as_str(), site.last_entry("a").await.failures), ("+a +a -a -a", 0));
            Ok(())
        });
    }
}

#[test]
fn a_late_success_does_not_count_after_its_effect_was_undone() {
    on_site(with_refund, async |site| {
        lose_first_attempt(&site, sleeper).await;
        site.with("a", |run| run.cancel()).await;
        site.pass(25).await;
        site.with("a", |run| run.resume()).await;
        site.pass(1).await;
        site.world.heal();
        assert_eq!(site.result_after(60, "a").await.unwrap(), "2");
        Ok(())
    });
}

#[test]
fn a_lost_attempt_stops_when_its_run_has_ended() {
    on_site(one_task, async |site| {
        lose_first_attempt(&site, sleeper).await;
        site.with("a", |run| run.terminate()).await;
        site.world.heal();
        site.pass(30).await;
        assert_eq!(log(), "+a");
        Ok(())
    });
}
