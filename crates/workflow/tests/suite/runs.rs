//! Workflows: what each operation promises.

use std::time::Duration;

use durable::Schedule;
use sim::SECOND;
use tokio::time::Instant;
use workflow::names::Signal;
use workflow::{Error, Failure, Progress, Retry, Sort, Status, Workflow};

use super::builds::{Site, shards};
use super::flows::*;
use super::one_seed::in_a_world;

#[test]
fn a_run_waits_without_memory_and_no_recorded_step_runs_again_after_a_crash() {
    async fn order(wf: Workflow, Outside { ran, .. }: Outside, cents: u64) -> Outcome {
        let (paid, reserved) = tokio::try_join!(ran.step(&wf, "pay"), ran.step(&wf, "reserve"))?;
        let (luck, placed) = (wf.random("luck").await, wf.now("placed").await);
        wf.set_label("awaiting shipment");
        let end = tokio::select! {
            parcel = wf.receive(Signal::<String>::named("shipped")) => parcel?,
            expired = wf.sleep_until("deadline", placed + 100 * SECOND) => expired.map(|()| "expired".to_owned())?,
        };
        let same = wf.step("keep", |_| async { Ok(luck) }).await? == luck;
        Ok(format!("{paid} {cents} {reserved} {end} {same}"))
    }
    on_flows(1, order, defaults, async |site, ran| {
        site.with(async |store| {
            assert!(run(&store, "a").start(&5).await? && run(&store, "b").start(&6).await?);
            assert!(!run(&store, "a").start(&5).await?);
            pass(3).await;
            assert_eq!(listed(&store, Status::Waiting).await, ["a", "b"]);
            assert_eq!(flows(&store).labelled("awaiting shipment").take(9).await?.len(), 2);
            assert_eq!(store.status().unwrap().counts.active_keys, 0);
            let pending = run(&store, "a").describe().await?.pending;
            assert!(pending["shipped"].sort == Sort::Wait && pending["deadline"].due_ms.is_some());
            sim::Result::Ok(())
        })
        .await?;
        site.restart().await;
        site.with(async |store| {
            run(&store, "a").send(Signal::named("shipped"), &"parcel".to_owned()).await?;
            assert_eq!(run(&store, "a").result().await?, "pay 5 reserve parcel true");
            assert_eq!(run(&store, "b").result().await?, "pay 6 reserve expired true");
            let summary = run(&store, "b").describe().await?;
            assert!((100_000..101_000).contains(&(summary.ended_ms.unwrap() - summary.started_ms)));
            assert!(flows(&store).labelled("awaiting shipment").take(9).await?.is_empty());
            let journal = run(&store, "a").journal().take(99).await?;
            let mut names = Vec::from_iter(journal.iter().map(|(_, entry)| entry.name.as_str()));
            names[1..3].sort_unstable();
            assert_eq!(names, ["input", "pay", "reserve", "luck", "placed", "shipped", "keep"]);
            sim::Result::Ok(())
        })
        .await?;
        assert_eq!(ran.all().len(), 4);
        Ok(())
    });
}

