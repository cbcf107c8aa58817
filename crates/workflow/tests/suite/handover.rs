//! Steps that run while their run gets another leader, and what followers see of their attempts.

use std::sync::Arc;

use durable::Store;
use sim::SECOND;
use workflow::{Error, Failure, Progress, Retry, Status, Workflow};

use super::builds::{Site, on_build};
use super::flows::*;

/// One step, which takes as many tenths of a second as the input says and emits each.
async fn talk(wf: Workflow, Outside { ran, .. }: Outside, tenths: u64) -> Outcome {
    let step = wf.step("talk", async |step| {
        let _running = ran.during(wf.key());
        for tenth in 0..tenths {
            tokio::time::sleep(SECOND / 10).await;
            step.emit(&tenth).await?;
        }
        Ok("x".repeat(if wf.key() == "large" { 3 << 20 } else { 1 }))
    });
    Ok(step.retry(Retry::default().fail_after(1)).await?.len().to_string())
}

fn on_cluster<F: Future<Output = sim::Result> + Send + 'static>(
    count: usize,
    test: impl Fn(Site, Ran) -> F + Copy + Send + Sync + 'static,
) {
    let ran = Ran::default();
    on_build(count, declared(&ran, talk, unchecked), move |site| test(site, ran.cleared()));
}

async fn updates(store: Store, key: &str) -> Result<Vec<Progress<u64>>, Error> {
    let (mut updates, mut all) = (run(&store, key).progress(0), Vec::new());
    while let Some((_, update)) = updates.next().await? {
        all.push(update);
    }
    Ok(all)
}

fn one_attempt(tenths: u64) -> Vec<Progress<u64>> {
    let values = (0..tenths).map(|tenth| Progress::Value("talk".to_owned(), tenth));
    values.chain([Progress::Ended("talk".to_owned())]).collect()
}

#[test]
fn a_rolling_restart_repeats_no_step_and_loses_no_progress() {
    on_cluster(3, async |site, ran| {
        let mut keys = Vec::new();
        for node in site.world.members() {
            for key in
                (0..8).map(|nth| format!("{node} {nth}")).chain((node == "n2").then(|| "large".to_owned()))
            {
                keys.push(key.clone());
                site.with(async move |store| run(&store, &key).start(&20).await).await?;
            }
            site.world.run_for(SECOND / 2).await;
            site.world.shutdown(&node).await;
            site.world.restart(&node);
            site.world.run_for(2 * SECOND).await;
        }
        for key in keys {
            assert_eq!(ran.count(&format!("+{key}")), 1, "{key}");
            let (seen, journal) = site
                .with(async move |store| {
                    (updates(store.clone(), &key).await, run(&store, &key).journal().take(9).await)
                })
                .await;
            assert_eq!(seen?, one_attempt(20));
            assert_eq!(journal?[1].1.lost_attempts(), 0);
        }
        assert_eq!(site.result("large").await?, (3 << 20).to_string());
        Ok(())
    });
}

#[test]
fn other_keys_do_not_wait_for_a_step_on_a_stopping_node() {
    on_cluster(3, async |site, ran| {
        site.begin("slow", 20).await;
        let (leader, world) = (site.leader_of("slow").await, site.world.clone());
        let other = if leader == "n1" { "n2" } else { "n1" };
        let meanwhile = async {
            world.run_for(SECOND / 2).await;
            let describe = site.on(other, |app| async move { run(&app, "slow").describe().await });
            assert_eq!(describe.await.unwrap().unwrap().status, Status::Running);
            assert_eq!(ran.all(), ["+slow"]);
        };
        tokio::join!(world.shutdown(&leader), meanwhile);
        assert_eq!(ran.all(), ["+slow", "-slow"]);
        assert_eq!(site.on(other, |app| async move { run(&app, "slow").result().await }).await??, "1");
        Ok(())
    });
}

#[test]
fn the_only_node_finishes_its_steps_before_it_stops_and_begins_no_further_one() {
    async fn twice(wf: Workflow, outside: Outside, _: u64) -> Outcome {
        for name in ["first", "second"] {
            let step = wf.step(name, async |_| {
                let _running = outside.ran.during(name);
                pass(2).await;
                Ok(())
            });
            step.await?;
        }
        Ok(String::new())
    }
    on_strict(twice, defaults, async |site, ran| {
        site.begin("a", 0).await;
        site.world.run_for(SECOND).await;
        site.world.shutdown("n1").await;
        assert_eq!(ran.all(), ["+first", "-first"]);
        site.world.restart("n1");
        site.world.run_for(10 * SECOND).await;
        assert_eq!(ran.all(), ["+first", "-first", "+second", "-second"]);
        assert!(site.journal("a").await.iter().all(|entry| entry.lost_attempts() == 0));
        Ok(())
    });
}

