//! Blame follows evidence: sick workers, bad machines, and outages.

use clusterluck::sim::SECOND;
use worker::{Failure, Worker};
use workflow::{Retry, WorkerSummary, Workflow};

use super::site::*;

/// It notes `!key`, and fails after a second, until the test notes `repaired`.
fn sick() -> Worker {
    Worker::new().name("sick:1").slots(8).task(WORK, async |seconds, attempt| {
        if count("repaired") > 0 {
            return sleep(seconds, attempt).await;
        }
        note(&format!("!{}", key_of(&attempt)));
        pass(1).await;
        Err(Failure::new("no space left on device"))
    })
}

async fn summary_of_sick(site: &Site) -> WorkerSummary {
    site.queue().await.tasks.unwrap().workers.into_iter().find(|worker| worker.name == "sick:1").unwrap()
}

#[test]
fn a_retry_goes_to_another_worker_although_that_is_busier_and_has_the_same_name() {
    on_site(one_task, async |site| {
        site.add_worker(|| sleeper().name("sick:1").slots(2)).await;
        site.begin("long", 100).await;
        site.pass(4).await;
        site.add_worker(sick).await;
        site.pass(1).await;
        site.begin("a", 0).await;
        site.pass(5).await;
        assert_eq!(log(), "+long !a +a -a");
        Ok(())
    });
}

#[test]
fn the_last_attempt_waits_for_a_worker_that_has_not_failed_and_other_tasks_pass_it() {
    async fn thrice(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).retry(Retry::default().fail_after(3)).await
    }
    on_site(thrice, async |site| {
        site.add_worker(sleeper).await;
        site.begin("long", 30).await;
        site.pass(1).await;
        site.add_worker(sick).await;
        for key in ["a", "b"] {
            site.begin(key, 0).await;
            site.pass(10).await;
        }
        let rows = site.rows().await;
        site.pass(5).await;
        assert_eq!(site.rows().await, rows, "the polls of the idle worker write nothing");
        site.result_after(10, "b").await.unwrap();
        assert_eq!(log(), "+long !a !a !b !b -long +a -a +b -b");
        Ok(())
    });
}

#[test]
fn a_worker_whose_failures_others_complete_gets_one_task_at_a_time_until_it_succeeds_or_is_alone() {
    on_site(one_task, async |site| {
        site.add_worker(sick).await;
        for key in ["a", "b", "c"] {
            site.begin(key, 0).await;
        }
        site.pass(4).await;
        assert!(!summary_of_sick(&site).await.is_on_probation);
        site.add_worker(sleeper).await;
        site.pass(30).await;
        let summary = summary_of_sick(&site).await;
        assert!(summary.is_on_probation && summary.failed >= 6 && summary.succeeded == 0, "{summary:?}");

        note("repaired");
        for key in ["d", "e", "f", "g"] {
            site.begin(key, 20).await;
        }
        site.pass(1).await;
        assert_eq!(summary_of_sick(&site).await.running, 1);
        site.world.kill("c2");
        site.pass(7).await;
        assert_eq!(summary_of_sick(&site).await.running, 3);
        site.world.restart("c2");
        site.pass(15).await;
        assert!(!summary_of_sick(&site).await.is_on_probation);
        Ok(())
    });
}

#[test]
fn no_number_of_retries_that_wait_for_a_busy_worker_holds_up_a_new_task() {
    async fn twice(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).retry(Retry::default().fail_after(2)).await
    }
    on_site(twice, async |site| {
        site.add_worker(sleeper).await;
        site.begin("long", 55).await;
        site.pass(1).await;
        site.add_worker(|| sick().slots(70)).await;
        for key in 0..70 {
            site.begin(&key.to_string(), 0).await;
        }
        site.pass(4).await;
        note("repaired");
        site.begin("new", 0).await;
        site.result_after(3, "new").await.unwrap();
        assert_eq!(site.queue().await.waiting, 70);
        Ok(())
    });
}

#[test]
fn the_only_attempt_of_a_task_avoids_a_worker_that_keeps_failing() {
    async fn once(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).at_most_once().await
    }
    on_site(once, async |site| {
        site.add_worker(|| sleeper().slots(8)).await;
        site.add_worker(sick).await;
        for key in 0..8 {
            site.begin(&key.to_string(), 30).await;
            site.pass(2).await;
        }
        assert_eq!(summary_of_sick(&site).await.failed, 3);
        Ok(())
    });
}

#[test]
fn an_excluded_machine_gets_no_tasks_also_after_restarts() {
    on_site(one_task, async |site| {
        site.add_worker(|| sleeper().name(format!("gpu:{}", note("started")))).await;
        site.pass(1).await;
        site.nodes.on("n1", async |node| node.get(WORK).exclude_worker("gup").await).await?.unwrap_err();
        site.nodes.on("n1", async |node| node.get(WORK).exclude_worker("gpu").await).await??;
        site.begin("a", 0).await;
        site.deploy("first").await;
        site.restart("c1");
        site.pass(15).await;
        assert_eq!((count("+a"), site.queue().await.tasks.unwrap().slots), (0, 0));
        site.nodes.on("n1", async |node| node.get(WORK).include_worker("gpu").await).await??;
        site.result_after(1, "a").await.unwrap();
        Ok(())
    });
}

#[test]
fn the_deaths_of_one_machine_hold_no_task_back() {
    on_site(one_task, async |site| {
        site.add_worker(sleeper).await;
        site.begin("long", 85).await;
        site.pass(1).await;
        site.add_worker(|| sleeper().name(format!("bad:{}", note("started")))).await;
        site.begin("a", 25).await;
        for _ in 0..4 {
            site.pass(20).await;
            site.restart("c2");
        }
        assert_eq!(site.result_after(40, "a").await.unwrap(), "3");
        Ok(())
    });
}

async fn long_step(wf: Workflow, seconds: u32) -> Outcome {
    let step = wf.step("work", async |_| {
        let nth = note("+a");
        pass(seconds).await;
        Ok(nth.to_string())
    });
    step.timeout(600 * SECOND).await
}

/// Kills all nodes during each of the first four attempts.
async fn outlasts_outages(site: Site) -> clusterluck::sim::Result {
    site.begin("a", 3).await;
    for attempt in 1..=5 {
        let began = site.world.elapsed();
        while count("+a") < attempt {
            assert!(site.world.elapsed() < began + 60 * SECOND, "{:?}", site.after(0, "a").await);
            site.pass(1).await;
        }
        for node in site.nodes.names().iter().filter(|_| attempt < 5) {
            site.restart(node);
        }
    }
    assert_eq!(site.result_after(5, "a").await.unwrap(), "5");
    Ok(())
}

#[test]
fn outages_of_several_nodes_hold_no_step_back() {
    on_cluster(3, "first", long_step, outlasts_outages);
}

#[test]
fn outages_of_several_nodes_hold_back_no_task_of_their_own_workers() {
    on_cluster(3, "with a worker", one_task, outlasts_outages);
}
