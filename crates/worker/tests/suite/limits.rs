//! The limits that a program chooses for lost and hung attempts.

use clusterluck::sim::SECOND;
use worker::{Failure, Worker};
use workflow::{Retry, Workflow};

use super::site::*;

#[test]
fn each_task_of_a_worker_is_lost_after_its_own_silence() {
    async fn patient(wf: Workflow, silence: u32) -> Outcome {
        wf.task("work", WORK, &55).lost_after(silence * SECOND).await
    }
    on_site(patient, async |site| {
        site.add_worker(|| sleeper().slots(2)).await;
        site.begin("soon", 0).await;
        site.begin("late", 45).await;
        site.pass(10).await;
        site.add_worker(|| sleeper().slots(2)).await;
        site.world.kill("c1");
        for (seconds, begun) in [(2, [1, 1]), (5, [2, 1]), (33, [2, 1]), (8, [2, 2])] {
            site.pass(seconds).await;
            assert_eq!([count("+soon"), count("+late")], begun);
        }
        Ok(())
    });
}

#[test]
fn a_task_that_has_not_begun_does_not_wait_long_for_its_silent_worker() {
    async fn patient(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).lost_after(600 * SECOND).await
    }
    on_site(patient, async |site| {
        site.add_worker(sleeper).await;
        site.pass(1).await;
        site.world.kill("c1");
        site.begin("a", 0).await;
        site.pass(1).await;
        site.add_worker(sleeper).await;
        assert_eq!((site.after(3, "a").await.outcome, site.queue().await.running), (None, 1));
        site.result_after(10, "a").await.unwrap();
        Ok(())
    });
}

#[test]
fn a_task_or_step_that_is_never_held_outlasts_any_number_of_preemptions() {
    async fn on_spot_machines(wf: Workflow, is_step: u32) -> Outcome {
        let operation = match is_step {
            0 => wf.task("work", WORK, &20),
            _ => wf.step("work", async |_| {
                let nth = note("+a");
                pass(20).await;
                Ok(nth.to_string())
            }),
        };
        operation.retry(Retry::default().never_hold()).await
    }
    for (is_step, machine) in [(0, "c1"), (1, "n1")] {
        on_site(on_spot_machines, move |site| async move {
            site.add_worker(sleeper).await;
            site.begin("a", is_step).await;
            for _ in 0..7 {
                site.pass(15).await;
                site.restart(machine);
            }
            assert_eq!(site.result_after(35, "a").await.unwrap(), "8");
            Ok(())
        });
    }
}

async fn impatient(wf: Workflow, seconds: u32) -> Outcome {
    wf.task("work", WORK, &seconds).timeout(5 * SECOND).abandon_after(3 * SECOND).await
}

#[test]
fn an_abandoned_attempt_keeps_its_slot_and_its_retry_waits_for_another_worker() {
    on_site(impatient, async |site| {
        site.add_worker(stubborn).await;
        site.begin("a", 1_000).await;
        assert_eq!(site.after(7, "a").await.pending["work"].lost_attempts(), 0);
        assert_eq!(site.after(2, "a").await.pending["work"].lost_attempts(), 1);
        for key in ["b", "c"] {
            site.begin(key, 2).await;
        }
        site.pass(5).await;
        assert_eq!(log(), "+a +b -b +c -c");
        site.add_worker(|| Worker::new().task(WORK, async |_, _| Ok("elsewhere".to_owned()))).await;
        assert_eq!(site.result_after(1, "a").await.unwrap(), "elsewhere");
        assert_eq!(site.queue().await.tasks.unwrap().overdue, 1);
        Ok(())
    });
}

#[test]
fn a_task_that_hangs_everywhere_is_held_back() {
    on_site(impatient, async |site| {
        for _ in 0..4 {
            site.add_worker(stubborn).await;
        }
        site.begin("a", 1_000).await;
        assert_paused(&site.after(40, "a").await, "it has lost 3 of its attempts, and the last did not stop");
        assert_eq!(count("+a"), 3);
        Ok(())
    });
}

#[test]
fn a_cancelled_run_waits_for_a_hung_attempt_until_that_is_abandoned() {
    on_site(impatient, async |site| {
        site.add_worker(stubborn).await;
        site.begin("a", 1_000).await;
        site.pass(1).await;
        site.with("a", |run| run.cancel()).await;
        assert_eq!(site.after(6, "a").await.stopping, 1);
        assert!(site.result_after(2, "a").await.unwrap_err().is_cancelled());
        Ok(())
    });
}

#[test]
fn a_task_of_at_most_once_fails_when_its_attempt_fails_or_is_lost() {
    on_site(
        |wf, seconds| async move { wf.task("work", WORK, &seconds).at_most_once().await },
        async |site| {
            let workers = site
                .add_worker(|| {
                    Worker::new().task(WORK, async |seconds, attempt| {
                        Err(Failure::new(sleep(seconds, attempt).await?))
                    })
                })
                .await;
            site.begin("failed", 0).await;
            site.begin("killed", 30).await;
            site.pass(1).await;
            site.restart("c1");
            site.begin("drained", 30).await;
            site.pass(15).await;
            workers.on("c1", async |worker| worker.drain(SECOND).await).await?.unwrap_err();
            site.restart("c1");
            for key in ["killed", "drained"] {
                assert!(
                    site.result_after(3, key)
                        .await
                        .unwrap_err()
                        .message()
                        .contains("its only attempt was lost")
                );
            }
            assert_eq!(log(), "+failed -failed +killed +drained");
            Ok(())
        },
    );
}
