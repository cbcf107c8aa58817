//! What a task shares with a step and with a queue, and how workers come and go.

use std::time::Duration;

use clusterluck::sim::SECOND;
use worker::{Attempt, Failure, Worker};
use workflow::{Bottleneck, Limits, Retry, Workflow};

use super::site::*;

#[test]
fn priorities_tenants_and_rates_decide_the_order() {
    async fn ranked(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).tenant(&wf.key()[..1]).priority((wf.key() == "urgent").into()).await
    }
    on_site(ranked, async |site| {
        site.limit(Limits::new().rate(1, 10 * SECOND)).await;
        for key in ["a1", "a2", "b1", "urgent"] {
            site.begin(key, 1).await;
            site.pass(10).await;
        }
        let queue = site.queue().await;
        let tasks = queue.tasks.unwrap();
        assert_eq!((queue.waiting, (tasks.oldest_ms.unwrap() + 500) / 10_000), (4, 4));
        assert!(tasks.unserved_ms >= Some(39_000));
        site.add_worker(|| sleeper().slots(4)).await;
        site.pass(25).await;
        assert_eq!(log(), "+urgent -urgent +a1 -a1 +b1 -b1");
        site.result_after(10, "a2").await.unwrap();
        let tasks = site.queue().await.tasks.unwrap();
        assert_eq!((tasks.oldest_ms, tasks.unserved_ms, tasks.slots), (None, None, 4));
        Ok(())
    });
}

async fn of_tenant(wf: Workflow, seconds: u32) -> Outcome {
    wf.task("work", WORK, &seconds).tenant(&wf.key()[..1]).await
}

#[test]
fn a_free_slot_goes_to_the_tenant_that_holds_the_fewest() {
    on_site(of_tenant, async |site| {
        for (key, seconds) in [("a1", 50), ("a2", 50), ("b1", 1), ("b2", 1), ("b3", 1)] {
            site.begin(key, seconds).await;
        }
        site.add_worker(|| sleeper().slots(2)).await;
        site.pass(10).await;
        assert!(log().ends_with("-b1 +b2 -b2 +b3 -b3 +a2"), "{}", log());
        Ok(())
    });
}

#[test]
fn a_queue_says_what_a_tenant_waits_for() {
    on_site(of_tenant, async |site| {
        let bottleneck = || site.nodes.on("n1", async |node| node.get(WORK).bottleneck("a").await.unwrap());
        let hour = 3_600 * SECOND;
        site.limit(Limits::new().per_tenant(1).concurrency(1).rate(1, hour).rate_per_tenant(1, hour)).await;
        for key in ["a1", "a2", "a3"] {
            site.begin(key, 50).await;
        }
        site.pass(1).await;
        assert_eq!(bottleneck().await?, Some(Bottleneck::Worker));
        site.add_worker(|| sleeper().slots(2)).await;
        for (raised, expected) in [
            (Limits::new(), Bottleneck::TenantConcurrency),
            (Limits::new().per_tenant(9), Bottleneck::TenantRate),
            (Limits::new().rate_per_tenant(99, SECOND), Bottleneck::Concurrency),
            (Limits::new().concurrency(9), Bottleneck::Rate),
            (Limits::new().rate(99, SECOND), Bottleneck::Worker),
        ] {
            site.limit(raised).await;
            site.pass(1).await;
            assert_eq!(bottleneck().await?, Some(expected));
        }
        site.nodes.on("n1", async |node| node.get(WORK).pause().await).await??;
        assert_eq!(bottleneck().await?, Some(Bottleneck::Pause));
        Ok(())
    });
}

#[test]
fn a_task_gets_the_handles_of_the_app() {
    on_site(one_task, async |site| {
        site.add_worker(|| {
            Worker::new().name("gpu").task(WORK, async |_, attempt| {
                let own = attempt.get(FLOWS).key("a").describe().await?;
                Ok(own.pending["work"].worker().unwrap().to_owned())
            })
        })
        .await;
        site.begin("a", 0).await;
        assert_eq!(site.result_after(2, "a").await.unwrap(), "gpu");
        Ok(())
    });
}

#[test]
fn failures_panics_and_timeouts_are_retried_under_one_key_and_discard_their_progress() {
    async fn retried(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).timeout(3 * SECOND).retry(Retry::default().pause_after(3)).await
    }
    async fn flaky(_: u32, attempt: Attempt) -> Outcome {
        note(attempt.idempotency_key());
        attempt.emit(&attempt.number()).await?;
        match attempt.number() {
            1 => Err(Failure::new("down")),
            // It skips the hook, which would fail the simulation.
            2 => std::panic::resume_unwind(Box::new("a bug")),
            3 => std::future::pending().await,
            _ => Ok(attempt.idempotency_key().to_owned()),
        }
    }
    on_site(retried, async |site| {
        site.add_worker(|| Worker::new().task(WORK, flaky)).await;
        site.begin("a", 0).await;
        assert_eq!(
            site.after(2, "a").await.pending["work"].last_error.as_deref(),
            Some("it panicked: a bug")
        );
        assert_paused(&site.after(10, "a").await, "`work` has failed 3 times: it timed out after 3s");
        site.with("a", |run| run.retry()).await;
        assert_eq!(count(&site.result_after(2, "a").await.unwrap()), 4);
        assert_eq!(site.progress("a").await, "1x2x3x4.");
        Ok(())
    });
}

