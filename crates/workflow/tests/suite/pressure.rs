//! Workflows that keep operations without polling them, or that get more work than they can do.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;

use sim::SECOND;
use workflow::names::Signal;
use workflow::{Status, Workflow};

use super::flows::*;

/// Polls a future once.
async fn is_ready(future: &mut (impl Future + Unpin)) -> bool {
    poll_fn(|context| Poll::Ready(std::pin::Pin::new(&mut *future).poll(context).is_ready())).await
}

#[test]
fn pinned_operations_complete_in_the_order_of_the_journal_when_they_are_polled_again() {
    async fn cart(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let (mut deadline, mut paid) =
            (pin!(wf.sleep("deadline", 5 * SECOND)), pin!(wf.receive(Signal::<()>::named("paid"))));
        loop {
            tokio::select! {
                biased;
                _ = &mut deadline => return Ok("expired".to_owned()),
                _ = &mut paid => return Ok("paid".to_owned()),
                _ = wf.receive(Signal::<()>::named("item")) => wf.sleep("busy", 10 * SECOND).await?,
            }
        }
    }
    with_flows(cart, defaults, async |store, _| {
        let run = run(&store, "a");
        run.start(&0).await?;
        for signal in ["item", "paid"] {
            pass(1).await;
            run.signal(signal, &()).await?;
        }
        assert_eq!(run.result().await?, "paid");
        Ok(())
    });
}

#[test]
fn a_step_that_nobody_polls_holds_its_slot_only_until_its_timeout() {
    async fn hoard(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let mut kept = wf.step("kept", |_| std::future::pending::<Outcome>());
        tokio::select! {
            _ = &mut kept => unreachable!(),
            slept = wf.sleep("nap", SECOND) => slept?,
        }
        assert!(!is_ready(&mut kept).await);
        ran.step(&wf, "other").await
    }
    with_flows(
        hoard,
        |kind| kind.concurrent_steps(1),
        async |store, _| {
            assert_eq!(tokio::time::timeout(62 * SECOND, run(&store, "a").execute(&0)).await??, "other");
            Ok(())
        },
    );
}

#[test]
fn a_step_without_any_time_makes_its_attempt() {
    async fn hurry(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        ran.step(&wf, "ready").timeout(std::time::Duration::ZERO).await
    }
    with_flows(hurry, defaults, async |store, _| {
        assert_eq!(tokio::time::timeout(SECOND, run(&store, "a").execute(&0)).await??, "ready");
        Ok(())
    });
}

#[test]
fn unread_signals_do_not_count_towards_the_limit_of_the_journal() {
    async fn drain(wf: Workflow, Outside { ran, .. }: Outside, left: u64) -> Outcome {
        if left == 20 {
            wf.receive(Signal::<()>::named("begin")).await?;
        }
        wf.receive(Signal::<()>::named("job")).await?;
        let done = ran.step(&wf, "work").await;
        if left == 1 { done } else { wf.restart(&(left - 1)).await }
    }
    with_flows(
        drain,
        |kind| kind.journal_limit(10),
        async |store, ran| {
            let run = run(&store, "a");
            run.start(&20).await?;
            for signal in ["job"; 20].into_iter().chain(["begin"]) {
                run.signal(signal, &()).await?;
            }
            tokio::time::timeout(5 * SECOND, run.result()).await??;
            assert_eq!(ran.all().len(), 20);
            Ok(())
        },
    );
}

#[test]
fn runs_beyond_the_queue_of_steps_leave_memory_and_come_back() {
    async fn crowd(wf: Workflow, _: Outside, steps: u64) -> Outcome {
        let work = async |_| {
            pass(1).await;
            Ok(())
        };
        let mut all = Vec::from_iter((0..steps).map(|number| wf.step(number.to_string(), work)));
        poll_fn(|context| {
            all.retain_mut(|step| std::pin::Pin::new(step).poll(context).is_pending());
            if all.is_empty() { Poll::Ready(Ok(String::new())) } else { Poll::Pending }
        })
        .await
    }
    with_flows(
        crowd,
        |kind| kind.concurrent_steps(1).check_replay(false),
        async |store, _| {
            for (key, steps) in [("many", 1_000), ("more", 10), ("late", 1)] {
                run(&store, key).start(&steps).await?;
            }
            tokio::time::sleep(SECOND / 2).await;
            assert_eq!(listed(&store, Status::Waiting).await, ["late"]);
            run(&store, "many").terminate().await?;
            tokio::time::timeout(20 * SECOND, run(&store, "late").result()).await??;
            Ok(())
        },
    );
}

