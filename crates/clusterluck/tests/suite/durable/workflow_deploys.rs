//! Workflows whose function or clock changes while they run.

use clusterluck::sim::SECOND;
use clusterluck::workflow::{Progress, Status, Workflow};

use super::flows::*;

#[test]
fn runs_survive_a_deploy_that_adds_removes_and_reorders_steps_and_its_rollback() {
    async fn steps(wf: Workflow, ran: Ran, names: &[&str]) -> Outcome {
        for name in names {
            match name.strip_prefix("await ") {
                Some(signal) => wf.signal(signal).await?,
                None => ran.step(&wf, name).await.map(drop)?,
            }
        }
        Ok(String::new())
    }
    let old =
        |wf, Outside { ran, .. }, _| steps(wf, ran, &["a", "b", "c", "await one", "d", "await two", "e"]);
    on_flows(1, old, defaults, async |site, ran| {
        let old =
            |wf, Outside { ran, .. }, _| steps(wf, ran, &["a", "b", "c", "await one", "d", "await two", "e"]);
        let new =
            |wf, Outside { ran, .. }, _| steps(wf, ran, &["new", "c", "a", "await one", "d", "await two"]);
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        for (build, signal) in [(build(&ran, new, defaults), "one"), (build(&ran, old, defaults), "two")] {
            site.world.run_for(SECOND).await;
            site.switch_to(build).await;
            site.with(async move |store| run(&store, "a").signal(signal, &()).await).await?;
        }
        site.with(async |store| run(&store, "a").result().await).await?;
        assert_eq!(ran.all(), ["a", "b", "c", "new", "d", "e"]);
        Ok(())
    });
}

#[test]
fn a_cancelled_run_compensates_also_if_a_deploy_adds_or_removes_steps() {
    async fn saga(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if is_new {
            ran.step(&wf, "audit").await?;
        }
        ran.step(&wf, "pay").await?;
        let shipped = match (is_new, wf.key()) {
            (true, "early") => ran.step(&wf, "ship").await,
            _ => wf.signal("shipped").await,
        };
        if shipped.is_err() {
            wf.sleep("grace", 10 * SECOND).await?;
            ran.step(&wf, "refund").await?;
        }
        shipped
    }
    on_flows(
        1,
        |wf, Outside { ran, .. }, _| saga(wf, ran, false),
        defaults,
        async |site, ran| {
            for key in ["early", "late"] {
                site.with(async move |store| run(&store, key).start(&0).await).await?;
            }
            site.world.run_for(SECOND).await;
            site.with(async |store| run(&store, "early").cancel().await).await?;
            site.world.run_for(SECOND).await;
            site.switch_to(build(&ran, |wf, Outside { ran, .. }, _| saga(wf, ran, true), defaults)).await;
            site.with(async |store| run(&store, "late").cancel().await).await?;
            site.world.run_for(20 * SECOND).await;
            assert_eq!(
                site.with(async |store| listed(&store, Status::Cancelled).await).await,
                ["early", "late"]
            );
            assert_eq!(ran.all(), ["pay", "pay", "audit", "audit", "refund", "refund"]);
            Ok(())
        },
    );
}

#[test]
fn sleeps_that_began_while_the_clock_was_a_year_ahead_end_in_time() {
    async fn naps(wf: Workflow, _: Outside, _: u64) -> Outcome {
        tokio::try_join!(wf.sleep("short", 10 * SECOND), wf.sleep("long", 20 * SECOND)).map(|_| String::new())
    }
    on_flows(1, naps, defaults, async |site, _| {
        site.world.set_clock_ahead("n1", 365 * 86_400 * SECOND);
        site.world.run_for(SECOND).await;
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        site.world.run_for(SECOND).await;
        site.world.set_clock_ahead("n1", std::time::Duration::ZERO);
        for (seconds, completed) in [(18, 0), (30, 1)] {
            site.world.run_for(seconds * SECOND).await;
            assert_eq!(
                site.with(async |store| listed(&store, Status::Completed).await).await.len(),
                completed
            );
        }
        Ok(())
    });
}

#[test]
fn a_cancellation_reaches_a_running_child_also_if_a_deploy_adds_a_step_before_it() {
    async fn family(wf: Workflow, Outside { ran, flows, .. }: Outside, depth: u64, is_new: bool) -> Outcome {
        if depth == 0 {
            return wf.signal("never").await;
        }
        if is_new {
            ran.step(&wf, "audit").await?;
        }
        wf.child("child", &flows, &0).await
    }
    let old = |wf, outside, depth| family(wf, outside, depth, false);
    on_flows(1, old, defaults, async |site, ran| {
        site.with(async |store| run(&store, "parent").start(&1).await).await?;
        site.world.run_for(SECOND).await;
        site.switch_to(build(&ran, |wf, outside, depth| family(wf, outside, depth, true), defaults)).await;
        site.with(async |store| run(&store, "parent").cancel().await).await?;
        site.world.run_for(SECOND).await;
        assert_eq!(site.with(async |store| listed(&store, Status::Cancelled).await).await.len(), 2);
        Ok(())
    });
}

#[test]
fn retry_wakes_a_run_whose_wait_a_deploy_has_removed_and_it_gets_the_end_of_a_child_that_it_had_dropped() {
    async fn race(wf: Workflow, Outside { flows, .. }: Outside, is_child: bool, is_new: bool) -> Outcome {
        if is_child {
            return wf.sleep("nap", 2 * SECOND).await.map(|()| "child".to_owned());
        }
        if !is_new {
            tokio::select! {
                _ = wf.child("child", &flows, &1) => unreachable!(),
                _ = wf.sleep("patience", SECOND) => {}
            }
            wf.signal::<()>("approval").await?;
        }
        wf.child("child", &flows, &1).await
    }
    on_flows(
        1,
        |wf, outside, input| race(wf, outside, input == 1, false),
        defaults,
        async |site, ran| {
            site.with(async |store| run(&store, "a").start(&0).await).await?;
            site.world.run_for(5 * SECOND).await;
            site.switch_to(build(&ran, |wf, outside, input| race(wf, outside, input == 1, true), defaults))
                .await;
            assert!(site.with(async |store| run(&store, "a").retry().await).await?, "it was replayed");
            let result =
                site.with(async |store| tokio::time::timeout(SECOND, run(&store, "a").result()).await);
            assert_eq!(result.await??, "child");
            Ok(())
        },
    );
}

#[test]
fn a_step_marks_its_restart_also_if_a_deploy_adds_a_wait_before_it() {
    async fn talk(wf: Workflow, is_new: bool) -> Outcome {
        if is_new {
            wf.sleep("breath", SECOND).await?;
        }
        let talk = wf.step("talk", |step| async move {
            step.emit(&is_new).await?;
            if is_new { Ok(String::new()) } else { std::future::pending().await }
        });
        talk.await
    }
    on_flows(
        1,
        |wf, _, _| talk(wf, false),
        defaults,
        async |site, ran| {
            site.with(async |store| run(&store, "a").start(&0).await).await?;
            site.world.run_for(SECOND).await;
            site.switch_to(build(&ran, |wf, _, _| talk(wf, true), defaults)).await;
            site.with(async |store| {
                let (mut follower, name) = (run(&store, "a").follow::<bool>(0), || "talk".to_owned());
                for progress in [
                    Progress::Value(name(), false),
                    Progress::Restarted(name()),
                    Progress::Value(name(), true),
                    Progress::Ended(name()),
                ] {
                    assert_eq!(follower.next().await.unwrap().1, progress);
                }
            })
            .await;
            Ok(())
        },
    );
}
