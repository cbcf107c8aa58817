//! Functions in ordinary Rust whose replay could differ. Each acts rightly, or its run pauses first.

use std::sync::Mutex;

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use netkernel::host;
use sim::SECOND;
use tokio::sync::Semaphore;
use workflow::names::Signal;
use workflow::{Retry, Status, Workflow};

use super::builds::Site;
use super::flows::*;

/// Two people, whose order changes after the first payment, as that of a `HashMap` may.
fn people(ran: &Ran) -> [&'static str; 2] {
    if ran.all().contains(&"flipped".to_owned()) { ["bob", "ada"] } else { ["ada", "bob"] }
}

async fn payroll(wf: Workflow, Outside { ran, counters, flows }: Outside, case: u64) -> Outcome {
    if case >= 100 {
        return ran.step(&wf, "paid").await;
    }
    for person in people(&ran) {
        let cents = if person == "ada" { 100 } else { 200 };
        match case {
            0 => drop(wf.call("pay", counters.key(person).add(1)).await?),
            1 => drop(ran.step(&wf, "pay").input(person).await?),
            2 => drop(wf.child("pay", &flows, &cents).await?),
            3 => drop(wf.call("pay", counters.key("ledger").add(cents)).await?),
            4 => wf.start("pay", &flows.key(person), &100).await?,
            _ => drop(ran.step(&wf, person).await?),
        }
        wf.sleep("pace", 2 * SECOND).await?;
    }
    Ok(String::new())
}

#[test]
fn a_loop_in_another_order_pauses_before_it_pays_twice() {
    const REASONS: [&str; 6] = [
        "use 1 of `pay` was for add counters/ada, and is for add counters/bob in a replay",
        r#"use 1 of `pay` was for "ada", and is for "bob" in a replay"#,
        "use 1 of `pay` was for flows 100, and is for flows 200 in a replay",
        "use 1 of `pay` has other arguments in a replay",
        "use 1 of `pay` was for flows/ada, and is for flows/bob in a replay",
        "a replay has not reached `ada`, which the same build began before",
    ];
    for (case, reason) in (0..).zip(REASONS) {
        on_strict(payroll, unchecked, move |site, ran| async move {
            site.begin("a", case).await;
            site.world.run_for(SECOND).await;
            ran.note("flipped");
            let summary = site.after(10, "a").await;
            assert_paused(&summary, reason);
            assert!(summary.is_acceptable && ran.all().last().unwrap() == "flipped", "{:?}", ran.all());
            let paid = site.with(async |store| counter(&store, "ada").add(0).await).await?;
            assert_eq!(paid, u64::from(case == 0));
            Ok(())
        });
    }
}

