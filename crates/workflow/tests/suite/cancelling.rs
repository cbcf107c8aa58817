//! Cancellations, children and sagas.

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Operation, Retry, Status, Workflow};

use super::builds::on_build;
use super::flows::*;

/// A step whose effect comes after some seconds.
fn act<'a>(wf: &'a Workflow, ran: &'a Ran, name: &str, seconds: u32) -> Operation<'a, ()> {
    let text = name.to_owned();
    wf.step(name, move |_| {
        let text = text.clone();
        async move {
            pass(seconds).await;
            ran.note(&text);
            Ok(())
        }
    })
}

const CHARGE: u64 = 100;
const FLIGHT: u64 = 101;
const HOTEL: u64 = 102;

async fn child(wf: &Workflow, ran: &Ran, role: u64) -> Outcome {
    match role {
        CHARGE => act(wf, ran, "charge", 6).uncancellable().await?,
        FLIGHT => return wf.sleep("quote", 3 * SECOND).await.and(Err("sold out".into())),
        _ => {
            let saga = wf.saga();
            saga.undo(act(wf, ran, "free room", 3));
            saga.run(async { wf.sleep("quote", 30 * SECOND).await.and(act(wf, ran, "book", 0).await) })
                .await?;
        }
    }
    Ok(String::new())
}

/// None of these has a saga.
async fn parent(wf: Workflow, Outside { ran, flows, .. }: Outside, case: u64) -> Outcome {
    let trip =
        async { tokio::try_join!(wf.child("flight", &flows, &FLIGHT), wf.child("hotel", &flows, &HOTEL)) };
    let done = match case {
        0 => wf.child("pay", &flows, &CHARGE).await.and(wf.receive(Signal::<()>::named("shipped")).await),
        1 => wf.timeout("deadline", SECOND, wf.child("pay", &flows, &CHARGE)).await.map(drop),
        2 => return trip.await.map(|(flight, _)| flight),
        3 => {
            return wf
                .timeout("deadline", SECOND, wf.child("hotel", &flows, &HOTEL))
                .await
                .or(wf.restart(&4).await);
        }
        4 => return ran.step(&wf, "restarted").await,
        _ => return child(&wf, &ran, case).await,
    };
    act(&wf, &ran, "refund", 0).uncancellable().await?;
    done.map(|()| String::new())
}

#[test]
fn children_end_before_their_parent_compensates_ends_or_restarts() {
    for (case, status, effects) in [
        (0, Status::Cancelled, &["charge", "refund"][..]),
        (1, Status::Failed, &["charge", "refund"]),
        (2, Status::Failed, &["free room"]),
        (3, Status::Completed, &["free room", "restarted"]),
    ] {
        on_strict(parent, defaults, move |site, ran| async move {
            site.begin("a", case).await;
            if case == 0 {
                site.world.run_for(SECOND).await;
                site.cancel("a").await;
            }
            site.with(async |store| run(&store, "a").result().await).await.ok();
            assert_eq!(ran.all(), effects, "at its end");
            assert_eq!(site.after(60, "a").await.status, status);
            assert_eq!(ran.all(), effects);
            Ok(())
        });
    }
}

#[test]
fn children_are_terminated_with_their_parent() {
    on_strict(parent, defaults, async |site, ran| {
        site.begin("a", 2).await;
        site.world.run_for(SECOND).await;
        site.with(async |store| run(&store, "a").terminate().await).await?;
        site.world.run_for(60 * SECOND).await;
        assert_eq!(site.with(async |store| listed(&store, Status::Terminated).await).await.len(), 3);
        assert_eq!(ran.all(), [""; 0]);
        Ok(())
    });
}

#[test]
fn the_child_of_a_lenient_run_goes_on_when_it_is_dropped() {
    on_flows(1, parent, Flow::lenient, async |site, ran| {
        site.begin("a", 2).await;
        assert_eq!(site.after(5, "a").await.status, Status::Failed);
        site.world.run_for(60 * SECOND).await;
        assert_eq!(ran.all(), ["book"]);
        Ok(())
    });
}

/// It counts the mails that fail, and goes on.
async fn mailing(wf: Workflow, Outside { ran, .. }: Outside, is_endless: u64) -> Outcome {
    let mails = Vec::from_iter((0..40).map(|nth| act(&wf, &ran, &format!("mail {nth}"), 2)));
    let failed = stream::iter(mails)
        .buffer_unordered(4)
        .filter(|sent| std::future::ready(sent.is_err()))
        .count()
        .await;
    if is_endless == 1 { wf.restart(&1).await } else { Ok(failed.to_string()) }
}

