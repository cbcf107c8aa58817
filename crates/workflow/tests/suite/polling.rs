//! The order in which the branches of a `tokio::join!` pass a local semaphore is the same in a replay, whatever the steps have done.

use std::future::pending;
use std::sync::Mutex;

use futures_util::future::join_all;
use futures_util::{FutureExt, StreamExt, stream};
use netkernel::{BoxFuture, host};
use sim::SECOND;
use tokio::sync::Semaphore;
use workflow::{Failure, Retry, Status, Workflow};

use super::flows::*;

/// A step that spends this much of tokio's budget, and then waits.
async fn fetch(wf: &Workflow, part: u32, units: u32, wait_ms: u32) -> Result<(), Failure> {
    let step = wf.step(format!("fetch {part}"), async |_| {
        for _ in 0..units {
            tokio::task::consume_budget().await;
        }
        if wait_ms > 0 {
            tokio::time::sleep(wait_ms * SECOND / 1_000).await;
        }
        Ok(())
    });
    step.repeated().await
}

fn load(wf: &Workflow, sort: u64) -> BoxFuture<'_, ()> {
    match sort {
        0 => join_all((0..16).map(|part| fetch(wf, part, 10, 0))).map(drop).boxed(),
        1 => join_all((0..32).map(|part| fetch(wf, part, 5 * part, 0))).map(drop).boxed(),
        2 => fetch(wf, 0, 1_000, 0).map(drop).boxed(),
        3 => wf.map("parts", 0..6, 4, |part| fetch(wf, part, 130, part)).map(drop).boxed(),
        4 => fetch(wf, 0, 0, 150).map(drop).boxed(),
        // Its steps wake while the stream is not polled.
        _ => {
            let parts = stream::iter(0..3).map(|part| fetch(wf, part, 0, 10 + 100 * part)).buffered(2);
            parts.for_each(|_| fetch(wf, 9, 0, 300).map(drop)).boxed()
        }
    }
}

/// The order in which four branches pass a gate that opens after some rounds of steps.
async fn order(wf: &Workflow, [shape, sort, rounds]: [u64; 3]) -> String {
    let gate = Semaphore::new(0);
    let order = Mutex::new(String::new());
    let open = async {
        for _ in 0..rounds {
            load(wf, sort).await;
        }
        gate.add_permits(4);
        Ok::<_, ()>(())
    };
    let [a, b, c, d] = ['a', 'b', 'c', 'd'].map(async |name| {
        drop(gate.acquire().await);
        order.lock().unwrap().push(name);
        Ok(())
    });
    match shape {
        0 => _ = tokio::try_join!(open, a, b, c, d),
        1 => _ = tokio::join!(async { tokio::join!(open, a) }, async { tokio::join!(b, c, d) }),
        2 => {
            let race = async {
                host::select! {
                    _ = async { tokio::join!(a, b, c, d) } => {}
                    () = pending() => {}
                }
            };
            _ = tokio::join!(open, race);
        }
        3 => _ = tokio::join!(biased; open, a, b, async {}, c, async {}, d),
        _ => _ = tokio::join!(open, a, b, async {}, c, async {}, d),
    }
    order.into_inner().unwrap()
}

/// The digits of `case` choose what surrounds the `join!`, its shape, the sort of steps, and their rounds.
async fn gated(wf: Workflow, _: Outside, case: u64) -> Outcome {
    let wf = &wf;
    let joined = || order(wf, [case / 100 % 10, case / 10 % 10, case % 10]).boxed();
    let order = match case / 1_000 {
        0 => joined().await,
        1 => wf.map("all", [()], 1, |()| joined().map(Ok)).await?.concat(),
        _ => {
            let first = fetch(wf, 98, 0, 10).map(|_| String::new()).boxed();
            let both = stream::iter([first, joined()]).buffered(2);
            both.then(|order| fetch(wf, 99, 0, 300).map(|_| order)).collect().boxed().await
        }
    };
    let first = wf.step("send", async |_| Ok(order.clone())).input(&order).await?;
    wf.sleep("leave memory", SECOND).await?;
    assert_eq!(first, order);
    Ok(order)
}

/// The reasons of the runs that have not completed.
async fn pauses(store: durable::Store, cases: Vec<u64>) -> Vec<(u64, String)> {
    for case in &cases {
        run(&store, &case.to_string()).start(case).await.unwrap();
    }
    pass(30).await;
    let mut pauses = Vec::new();
    for case in cases {
        let summary = run(&store, &case.to_string()).describe().await.unwrap();
        if summary.status != Status::Completed {
            pauses.push((case, summary.reason.unwrap()));
        }
    }
    pauses
}

fn assert_same_order(surroundings: &'static [u64], sorts: &'static [u64], rounds: u64) {
    on_strict(gated, unchecked, move |site, _| async move {
        let mut cases = Vec::new();
        for (around, shape) in surroundings.iter().flat_map(|around| (0..4).map(move |shape| (around, shape)))
        {
            for sort in sorts {
                cases.extend((1..=rounds).map(|rounds| 1_000 * around + 100 * shape + 10 * sort + rounds));
            }
        }
        assert_eq!(site.with(|store| pauses(store, cases)).await, []);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_join_keeps_its_order_whatever_budget_its_steps_spend() {
    assert_same_order(&[0, 1], &[0, 1, 2, 3], 1);
}

#[tier::slow]
#[test]
fn a_join_keeps_its_order_inside_and_around_a_stream_that_is_not_polled_for_a_while() {
    assert_same_order(&[0, 1, 2], &[4, 5], 2);
}

#[test]
fn another_order_of_seven_branches_pauses_at_a_step_with_an_input() {
    on_strict(gated, unchecked, async |site, _| {
        let pauses = site.with(|store| pauses(store, Vec::from_iter(441..448))).await;
        assert!(!pauses.is_empty());
        assert!(pauses.iter().all(|(_, reason)| reason.contains("`send` was for")), "{pauses:?}");
        Ok(())
    });
}

#[test]
fn a_step_that_spends_its_whole_budget_in_each_poll_times_out() {
    async fn busy(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let spin = wf.step("spin", async |_| {
            for _ in 0..100 {
                // Virtual time passes only while nothing is woken, so the step spends the budget without yielding to it.
                let mut pause = Box::pin(tokio::task::unconstrained(tokio::time::sleep(SECOND)));
                std::future::poll_fn(|context| {
                    while tokio::task::consume_budget().now_or_never().is_some() {}
                    pause.as_mut().poll(context)
                })
                .await;
            }
            Ok(String::new())
        });
        spin.timeout(3 * SECOND).retry(Retry::default().fail_after(1)).await
    }
    on_strict(busy, defaults, async |site, _| {
        site.begin("a", 0).await;
        assert!(site.result("a").await.unwrap_err().to_string().contains("timed out"));
        Ok(())
    });
}
