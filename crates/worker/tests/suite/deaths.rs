//! Steps and tasks that end their process, and the others that die with them.

use clusterluck::sim::SECOND;
use worker::{Task, Worker};
use workflow::{Status, Workflow};

use super::site::*;

/// With 0 seconds it asks for the end of its process, after 2 s.
async fn risky(seconds: u32) -> Outcome {
    note("began");
    if seconds == 0 {
        pass(2).await;
        note("abort");
        std::future::pending::<()>().await;
    }
    pass(seconds).await;
    Ok(String::new())
}

/// Each execution records results beside its risky step.
async fn busy(wf: Workflow, seconds: u32) -> Outcome {
    let reports = async {
        for _ in 0..if seconds == 0 { 200 } else { 0 } {
            wf.sleep("pause", SECOND).await?;
        }
        Ok(())
    };
    let work = wf.step("work", async |step| {
        step.emit(&()).await?;
        risky(seconds).await
    });
    Ok(tokio::try_join!(work.timeout(7_200 * SECOND), reports)?.0)
}

/// It records nothing between two deaths.
async fn quiet(wf: Workflow, seconds: u32) -> Outcome {
    wf.step("work", |_| risky(seconds)).timeout(7_200 * SECOND).await
}

fn risky_worker() -> Worker {
    Worker::new().slots(8).task(WORK, |seconds, _| risky(seconds))
}

/// Kills and restarts the machine at each request. Returns how often.
async fn supervise(site: &Site, machine: &str, seconds: u32) -> usize {
    let mut deaths = 0;
    for _ in 0..4 * seconds {
        let before = count("abort");
        site.world.run_for(SECOND / 4).await;
        if count("abort") > before {
            site.restart(machine);
            deaths += 1;
        }
    }
    deaths
}

async fn only_the_cause_is_held_back(site: &Site, machine: &str) {
    // Some end within their trials, and some outlast them.
    let runs = [("a", 60), ("b", 3), ("deadly", 0), ("e", 4), ("f", 60)];
    for (key, seconds) in runs {
        site.begin(key, seconds).await;
    }
    assert_eq!(supervise(site, machine, 220).await, 3);
    for (key, seconds) in runs {
        assert_eq!(
            site.after(0, key).await.status,
            if seconds == 0 { Status::Paused } else { Status::Completed },
            "{key}"
        );
    }
    site.deploy("first").await;
    assert_eq!(supervise(site, machine, 20).await, 0, "a restart is no deploy");
    assert_paused(&site.after(0, "deadly").await, "`work` is held back, because 3 processes have died");

    site.with("deadly", |run| run.retry()).await;
    assert_eq!(supervise(site, machine, 30).await, 1);
    BUILD.set("second");
    site.restart("n1");
    assert_eq!(supervise(site, machine, 30).await, 1);
    site.with("deadly", |run| run.cancel()).await;
    assert!(site.result_after(2, "deadly").await.unwrap_err().is_cancelled());
}