#[tier::slow]
#[test]
fn an_attempt_that_a_crash_or_the_end_of_the_grace_interrupts_is_shown_and_discarded() {
    for is_crash in [true, false] {
        on_strict(talk, unchecked, move |site, ran| async move {
            site.begin("a", 100).await;
            site.world.run_for(SECOND).await;
            if is_crash {
                site.world.crash("n1");
            } else {
                site.world.shutdown("n1").await;
            }
            site.world.restart("n1");
            assert_eq!(site.after(4, "a").await.pending["talk"].lost_attempts(), 1);
            let seen = site.with(async |store| updates(store, "a").await).await?;
            let restarted = seen.iter().position(|update| matches!(update, Progress::Restarted(_))).unwrap();
            assert!(restarted > 0 && seen[restarted + 1..] == one_attempt(100), "{seen:?}");
            let entry = &site.journal("a").await[1];
            assert_eq!((ran.count("+a"), entry.lost_attempts(), entry.failures), (2, 1, 0));
            Ok(())
        });
    }
}

#[tier::slow]
#[test]
fn a_cancellation_or_a_repetition_ends_the_attempt_on_the_old_leader() {
    on_cluster(3, async |site, ran| {
        site.begin("a", 500).await;
        let leader = site.leader_of("a").await;
        let other = if leader == "n1" { "n2" } else { "n1" };
        let meanwhile = async {
            site.world.run_for(SECOND).await;
            site.on(other, |app| async move { run(&app, "a").cancel().await }).await.unwrap().unwrap();
            site.world.run_for(SECOND / 2).await;
            assert_eq!(ran.all(), ["+a", "-a"]);
        };
        tokio::join!(site.world.shutdown(&leader), meanwhile);
        site.world.restart(&leader);
        site.world.run_for(10 * SECOND).await;

        site.begin("b", 500).await;
        site.world.run_for(SECOND).await;
        site.world.partition([site.leader_of("b").await]);
        site.world.run_for(20 * SECOND).await;
        assert_eq!(ran.all()[2..], ["+b", "+b"]);
        site.world.heal();
        site.world.run_for(15 * SECOND).await;
        assert_eq!(ran.all()[2..], ["+b", "+b", "-b"]);
        Ok(())
    });
}

#[test]
fn a_turn_that_is_rolled_back_does_not_repeat_the_step_whose_result_it_had() {
    on_cluster(1, async |site, ran| {
        let slow = async |wf: Workflow, outside: Outside, _| {
            let step = wf.step("slow", async |_| {
                outside.ran.note("slow");
                pass(5).await;
                Ok(String::new())
            });
            step.await
        };
        site.switch_to(Arc::clone(&declared(&ran, slow, defaults))).await;
        site.begin("a", 0).await;
        site.world.limit_disk("n1", 1);
        site.world.run_for(6 * SECOND).await;
        site.world.repair_disk("n1");
        site.world.run_for(10 * SECOND).await;
        assert_eq!(site.result("a").await?, "");
        assert_eq!(ran.all(), ["slow"]);
        Ok(())
    });
}

#[test]
fn followers_tell_failed_attempts_from_the_good_one_and_end_with_the_run() {
    async fn flaky(wf: Workflow, _: Outside, good: u64) -> Outcome {
        let step = wf.step("talk", async |step| {
            step.emit(&step.attempt()).await?;
            if u64::from(step.attempt()) == good { Ok(String::new()) } else { Err(Failure::new("cut")) }
        });
        step.retry(Retry::default().fail_after(2)).await
    }
    with_flows(flaky, defaults, async |store, _| {
        let value = |attempt| Progress::Value("talk".to_owned(), attempt);
        let [failed, ended] = [Progress::Restarted, Progress::Ended].map(|update| update("talk".to_owned()));
        run(&store, "good").start(&2).await?;
        assert_eq!(
            updates(store.clone(), "good").await?,
            [value(1), failed.clone(), value(2), ended.clone()]
        );
        run(&store, "bad").start(&3).await?;
        assert_eq!(updates(store.clone(), "bad").await?, [value(1), failed.clone(), value(2), failed, ended]);
        assert_eq!(run(&store, "bad").progress::<u64>(5).next().await, Ok(None));
        assert_eq!(updates(store, "none").await, Err(Error::NotFound));
        Ok(())
    });
}