#[test]
fn a_step_is_retried_under_one_idempotency_key_as_its_failure_and_its_policy_say() {
    async fn flaky(wf: Workflow, Outside { ran, .. }: Outside, case: u64) -> Outcome {
        let ran = &ran;
        let step = wf.step("flaky", |step| async move {
            ran.note(step.idempotency_key());
            match (case, step.attempt()) {
                (0, 1) => Err("down".into()),
                (0, 2) => std::future::pending().await,
                (0, 3) => Err(Failure::new("later").retry_after(50 * SECOND)),
                (0, attempt) => Ok(format!("attempt {attempt}")),
                (1, _) => Err(Failure::permanent("declined")),
                (_, attempt) => Err(format!("down {attempt}").into()),
            }
        });
        step.timeout(5 * SECOND).retry(Retry::default().fail_after(4)).await
    }
    with_flows(flaky, defaults, async |store, ran| {
        let began = Instant::now();
        assert_eq!(run(&store, "a").execute(&0).await?, "attempt 4");
        assert!((57..59).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
        let (_, entry) = run(&store, "a").journal().rev().next().await?.unwrap();
        assert_eq!((entry.failures, entry.last_error.as_deref()), (3, Some("later")));
        assert_eq!(run(&store, "b").execute(&1).await, Err(Error::Failed(Failure::new("declined"))));
        assert_eq!(run(&store, "c").execute(&2).await, Err(Error::Failed(Failure::new("down 4"))));
        assert_eq!(listed(&store, Status::Failed).await, ["b", "c"]);
        assert!(ran.all().chunk_by(PartialEq::eq).map(<[_]>::len).eq([4, 1, 4]), "{:?}", ran.all());

        run(&store, "d").start(&0).await?;
        pass(20).await;
        assert_eq!(listed(&store, Status::Retrying).await, ["d"]);
        assert!(run(&store, "d").retry().await?);
        tokio::time::timeout(SECOND, run(&store, "d").result()).await??;
        Ok(())
    });
}

#[test]
fn a_new_leader_continues_a_step_at_once_and_followers_see_that_it_began_again() {
    async fn talk(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let ran = &ran;
        wf.step("talk", |step| async move {
            let nth = ran.note("talk");
            step.emit(&nth).await?;
            pass(if nth == 1 { 50 } else { 0 }).await;
            Ok(nth.to_string())
        })
        .await
    }
    on_flows(3, talk, defaults, async |site, ran| {
        site.world.run_for(3 * SECOND).await;
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        let leader = site
            .with(async |store| store.kind::<()>("workflow:flows").key("a").inspect().await)
            .await?
            .leader;
        site.world.run_for(3 * SECOND).await;
        site.world.kill(leader.as_str());
        site.world.run_for(SECOND * 3 / 2).await;
        assert_eq!(ran.all().len(), 2, "nobody has asked for the run");
        let other = site.world.members().into_iter().find(|node| node != leader.as_str()).unwrap();
        site.on(&other, async |app| {
            let (mut follower, name) = (run(&app.store, "a").follow::<u8>(0), || "talk".to_owned());
            for progress in [
                Progress::Value(name(), 1),
                Progress::Restarted(name()),
                Progress::Value(name(), 2),
                Progress::Ended(name()),
            ] {
                assert_eq!(follower.next().await.unwrap().1, progress);
            }
        })
        .await?;
        Ok(())
    });
}

#[test]
fn a_deposed_leader_begins_no_step_on_a_result_that_is_not_committed() {
    async fn two(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let ran = &ran;
        let first = wf.step("first", |_| async move {
            let nth = ran.note("first");
            tokio::time::sleep(SECOND).await;
            Ok(nth)
        });
        let first = first.await?;
        wf.step("second", |_| async move { Ok(ran.note(&format!("second after {first}")).to_string()) }).await
    }
    on_flows(3, two, defaults, async |site, ran| {
        site.world.run_for(3 * SECOND).await;
        let leader = site
            .with(async |store| store.kind::<()>("workflow:flows").key("a").inspect().await)
            .await?
            .leader;
        site.with(async |store| run(&store, "a").start(&0).await).await?;
        site.world.run_for(SECOND - SECOND / 20).await;
        site.world.partition([leader.as_str()]);
        site.world.run_for(10 * SECOND).await;
        assert_eq!(ran.all(), ["first", "first", "second after 2"]);
        Ok(())
    });
}

#[test]
fn a_transaction_takes_effect_once_whenever_an_outage_of_a_week_begins() {
    async fn transfer(wf: Workflow, Outside { counters, .. }: Outside, _: u64) -> Outcome {
        let all = Vec::from_iter(["a", "b", "c", "~d"].map(|key| counters.key(key).add(1)));
        let totals = wf.atomically("all", all).await??;
        let refused = wf.call("refused", counters.key("a").take(99)).await?;
        Ok(format!("{} {}", totals[0], refused.unwrap_err()))
    }
    in_a_world(|world| async move {
        let site =
            Site::start(&world, 1, (declared(&Ran::default(), transfer, defaults), shards(4)), None).await?;
        let mut interrupted = 0;
        for round in 1..=12_u32 {
            site.with(async move |store| run(&store, &round.to_string()).start(&0).await).await?;
            world.run_for(Duration::from_micros(400) * (round - 1)).await;
            world.crash("n1");
            // That is all that a process can see of the time before its start.
            world.set_clock_ahead("n1", round * 7 * 86_400 * SECOND);
            site.restart().await;
            let (result, summary, journal) = site
                .with(async move |store| {
                    let run = run(&store, &round.to_string());
                    (run.result().await, run.describe().await, run.journal().take(9).await)
                })
                .await;
            assert_eq!(result?, format!("{round} too little"));
            let is_late = |ms: u64| ms > summary.as_ref().unwrap().started_ms + 86_400_000;
            interrupted |= 1 << journal?.iter().filter(|(_, entry)| is_late(entry.ended_ms)).count();
        }
        assert_eq!(
            interrupted & 0b110,
            0b110,
            "outages began before the transaction's commit, and just after it"
        );
        assert_eq!(site.with(async |store| counter(&store, "~d").add(0).await).await?, 12);
        Ok(())
    });
}

#[test]
fn a_cancellation_fails_what_the_run_waits_for_and_reaches_its_child() {
    async fn saga(wf: Workflow, Outside { ran, flows, counters }: Outside, depth: u64) -> Outcome {
        let waited = match depth {
            0 => wf
                .call("slow", counters.key(if wf.key() == "ended" { "c" } else { "a" }).add_slowly(5))
                .await
                .map(|()| String::new()),
            1 => wf.child("child", &flows, &0).await,
            _ => wf
                .call("firm", counters.key("b").add_slowly(5))
                .uncancellable()
                .await
                .and(wf.receive(Signal::named("never")).await),
        };
        ran.step(&wf, &format!("undo {depth}")).uncancellable().await?;
        waited
    }
    with_flows(saga, defaults, async |store, ran| {
        for (key, depth) in [("parent", 1), ("firm", 2), ("ended", 0)] {
            run(&store, key).start(&depth).await?;
        }
        pass(1).await;
        assert!(run(&store, "parent").cancel().await? && run(&store, "firm").cancel().await?);
        assert!(!run(&store, "firm").cancel().await? && run(&store, "ended").terminate().await?);
        pass(20).await;
        assert_eq!(listed(&store, Status::Cancelled).await.len(), 3);
        assert!(
            matches!(run(&store, "firm").result().await, Err(Error::Failed(failure)) if failure.is_cancelled())
        );
        assert_eq!(run(&store, "ended").cancel().await, Err(Error::Ended(Status::Terminated)));
        assert_eq!(ran.all(), ["undo 0", "undo 1", "undo 2"], "a child ends before its parent");
        for (key, count) in [("a", 0), ("b", 1), ("c", 0)] {
            assert_eq!(counter(&store, key).add(0).await?, count);
        }
        Ok(())
    });
}

#[test]
fn turns_runs_and_schedules_start_and_signal_runs() {
    async fn relay(wf: Workflow, Outside { flows, .. }: Outside, input: u64) -> Outcome {
        match input {
            0 => {
                let heard: String = wf.receive(Signal::named("go")).await?;
                wf.start("start", &flows.key("second"), &1).await?;
                wf.send_to(&flows.key("second"), Signal::named("go"), &format!("{heard}, relayed")).await?;
                let (good, bad) = tokio::join!(wf.child("good", &flows, &2), wf.child("bad", &flows, &3));
                Ok(format!("{}; {}", good?, bad.unwrap_err()))
            }
            1 => wf.receive(Signal::named("go")).await,
            2 => Ok("fine".to_owned()),
            _ => Err("no".into()),
        }
    }
    with_flows(
        relay,
        |kind| kind.retention(100 * SECOND),
        async |store, _| {
            counter(&store, "a").launch("first".into()).await?;
            pass(1).await;
            assert_eq!(run(&store, "first").result().await?, "fine; the child `bad` has failed: no");
            assert_eq!(run(&store, "second").result().await?, "from a turn, relayed");
            pass(101).await;
            assert_eq!(run(&store, "first").describe().await, Err(Error::NotFound));
            assert!(listed(&store, Status::Completed).await.is_empty());

            for is_new in [true, false] {
                assert_eq!(run(&store, "tick").start_on(&Schedule::every(10 * SECOND), &2).await?, is_new);
                pass(18).await;
            }
            run(&store, "tick").cancel().await?;
            pass(30).await;
            let started = listed(&store, Status::Completed).await;
            assert!(
                started.len() == 3 && started[0].starts_with("tick/20") && started[0].ends_with('Z'),
                "{started:?}"
            );
            Ok(())
        },
    );
}

#[test]
fn a_loop_restarts_with_its_unread_signals_and_withdraws_the_sleeps_that_lose() {
    async fn sum(wf: Workflow, _: Outside, mut total: u64) -> Outcome {
        wf.sleep("first", 2 * SECOND).await?;
        for _ in 0..3 {
            tokio::select! {
                digit = wf.receive(Signal::<u64>::named("digit")) => total = total * 10 + digit?,
                _ = wf.sleep("quiet", 10 * SECOND) => return Ok(total.to_string()),
            }
        }
        wf.restart(&total).await
    }
    with_flows(sum, defaults, async |store, _| {
        let run = run(&store, "a");
        run.start(&0).await?;
        for digit in 1..=8 {
            run.send(Signal::named("digit"), &digit).idempotency_key(digit.min(7).to_string()).await.ok();
        }
        pass(12).await;
        run.send(Signal::named("digit"), &9).await?;
        assert_eq!(run.result().await?, "12345679");
        let summary = run.describe().await?;
        assert_eq!((summary.restarts, summary.entries), (2, 5));
        assert!(summary.ended_ms.unwrap() - summary.started_ms >= 22_000, "an abandoned sleep has ended it");
        assert_eq!((run.start(&0).await, run.start(&123).await), (Ok(false), Err(Error::InputDiffers)));
        Ok(())
    });
}

#[test]
fn a_kind_limits_its_concurrent_steps_and_a_long_step_keeps_its_run_in_memory() {
    async fn slow(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let work = |_| async {
            ran.note("slow");
            pass(50).await;
            Ok(String::new())
        };
        wf.step("slow", work).await
    }
    with_flows(
        slow,
        |kind| kind.concurrent_steps(2),
        async |store, ran| {
            for key in ["a", "b", "c", "d", "e"] {
                run(&store, key).start(&0).await?;
            }
            for expected in [2, 4, 5, 5] {
                pass(45).await;
                assert_eq!(ran.all().len(), expected);
            }
            assert_eq!(listed(&store, Status::Completed).await.len(), 5);
            Ok(())
        },
    );
}