#[test]
fn a_flood_of_signals_from_another_run_holds_up_no_child_and_survives_restarts() {
    async fn flood(wf: Workflow, Outside { flows, .. }: Outside, role: u64) -> Outcome {
        match role {
            0 => wf.child("sender", &flows, &1).await?,
            1 => {
                for digit in 2..=6 {
                    wf.send_to(&flows.key("a"), Signal::named("digit"), &digit.to_string().repeat(200 << 10))
                        .await?;
                }
                return Ok(String::new());
            }
            2..10_000 => String::new(),
            _ => return Ok(role.to_string()),
        };
        let digit: u64 = wf.receive(Signal::<String>::named("digit")).await?[..1].parse()?;
        wf.restart(&(role * 10 + digit)).await
    }
    with_flows(
        flood,
        |kind| kind.check_replay(false),
        async |store, _| {
            assert_eq!(tokio::time::timeout(5 * SECOND, run(&store, "a").execute(&0)).await??, "23456");
            Ok(())
        },
    );
}

#[test]
fn a_reply_over_the_limit_commits_nothing_and_is_shown_as_the_error_of_its_call() {
    async fn ask(wf: Workflow, Outside { counters, .. }: Outside, _: u64) -> Outcome {
        wf.call("large", counters.key("a").add_loudly(300 << 10)).await
    }
    with_flows(ask, defaults, async |store, _| {
        run(&store, "a").start(&0).await?;
        pass(5).await;
        let pending = run(&store, "a").describe().await?.pending;
        assert!(pending["large"].last_error.as_ref().unwrap().contains("over the limit"), "{pending:?}");
        assert_eq!(counter(&store, "a").add(0).await?, 0);
        Ok(())
    });
}

#[test]
fn a_full_outbox_delays_messages_and_loses_no_function() {
    async fn relay(wf: Workflow, Outside { flows, ran, .. }: Outside, role: u64) -> Outcome {
        if role == 1 {
            return ran.step(&wf, "child").await;
        }
        for number in 0..8 {
            ran.step(&wf, "work").input(&number).await?;
            wf.send_to(&flows.key(wf.key()), Signal::named("note"), &number).await?;
        }
        // Each begins one commit after the one before it, whose message is then still in the outbox.
        let child = async |commits: u32| {
            for _ in 0..commits {
                wf.random("delay").await;
            }
            wf.child("child", &flows, &1).await
        };
        let children = wf.map("children", 0..8, 8, &child).await?;
        let mut notes = Vec::new();
        for _ in &children {
            notes.push(wf.receive(Signal::<u32>::named("note")).await?);
        }
        Ok(format!("{notes:?}"))
    }
    on_strict(relay, unchecked, async |site, ran| {
        site.world.set_limit("bytes of the outbox", 0);
        site.world.set_limit("bytes of the outbox for each shard", 0);
        site.world.must_reach("a message of a run waits for room");
        site.begin("a", 0).await;
        assert_eq!(site.after(30, "a").await.status, Status::Completed);
        assert_eq!(site.result("a").await?, "[0, 1, 2, 3, 4, 5, 6, 7]");
        assert_eq!((ran.count("work"), ran.count("child")), (8, 8));
        assert_eq!(site.world.reached_by("a workflow is lost with its server"), [""; 0]);
        Ok(())
    });
}

#[test]
fn a_full_outbox_does_not_refuse_a_deletion() {
    async fn family(wf: Workflow, Outside { flows, .. }: Outside, role: u64) -> Outcome {
        if role == 0 { wf.child("child", &flows, &1).await } else { Ok(String::new()) }
    }
    on_strict(family, defaults, async |site, _| {
        let keys = ["a", "b", "c", "d", "e", "f"];
        for key in keys {
            site.begin(key, 0).await;
            site.result(key).await?;
        }
        site.world.set_limit("bytes of the outbox", 0);
        site.world.set_limit("bytes of the outbox for each shard", 0);
        site.with(async move |store| {
            for key in keys {
                run(&store, key).delete().await?;
            }
            pass(5).await;
            assert_eq!(listed(&store, Status::Completed).await, [""; 0]);
            Ok(())
        })
        .await
    });
}