#[test]
fn a_loop_that_tolerates_failures_stops_at_a_cancellation() {
    for (is_endless, status) in [(0, Status::Completed), (1, Status::Cancelled)] {
        on_strict(mailing, defaults, move |site, ran| async move {
            site.begin("a", is_endless).await;
            site.world.run_for(3 * SECOND).await;
            assert!(site.cancel("a").await);
            assert_eq!((site.after(1, "a").await.status, ran.all().len()), (status, 4));
            Ok(())
        });
    }
}

#[test]
fn a_loop_that_ignores_its_cancellation_for_ever_pauses() {
    async fn deaf(wf: Workflow, _: Outside, _: u64) -> Outcome {
        loop {
            wf.sleep("nap", 10 * SECOND).await.ok();
        }
    }
    on_strict(
        deaf,
        |kind| kind.journal_limit(20),
        async |site, _| {
            site.begin("a", 0).await;
            site.cancel("a").await;
            assert_paused(&site.after(1, "a").await, "ignores the cancellation");
            Ok(())
        },
    );
}

#[test]
fn a_lenient_run_can_be_cancelled_again() {
    on_flows(1, mailing, Flow::lenient, async |site, _| {
        site.begin("a", 0).await;
        for _ in 0..2 {
            site.world.run_for(3 * SECOND).await;
            assert!(site.cancel("a").await);
        }
        assert_eq!(site.with(async |store| run(&store, "a").result().await).await?, "8");
        Ok(())
    });
}

async fn saga(wf: Workflow, Outside { ran, flows, .. }: Outside, case: u64) -> Outcome {
    let (wf, ran) = (&wf, &ran);
    if case >= CHARGE {
        return child(wf, ran, case).await;
    }
    let saga = &wf.saga();
    let body = async {
        saga.undo(act(wf, ran, "release", 1));
        match case {
            0 => {
                saga.undo(async { wf.sleep("grace", SECOND).await.and(act(wf, ran, "refund", 0).await) });
                wf.child("pay", &flows, &CHARGE).await?;
                wf.receive(Signal::named("shipped")).await
            }
            1 => tokio::try_join!(wf.child("flight", &flows, &FLIGHT), wf.child("hotel", &flows, &HOTEL))
                .map(drop),
            2 => {
                let each = ["ada", "bob"].map(|name| {
                    wf.scope(name, async move {
                        saga.undo(act(wf, ran, "refund", 0));
                        wf.receive(Signal::<()>::named(name.to_owned().leak())).await.ok();
                    })
                });
                join_all(each).await;
                Ok(())
            }
            _ => {
                saga.undo(wf.step("refund", async |_| Err(Failure::permanent("refused"))));
                wf.sleep("nap", if case == 3 { SECOND } else { 9 * SECOND }).await.and(Err("sold out".into()))
            }
        }
    };
    wf.timeout("outside", if case == 4 { SECOND } else { 999 * SECOND }, saga.run(body))
        .await
        .map(|()| String::new())
}

#[tier::slow]
#[test]
fn a_saga_undoes_its_work_in_reverse_after_its_children_whenever_the_node_crashes() {
    const CASES: [(u64, Status, &[&str]); 3] = [
        (0, Status::Cancelled, &["charge", "refund", "release"]),
        (1, Status::Failed, &["free room", "release"]),
        (2, Status::Cancelled, &["refund", "release"]),
    ];
    for ((case, status, effects), crash_ms) in
        CASES.into_iter().flat_map(|case| [1, 2_500, 4_500, 6_500].map(|ms| (case, ms)))
    {
        let ran = Ran::default();
        // A saga is strict in any run.
        let program = if crash_ms % 4_000 == 2_500 {
            declared(&ran, saga, Flow::lenient)
        } else {
            declared(&ran, saga, defaults)
        };
        on_build(1, program, move |site| {
            let ran = ran.clone();
            async move {
                site.begin("a", case).await;
                site.world.run_for(SECOND).await;
                if status == Status::Cancelled {
                    site.cancel("a").await;
                }
                site.world.run_for(crash_ms * SECOND / 1_000).await;
                site.world.crash("n1");
                site.restart().await;
                assert_eq!(site.after(20, "a").await.status, status);
                // A step runs at least once.
                let mut seen = ran.all();
                seen.dedup();
                assert_eq!(seen, effects, "case {case} with a crash after {crash_ms} ms");
                Ok(())
            }
        });
    }
}

#[test]
fn an_undo_action_keeps_the_scope_in_which_it_was_registered() {
    on_strict(saga, defaults, async |site, _| {
        site.begin("a", 2).await;
        site.cancel("a").await;
        site.world.run_for(5 * SECOND).await;
        let journal = site.with(async |store| run(&store, "a").journal().take(9).await).await?;
        let names = Vec::from_iter(journal.iter().map(|(_, entry)| entry.name.as_str()));
        assert_eq!(names, ["input", "ada", "bob", "bob/refund", "ada/refund", "release"]);
        Ok(())
    });
}

