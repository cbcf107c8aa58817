//! Workflows whose function or clock changes while they run.

use std::collections::HashSet;
use std::sync::Arc;

use durable::Store;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Error, Failure, Kind, Progress, Status, Workflow, Workflows};

use super::builds::{Build, on_build};
use super::flows::*;

#[test]
fn lenient_runs_survive_a_deploy_that_adds_removes_and_reorders_steps_and_its_rollback() {
    async fn steps(wf: Workflow, ran: Ran, names: &[&str]) -> Outcome {
        for name in names {
            match name.strip_prefix("await ") {
                Some(signal) => wf.receive(Signal::named(signal.to_owned().leak())).await?,
                None => ran.step(&wf, name).await.map(drop)?,
            }
        }
        Ok(String::new())
    }
    let old =
        |wf, Outside { ran, .. }, _| steps(wf, ran, &["a", "b", "c", "await one", "d", "await two", "e"]);
    on_flows(1, old, Flow::lenient, async |site, ran| {
        let old =
            |wf, Outside { ran, .. }, _| steps(wf, ran, &["a", "b", "c", "await one", "d", "await two", "e"]);
        let new =
            |wf, Outside { ran, .. }, _| steps(wf, ran, &["new", "c", "a", "await one", "d", "await two"]);
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        for (build, signal) in
            [(declared(&ran, new, defaults), "one"), (declared(&ran, old, defaults), "two")]
        {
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
            ran.step(&wf, "audit").added().await?;
        }
        ran.step(&wf, "pay").await?;
        let shipped = match (is_new, wf.key()) {
            (true, "early") => ran.step(&wf, "ship").await,
            _ => wf.receive(Signal::named("shipped")).await,
        };
        if shipped.is_err() {
            wf.uncancellable(wf.sleep("grace", 10 * SECOND)).await?;
            ran.step(&wf, "refund").uncancellable().await?;
        }
        shipped
    }
    for settings in [defaults, Flow::lenient] {
        on_flows(
            1,
            |wf, Outside { ran, .. }, _| saga(wf, ran, false),
            settings,
            async |site, ran| {
                for key in ["early", "late"] {
                    site.with(async move |store| run(&store, key).start(&0).await).await?;
                }
                site.world.run_for(SECOND).await;
                site.with(async |store| run(&store, "early").cancel().await).await?;
                site.world.run_for(SECOND).await;
                site.switch_to(declared(&ran, |wf, Outside { ran, .. }, _| saga(wf, ran, true), defaults))
                    .await;
                site.with(async |store| run(&store, "late").cancel().await).await?;
                // The new build has replaced its wait.
                let early = site.after(15, "early").await;
                assert_eq!(early.is_strict(), early.status == Status::Paused);
                if early.is_strict() {
                    site.accept("early").await;
                }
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
}

#[test]
fn a_cancellation_passes_by_all_the_steps_that_a_deploy_has_added_before_a_recorded_one() {
    async fn saga(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if is_new {
            ran.step(&wf, "first").added().await?;
            // The run leaves memory until the retry.
            wf.step("flaky", async |_| if ran.note("flaky") > 1 { Ok(()) } else { Err("down".into()) })
                .added()
                .await?;
            ran.step(&wf, "third").added().await?;
        }
        ran.step(&wf, "pay").await?;
        let shipped = wf.receive(Signal::named("shipped")).await;
        ran.step(&wf, "refund").uncancellable().await?;
        shipped
    }
    let old = |wf, Outside { ran, .. }, _| saga(wf, ran, false);
    for settings in [defaults, Flow::lenient] {
        on_flows(1, old, settings, async |site, ran| {
            site.with(async |store| run(&store, "a").start(&0).await).await?;
            site.world.run_for(SECOND).await;
            site.switch_to(declared(&ran, |wf, Outside { ran, .. }, _| saga(wf, ran, true), defaults)).await;
            site.with(async |store| run(&store, "a").cancel().await).await?;
            site.world.run_for(5 * SECOND).await;
            assert_eq!(site.with(async |store| listed(&store, Status::Cancelled).await).await, ["a"]);
            assert_eq!(ran.all(), ["pay", "first", "flaky", "flaky", "third", "refund"]);
            Ok(())
        });
    }
}

#[test]
fn after_a_deploy_has_removed_the_last_step_of_a_lenient_run_a_wait_makes_steps_cancellable_again() {
    async fn order(wf: Workflow, ran: Ran, is_new: bool) -> Outcome {
        if is_new {
            wf.sleep("breath", SECOND).await?;
        } else {
            ran.step(&wf, "reserve").await?;
        }
        wf.step("charge", async |_| Err("down".into())).await
    }
    let old = |wf, Outside { ran, .. }, _| order(wf, ran, false);
    on_flows(1, old, Flow::lenient, async |site, ran| {
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        site.world.run_for(SECOND).await;
        site.switch_to(declared(&ran, |wf, Outside { ran, .. }, _| order(wf, ran, true), defaults)).await;
        site.world.run_for(10 * SECOND).await;
        site.with(async |store| run(&store, "a").cancel().await).await?;
        site.world.run_for(SECOND).await;
        let summary = site.after(0, "a").await;
        assert_eq!(summary.status, Status::Cancelled, "{summary:?}");
        Ok(())
    });
}

/// A loop that restarts at each signal.
fn endless<I: Serialize + DeserializeOwned + Send + Sync + 'static>() -> Build {
    async fn round<I: Serialize + DeserializeOwned + Sync>(wf: Workflow, input: I) -> Result<(), Failure> {
        wf.receive(Signal::<()>::named("next")).await?;
        wf.restart(&input).await
    }
    Arc::new(|app| {
        Ok(workflow::names::Flow::named("flows").declare(&app.member, Kind::new(round::<I>)).map(drop)?)
    })
}

async fn start<I: Serialize + DeserializeOwned>(store: Store, input: I) -> Result<bool, Error> {
    let start = Workflows::<I, ()>::new(&store, "flows").key("a").start(&input);
    start.await
}

#[test]
fn a_start_is_safe_to_repeat_after_a_restart_and_a_deploy_that_adds_a_field_to_the_input() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        size: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        size: u8,
        colour: Option<u8>,
    }
    on_build(1, endless::<Old>(), async |site| {
        assert!(site.with(|store| start(store, Old { size: 1 })).await?);
        site.with(async |store| run(&store, "a").send(Signal::named("next"), &()).await).await?;
        site.world.run_for(SECOND).await;
        site.switch_to(endless::<New>()).await;
        assert_eq!(site.with(async |store| run(&store, "a").describe().await).await?.restarts, 1);
        for (colour, expected) in [(None, Ok(false)), (Some(2), Err(Error::InputDiffers))] {
            assert_eq!(site.with(move |store| start(store, New { size: 1, colour })).await, expected);
        }
        Ok(())
    });
}

#[test]
fn the_same_bytes_are_the_same_input_even_if_its_type_reorders_them() {
    on_build(1, endless::<HashSet<u8>>(), async |site| {
        for is_new in [true, false] {
            assert_eq!(site.with(|store| start(store, Vec::from_iter(0..20_u8))).await, Ok(is_new));
        }
        Ok(())
    });
}

#[test]
fn the_earlier_deadline_wins_after_an_outage_that_outlasts_both() {
    async fn race(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let later = wf.now("now").await + 30 * SECOND;
        let race = async {
            tokio::select! {
                _ = wf.sleep("earlier", 20 * SECOND) => "earlier",
                _ = wf.sleep_until("later", later) => "later",
            }
        };
        Ok(tokio::join!(wf.sleep("first", 10 * SECOND), race).1.to_owned())
    }
    on_flows(1, race, defaults, async |site, _| {
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        site.world.run_for(SECOND).await;
        site.world.kill("n1");
        site.world.run_for(40 * SECOND).await;
        site.restart().await;
        assert_eq!(site.with(async |store| run(&store, "a").result().await).await?, "earlier");
        Ok(())
    });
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
            return wf.receive(Signal::named("never")).await;
        }
        if is_new {
            ran.step(&wf, "audit").added().await?;
        }
        wf.child("child", &flows, &0).await
    }
    let old = |wf, outside, depth| family(wf, outside, depth, false);
    on_flows(1, old, defaults, async |site, ran| {
        site.with(async |store| run(&store, "parent").start(&1).await).await?;
        site.world.run_for(SECOND).await;
        site.switch_to(declared(&ran, |wf, outside, depth| family(wf, outside, depth, true), defaults)).await;
        site.with(async |store| run(&store, "parent").cancel().await).await?;
        site.world.run_for(SECOND).await;
        assert_eq!(site.with(async |store| listed(&store, Status::Cancelled).await).await.len(), 2);
        Ok(())
    });
}