#[test]
fn a_step_is_held_back_after_three_deaths_and_the_others_go_on() {
    on_site(busy, async |site| {
        only_the_cause_is_held_back(&site, "n1").await;
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_task_is_held_back_after_three_deaths_and_the_others_go_on() {
    on_site(one_task, async |site| {
        site.add_worker(risky_worker).await;
        only_the_cause_is_held_back(&site, "c1").await;
        Ok(())
    });
}

#[test]
fn graceful_stops_hold_no_step_back() {
    on_site(busy, async |site| {
        site.begin("a", 30).await;
        for _ in 0..4 {
            site.pass(3).await;
            site.world.shutdown("n1").await;
            site.world.restart("n1");
        }
        site.result_after(40, "a").await.unwrap();
        assert_eq!(count("began"), 5);
        Ok(())
    });
}

#[test]
fn workers_that_are_killed_while_they_drain_hold_no_task_back() {
    on_site(one_task, async |site| {
        let workers = site.add_worker(risky_worker).await;
        site.begin("a", 30).await;
        for _ in 0..4 {
            site.pass(15).await;
            workers
                .on("c1", async |worker| tokio::time::timeout(SECOND, worker.drain(60 * SECOND)).await)
                .await?
                .unwrap_err();
            site.restart("c1");
        }
        site.result_after(45, "a").await.unwrap();
        assert_eq!(count("began"), 5);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn after_two_power_failures_many_long_steps_do_not_run_one_by_one() {
    on_site(busy, async |site| {
        for key in 0..60 {
            site.begin(&key.to_string(), 5_000).await;
        }
        for _ in 0..2 {
            site.pass(20).await;
            site.restart("n1");
        }
        site.pass(20).await;
        assert_eq!(count("began"), 2 * 60 + 1);
        site.pass(620).await;
        assert_eq!(count("began"), 3 * 60);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn each_of_several_deadly_steps_is_held_back() {
    on_site(quiet, async |site| {
        let keys = ["a", "b", "c", "d", "e", "f", "g"];
        for key in keys {
            site.begin(key, 0).await;
        }
        assert_eq!(supervise(&site, "n1", 120).await, 2 + keys.len());
        for key in keys {
            assert_paused(&site.after(0, key).await, "is held back");
        }
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_task_that_has_had_an_earlier_crash_is_not_blamed_for_later_ones() {
    on_site(one_task, async |site| {
        site.add_worker(risky_worker).await;
        site.begin("innocent", 300).await;
        site.pass(1).await;
        site.restart("c1");
        site.pass(15).await;
        for (key, seconds) in [("first", 150), ("second", 300)] {
            site.begin(key, 0).await;
            assert_eq!(supervise(&site, "c1", seconds).await, 3);
        }
        site.result_after(400, "innocent").await.unwrap();
        Ok(())
    });
}

const PAUSES: u32 = 1;

async fn unless_paused(wf: Workflow, seconds: u32, is_task: bool) -> Outcome {
    match seconds {
        PAUSES => wf.task("work", Task::named("undeclared"), &()).await,
        _ if is_task => one_task(wf, seconds).await,
        _ => quiet(wf, seconds).await,
    }
}

async fn a_newcomer_takes_the_blame_back(site: &Site, machine: &str) {
    site.deploy("with another kind").await;
    // They fill more than a page of the paused runs.
    for key in 0..70 {
        site.begin(&key.to_string(), PAUSES).await;
    }
    site.begin("innocent", 100).await;
    for _ in 0..2 {
        site.pass(20).await;
        site.restart(machine);
    }
    site.pass(20).await;
    assert_eq!(count("began"), 3);
    site.nodes.on("n1", async |node| node.get(OTHERS).key("deadly").start(&0).await).await.unwrap().unwrap();
    while supervise(site, machine, 1).await == 0 {}
    assert_eq!(supervise(site, machine, 200).await, 2);

    site.result_after(0, "innocent").await.unwrap();
    assert_eq!(site.last_entry("innocent").await.lost_attempts(), 3);
}

#[tier::slow]
#[test]
fn a_step_or_task_goes_on_although_a_new_bad_input_has_ended_its_trial() {
    on_site(
        |wf, seconds| unless_paused(wf, seconds, false),
        async |site| {
            a_newcomer_takes_the_blame_back(&site, "n1").await;
            Ok(())
        },
    );
    on_site(
        |wf, seconds| unless_paused(wf, seconds, true),
        async |site| {
            site.add_worker(risky_worker).await;
            a_newcomer_takes_the_blame_back(&site, "c1").await;
            Ok(())
        },
    );
}

#[tier::slow]
#[test]
fn a_task_does_not_wait_for_its_trial_beside_an_idle_worker() {
    on_site(one_task, async |site| {
        site.add_worker(risky_worker).await;
        for key in ["a", "b", "c"] {
            site.begin(key, 1_000).await;
        }
        for _ in 0..2 {
            site.pass(100).await;
            site.restart("c1");
        }
        for trials in 1..=3 {
            site.pass(20).await;
            assert_eq!(count("began"), 6 + trials);
            site.add_worker(risky_worker).await;
        }
        let pending = &site.after(0, "c").await.pending["work"];
        assert_eq!((pending.lost_attempts(), pending.failures), (2, 0));
        assert!(pending.last_error.as_ref().unwrap().contains("takes turns"));
        Ok(())
    });
}