#[test]
fn a_saga_that_cannot_undo_its_work_pauses_until_that_is_accepted() {
    for (case, reason, effects) in
        [(3, "an undo action has failed: refused", 1), (4, "a saga was dropped", 0)]
    {
        on_strict(saga, defaults, move |site, ran| async move {
            site.begin("a", case).await;
            assert_paused(&site.after(5, "a").await, reason);
            assert!(site.accept("a").await);
            assert_eq!((site.after(1, "a").await.status, ran.all().len()), (Status::Failed, effects));
            Ok(())
        });
    }
}

#[test]
fn a_call_that_loses_a_race_has_not_taken_effect() {
    async fn race(wf: Workflow, Outside { counters, .. }: Outside, _: u64) -> Outcome {
        // Each waits for the commit of the one before, so the function is behind when the next one concludes.
        let add = |key: &str| wf.call(key, counters.key(format!("{} {key}", wf.key())).add(1));
        tokio::select! {
            added = add("a") => added,
            added = add("b") => added,
            added = add("c") => added,
        }?;
        wf.sleep("settle", SECOND).await.map(|()| String::new())
    }
    on_flows(3, race, defaults, async |site, _| {
        site.with(async |store| {
            for key in (0..8).map(|key| key.to_string()) {
                run(&store, &key).execute(&0).await?;
                let counts = join_all(
                    ["a", "b", "c"]
                        .map(|name| counter(&store, &format!("{key} {name}")).add(0).into_future()),
                );
                assert_eq!(counts.await.into_iter().sum::<Result<u64, _>>()?, 1);
            }
            Ok(())
        })
        .await
    });
}

async fn misuse(wf: Workflow, Outside { ran, flows, counters }: Outside, case: u64) -> Outcome {
    let (wf, ran) = (&wf, &ran);
    if case >= CHARGE {
        return child(wf, ran, case).await;
    }
    let saga = &wf.saga();
    saga.undo(act(wf, ran, "refund", 0));
    let mut children = stream::FuturesUnordered::new();
    let body = async {
        match case {
            1 => saga.run(async { Ok(()) }).await,
            2 => wf.restart(&case).await,
            3 => {
                let holds = ["a", "b"].map(|key| wf.call(key, counters.key(key).add(1)));
                let mut holds = stream::iter(holds).buffer_unordered(2);
                holds.next().await;
                wf.sleep("print", SECOND).await.and(Err("no paper".into()))
            }
            4 => {
                children.extend(
                    [("pay", &CHARGE), ("flight", &FLIGHT)].map(|(name, role)| wf.child(name, &flows, role)),
                );
                children.next().await.unwrap().map(drop)
            }
            _ => {
                saga.undo(
                    wf.step("void", async |_| if ran.note("void") > 2 { Ok(()) } else { Err("down".into()) }),
                );
                Err("sold out".into())
            }
        }
    };
    if case == 0 { Err("sold out".into()) } else { saga.run(body).await.map(|()| String::new()) }
}

#[test]
fn a_saga_that_would_lose_an_undo_action_pauses() {
    let reasons = [
        "no `run` has covered",
        "is run while it is running",
        "restarts inside a saga",
        "has committed while the saga did not poll it",
    ];
    for (case, reason) in (0..).zip(reasons) {
        on_strict(misuse, defaults, move |site, _| async move {
            site.begin("a", case).await;
            assert_paused(&site.after(5, "a").await, reason);
            Ok(())
        });
    }
}

#[test]
fn a_saga_awaits_the_children_that_the_function_keeps_outside_it() {
    on_strict(misuse, defaults, async |site, ran| {
        site.begin("a", 4).await;
        assert_eq!(site.after(20, "a").await.status, Status::Failed);
        assert_eq!(ran.all(), ["charge", "refund"]);
        Ok(())
    });
}

#[test]
fn an_undo_action_can_be_retried_although_the_policy_of_its_kind_gives_up() {
    on_strict(
        misuse,
        |kind| kind.retry(Retry::default().fail_after(2)),
        async |site, ran| {
            site.begin("a", 5).await;
            assert_paused(&site.after(5, "a").await, "`void` has failed 2 times");
            site.with(async |store| run(&store, "a").retry().await).await?;
            assert_eq!(site.after(1, "a").await.status, Status::Failed);
            assert_eq!(ran.all(), ["void", "void", "void", "refund"]);
            Ok(())
        },
    );
}