#[test]
fn retry_wakes_a_lenient_run_whose_wait_a_deploy_has_removed_and_it_gets_the_end_of_a_child_that_it_had_dropped()
 {
    async fn race(wf: Workflow, Outside { flows, .. }: Outside, is_child: bool, is_new: bool) -> Outcome {
        if is_child {
            return wf.sleep("nap", 2 * SECOND).await.map(|()| "child".to_owned());
        }
        if !is_new {
            tokio::select! {
                _ = wf.child("child", &flows, &1) => unreachable!(),
                _ = wf.sleep("patience", SECOND) => {}
            }
            wf.receive(Signal::<()>::named("approval")).await?;
        }
        wf.child("child", &flows, &1).await
    }
    on_flows(
        1,
        |wf, outside, input| race(wf, outside, input == 1, false),
        Flow::lenient,
        async |site, ran| {
            site.with(async |store| run(&store, "a").start(&0).await).await?;
            site.world.run_for(5 * SECOND).await;
            site.switch_to(declared(
                &ran,
                |wf, outside, input| race(wf, outside, input == 1, true),
                defaults,
            ))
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
            site.switch_to(declared(&ran, |wf, _, _| talk(wf, true), defaults)).await;
            assert!(site.after(1, "a").await.is_acceptable && site.accept("a").await);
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