#[test]
fn a_lenient_run_pauses_for_another_key_and_is_only_warned_of_a_missed_step() {
    async fn flip(wf: Workflow, Outside { ran, counters, .. }: Outside, case: u64) -> Outcome {
        let [person, _] = people(&ran);
        match case {
            0 => drop(wf.call("pay", counters.key(person).add(1)).await?),
            _ => drop(ran.step(&wf, person).await?),
        }
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    on_flows(
        1,
        flip,
        |kind| unchecked(kind).lenient(),
        async |site, ran| {
            site.begin("call", 0).await;
            site.begin("step", 1).await;
            site.world.run_for(SECOND).await;
            ran.note("flipped");
            site.signal("call", "go").await;
            site.signal("step", "go").await;
            assert_paused(&site.after(1, "call").await, "was for add counters/ada");
            let summary = site.after(0, "step").await;
            assert_warned(&summary, "has not reached `ada`");
            assert!(summary.status == Status::Completed && !summary.is_strict());
            let warned = site.with(async |store| flows(&store).warnings().take(9).await).await?;
            assert!(warned.iter().map(|(_, key)| key).eq(["step"]), "{warned:?}");
            Ok(())
        },
    );
}

#[test]
fn a_divergence_outlasts_a_deploy_until_an_operator_accepts_it() {
    async fn decide(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        ran.step(&wf, if ran.all().contains(&"flipped".to_owned()) { "ship" } else { "refund" }).await?;
        wf.receive(Signal::named("go")).await.map(|()| String::new())
    }
    on_strict(decide, unchecked, async |site, ran| {
        site.begin("a", 0).await;
        assert!(site.after(1, "a").await.is_strict() && !site.accept("a").await);
        ran.note("flipped");
        site.signal("a", "go").await;
        assert_paused(&site.after(1, "a").await, "has not reached `refund`");
        site.restart().await;
        assert_paused(&site.after(5, "a").await, "has not reached `refund`");
        assert!(site.accept("a").await);
        assert_eq!(site.after(1, "a").await.status, Status::Completed);
        assert_eq!(ran.all(), ["refund", "flipped", "ship"]);
        let journal = site.with(async |store| run(&store, "a").journal().take(9).await).await?;
        assert!(
            journal.iter().map(|(_, entry)| &entry.name).eq(["input", "refund", "go", "accepted", "ship"])
        );
        Ok(())
    });
}

#[test]
fn a_replay_that_skips_a_wait_pauses_before_it_pays() {
    async fn approve(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        if ran.all().is_empty() {
            wf.receive(Signal::<()>::named("rejected")).await?;
            return Ok(String::new());
        }
        ran.step(&wf, "pay").await
    }
    on_strict(approve, unchecked, async |site, ran| {
        site.begin("a", 0).await;
        site.world.run_for(SECOND).await;
        ran.note("flipped");
        site.signal("a", "rejected").await;
        assert_paused(&site.after(1, "a").await, "has not reached `rejected`");
        Ok(())
    });
}

#[test]
fn a_step_that_is_lost_in_a_crash_has_left_its_input() {
    async fn pay(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let person = if ran.all().is_empty() { "ada" } else { "bob" };
        let pay = wf.step("pay", async |_| {
            ran.note(person);
            std::future::pending().await
        });
        pay.input(person).await
    }
    on_strict(
        pay,
        |kind| unchecked(kind).build_id("one"),
        async |site, ran| {
            site.begin("a", 0).await;
            let pending = &site.after(1, "a").await.pending["pay"];
            assert_eq!((pending.target(), pending.build()), (Some(r#""ada""#), Some("one")));
            site.restart().await;
            assert_paused(&site.after(1, "a").await, r#"was for "ada", and is for "bob""#);
            assert_eq!(ran.all(), ["ada"]);
            Ok(())
        },
    );
}

/// Refunds if no approval comes for a second. `buffered` is ready at once when it has queued a result.
async fn approvals(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
    let wf = &wf;
    let mut approvals = stream::iter(0..4)
        .map(|nth| wf.receive(Signal::<()>::named(format!("approval {nth}").leak())))
        .buffered(4);
    let action = loop {
        let next = host::select! {
            next = approvals.next() => Some(next),
            _ = wf.sleep("deadline", SECOND) => None,
        };
        match next {
            Some(Some(approved)) => approved?,
            Some(None) => break "ship",
            None => break "refund",
        }
    };
    drop(approvals);
    ran.step(wf, action).await?;
    wf.receive(Signal::named("closed")).await.map(|()| String::new())
}

async fn approve_late(site: Site, ran: Ran) -> sim::Result {
    site.begin("a", 0).await;
    for name in ["approval 2", "approval 1", "approval 0"] {
        site.signal("a", name).await;
    }
    site.world.run_for(3 * SECOND).await;
    for name in ["approval 3", "closed"] {
        site.signal("a", name).await;
    }
    assert_eq!((site.after(1, "a").await.status, ran.all()), (Status::Completed, vec!["refund".to_owned()]));
    Ok(())
}

#[test]
fn a_select_over_a_buffered_stream_takes_the_same_branch_in_any_order() {
    on_flows(1, approvals, defaults, approve_late);
}

#[test]
#[should_panic = "`flows/a` is not deterministic"]
fn the_simulation_varies_the_order_of_a_select() {
    async fn toss(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        for _ in 0..5 {
            let side = host::select! {
                () = std::future::ready(()) => "heads",
                () = std::future::ready(()) => "tails",
            };
            ran.step(&wf, side).repeated().await?;
        }
        Ok(String::new())
    }
    with_flows(toss, defaults, async |store, _| {
        run(&store, "a").start(&0).await?;
        pass(1).await;
        Ok(())
    });
}

/// Sends a list in pages, and leaves memory between them.
async fn send_pages(wf: &Workflow, ran: &Ran, list: &[String], page: usize) -> Outcome {
    for page in list.chunks(page) {
        wf.step("send", async |_| Ok(page.iter().for_each(|item| _ = ran.note(item)))).repeated().await?;
        wf.sleep("pace", SECOND).await?;
    }
    Ok(String::new())
}

#[track_caller]
fn assert_each_once(ran: &Ran, count: usize) {
    let mut sent = ran.all();
    sent.sort();
    sent.dedup();
    assert_eq!((sent.len(), ran.all().len()), (count, count), "{:?}", ran.all());
}

#[tier::slow]
#[test]
fn steps_under_a_semaphore_complete_in_the_same_order_whatever_the_budget() {
    async fn batch(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let (limit, fetched) = (Semaphore::new(10), tokio::sync::Mutex::new(Vec::new()));
        let fetch = async |item: u32| {
            let _permit = limit.acquire().await;
            let item = wf.step(format!("fetch {item}"), async |_| Ok(item.to_string())).await.unwrap();
            fetched.lock().await.push(item);
        };
        join_all(Vec::from_iter((0..200).map(&fetch))).await;
        send_pages(&wf, &ran, &fetched.into_inner(), 7).await
    }
    with_flows(batch, unchecked, async |store, ran| {
        run(&store, "a").execute(&0).await?;
        assert_each_once(&ran, 200);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_join_wakes_its_branches_in_the_same_order_however_often_it_was_polled() {
    async fn gated(wf: Workflow, Outside { ran, .. }: Outside, checks: u64) -> Outcome {
        let (gate, list) = (Semaphore::new(0), Mutex::new(Vec::new()));
        let open = async {
            for wakes in 0..checks % 7 {
                let check = async |_| {
                    for _ in 0..wakes {
                        tokio::time::sleep(SECOND / 100).await;
                    }
                    Ok(())
                };
                wf.step("check", check).repeated().await.unwrap();
            }
            gate.add_permits(4);
        };
        let enter = async |name: &str| {
            drop(gate.acquire().await);
            list.lock().unwrap().push(format!("{checks} {name}"));
        };
        let joined = async { _ = tokio::join!(open, enter("ada"), enter("bob"), enter("cy"), enter("dee")) };
        // The second half has a waker of its own.
        if checks < 7 {
            joined.await;
        } else {
            _ = stream::FuturesUnordered::from_iter([joined]).count().await;
        }
        send_pages(&wf, &ran, &list.into_inner().unwrap(), 1).await
    }
    with_flows(gated, unchecked, async |store, ran| {
        for checks in 0..14 {
            run(&store, &checks.to_string()).execute(&checks).await?;
        }
        assert_each_once(&ran, 14 * 4);
        Ok(())
    });
}

#[test]
fn a_step_that_is_always_ready_yields_its_thread() {
    static SPINNING: tokio::sync::Notify = tokio::sync::Notify::const_new();
    async fn busy(wf: Workflow, Outside { ran, .. }: Outside, _: u64) -> Outcome {
        let spin = wf.step("spin", async |_| {
            SPINNING.notify_one();
            for _ in 0..100_000 {
                if !ran.all().is_empty() {
                    return Ok(String::new());
                }
                tokio::task::consume_budget().await;
            }
            Err("it never yielded".into())
        });
        spin.retry(Retry::default().fail_after(1)).await
    }
    with_flows(busy, defaults, async |store, ran| {
        let other = async {
            SPINNING.notified().await;
            ran.note("other");
        };
        tokio::join!(run(&store, "a").execute(&0), other).0?;
        Ok(())
    });
}

async fn impatient(wf: Workflow, _: Outside, case: u64) -> Outcome {
    let paid = wf.receive(Signal::<()>::named("paid"));
    let is_late = match case {
        2 => paid.await.is_err(),
        0 => tokio::time::timeout(SECOND, paid).await.is_err(),
        _ => wf.timeout("deadline", SECOND, paid).await.is_err_and(|failure| failure.is_timeout()),
    };
    Ok(is_late.to_string())
}

#[test]
fn a_timeout_of_tokio_pauses_its_run_and_that_of_the_workflow_fires() {
    on_strict(impatient, unchecked, async |site, _| {
        site.begin("patient", 2).await;
        assert_eq!(site.after(1, "patient").await.status, Status::Waiting);
        site.begin("tokio", 0).await;
        assert_paused(&site.after(1, "tokio").await, "use `wf.timeout`");
        assert_eq!(site.with(async |store| run(&store, "own").execute(&1).await).await?, "true");
        Ok(())
    });
}

#[test]
fn a_timeout_of_tokio_pauses_a_run_with_a_long_journal() {
    async fn late(wf: Workflow, _: Outside, _: u64) -> Outcome {
        for _ in 0..11 {
            join_all((0..100).map(|nth| wf.random(nth.to_string()))).await;
        }
        let paid = wf.receive(Signal::<()>::named("paid"));
        Ok(tokio::time::timeout(60 * SECOND, paid).await.is_err().to_string())
    }
    on_strict(late, unchecked, async |site, _| {
        site.begin("a", 0).await;
        assert_paused(&site.after(30, "a").await, "use `wf.timeout`");
        Ok(())
    });
}

#[test]
fn a_timeout_of_tokio_is_reported_in_a_lenient_run() {
    on_flows(1, impatient, Flow::lenient, async |site, _| {
        site.begin("a", 0).await;
        let summary = site.after(1, "a").await;
        assert_warned(&summary, "use `wf.timeout`");
        assert_eq!(summary.status, Status::Waiting);
        Ok(())
    });
}

#[test]
fn a_call_that_can_never_be_valid_fails_at_once() {
    async fn invalid(wf: Workflow, Outside { counters, .. }: Outside, case: u64) -> Outcome {
        let calls = match case {
            0 => vec![counters.key("tea").add(1), counters.key("tea").add(1)],
            1 => vec![counters.key("").add(1)],
            2 => vec![counters.key("tea").add(1).timeout(SECOND)],
            _ => Vec::from_iter((0..256).map(|key| counters.key(key.to_string()).add(1))),
        };
        Ok(wf.atomically("take", calls).await.unwrap_err().to_string())
    }
    with_flows(invalid, defaults, async |store, _| {
        for (case, reason) in (0..).zip([
            "is in the transaction twice",
            "not executed",
            "give the idempotency key",
            "257 calls",
        ]) {
            let failure =
                tokio::time::timeout(5 * SECOND, run(&store, &case.to_string()).execute(&case)).await??;
            assert!(failure.contains(reason), "{failure}");
        }
        Ok(())
    });
}