#[test]
fn a_resume_gives_only_a_refused_task_a_new_key() {
    fn declining(is_refused: u32, attempt: &Attempt) -> Outcome {
        let uses = note(attempt.idempotency_key());
        match (note(key_of(attempt)), is_refused) {
            (1, 0) => Err(Failure::permanent("unknown")),
            (1, _) => Err(Failure::refused("declined")),
            _ => Ok(uses.to_string()),
        }
    }
    on_site(one_task, async |site| {
        site.add_worker(|| Worker::new().blocking(WORK, declining)).await;
        for (key, is_refused, uses) in [("a", 0, "2"), ("b", 1, "1")] {
            site.begin(key, is_refused).await;
            site.result_after(2, key).await.unwrap_err();
            site.with(key, |run| run.resume()).await;
            assert_eq!(site.result_after(2, key).await.unwrap(), uses);
        }
        Ok(())
    });
}

#[test]
fn a_dropped_task_ends_before_the_next_operation_and_a_waiting_one_never_begins() {
    async fn hurried(wf: Workflow, seconds: u32) -> Outcome {
        assert!(wf.timeout("deadline", 5 * SECOND, wf.task("work", WORK, &seconds)).await.is_err());
        wf.step("next", async |_| Ok(note(wf.key()).to_string())).await
    }
    on_site(hurried, async |site| {
        site.add_worker(|| stubborn().slots(1)).await;
        for key in ["a", "b"] {
            site.begin(key, 20).await;
            site.pass(1).await;
        }
        site.result_after(25, "a").await.unwrap();
        assert_eq!(log(), "+a b -a a");
        Ok(())
    });
}

#[test]
fn the_tasks_of_a_killed_worker_begin_elsewhere_within_15_s() {
    on_site(one_task, async |site| {
        site.add_worker(sleeper).await;
        site.begin("a", 30).await;
        site.pass(1).await;
        site.add_worker(sleeper).await;
        site.world.crash("c1");
        site.pass(15).await;
        assert_eq!((log().as_str(), site.queue().await.tasks.unwrap().worker_count), ("+a +a", 1));
        Ok(())
    });
}

#[test]
fn a_draining_worker_finishes_its_tasks_or_returns_them_and_takes_no_others() {
    on_site(one_task, async |site| {
        let first = site.add_worker(sleeper).await;
        for key in ["a", "b"] {
            site.begin(key, 30).await;
            site.pass(1).await;
        }
        first.on("c1", async |worker| worker.drain(Duration::MAX).await).await??;
        assert_eq!((log().as_str(), site.queue().await.tasks.unwrap().worker_count), ("+a -a", 0));
        let second = site.add_worker(sleeper).await;
        site.pass(1).await;
        site.add_worker(sleeper).await;
        assert_eq!(second.on("c2", async |worker| worker.drain(SECOND).await).await?.unwrap_err().tasks, 1);
        assert_eq!(site.result_after(32, "b").await.unwrap(), "2");
        assert_eq!(site.last_entry("b").await.failures, 0);
        Ok(())
    });
}

#[test]
fn a_node_drains_its_own_worker() {
    on_site(one_task, async |site| {
        site.deploy("with a worker").await;
        site.pass(3).await;
        site.begin("a", 4).await;
        site.pass(1).await;
        site.world.shutdown("n1").await;
        site.world.restart("n1");
        assert_eq!(site.result_after(3, "a").await.unwrap(), "1");
        Ok(())
    });
}

#[test]
fn heartbeats_write_nothing() {
    on_site(one_task, async |site| {
        for _ in 0..3 {
            site.add_worker(sleeper).await;
        }
        site.begin("a", 500).await;
        site.pass(10).await;
        let before = site.rows().await;
        site.pass(30).await;
        assert_eq!((site.rows().await, site.queue().await.tasks.unwrap().worker_count), (before, 3));
        Ok(())
    });
}

#[test]
fn a_task_that_outlives_its_failed_saga_does_not_begin_again() {
    async fn kept(wf: Workflow, seconds: u32) -> Outcome {
        let mut work = wf.task("work", WORK, &seconds);
        wf.saga().run(wf.timeout("deadline", 5 * SECOND, &mut work)).await.unwrap_err();
        work.await
    }
    on_site(kept, async |site| {
        site.add_worker(sleeper).await;
        site.begin("a", 20).await;
        let failure = site.result_after(30, "a").await.unwrap_err();
        assert_eq!(
            (failure.message(), log().as_str()),
            ("it was stopped, because its saga has failed", "+a")
        );
        Ok(())
    });
}

#[test]
fn a_waiting_task_is_withdrawn_when_a_new_build_does_not_reach_it() {
    async fn renamed(wf: Workflow, seconds: u32) -> Outcome {
        let (result, ()) =
            tokio::try_join!(wf.task(BUILD.get(), WORK, &seconds), wf.sleep("wake", 10 * SECOND))?;
        Ok(result)
    }
    on_site(renamed, async |site| {
        site.begin("a", 1).await;
        site.pass(1).await;
        site.deploy("second").await;
        assert!(site.after(15, "a").await.is_acceptable);
        assert_eq!(site.queue().await.waiting, 0);
        site.with("a", |run| run.accept()).await;
        site.pass(1).await;
        assert_eq!(site.queue().await.waiting, 1);
        Ok(())
    });
}
