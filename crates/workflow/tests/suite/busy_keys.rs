//! Many runs that call one key.

use std::ops::Range;
use std::time::Duration;

use futures_util::future::join_all;
use sim::SECOND;
use tokio::time::Instant;
use workflow::{Error, Status, Workflow};

use super::builds::{Site, on_build};
use super::flows::*;

const IN_A_STEP: u64 = 0;
const CALL: u64 = 1;
const REFUSED: u64 = 2;
const SLOW: u64 = 3;
const RACING: u64 = 4;
const TOO_LARGE: u64 = 5;

async fn debit(wf: Workflow, Outside { counters, .. }: Outside, case: u64) -> Outcome {
    let key = counters.key("busy");
    match case {
        IN_A_STEP => {
            wf.step("add", async |step| Ok(key.add(1).idempotency_key(step.idempotency_key()).await?)).await?
        }
        CALL => wf.call("add", key.add(1)).await?,
        REFUSED => wf.call("take", key.take(u64::MAX)).await??,
        SLOW => wf.call("add", key.add_slowly(1)).await.map(|()| 0)?,
        RACING => wf.timeout("deadline", 3 * SECOND, wf.call("add", key.add_slowly(1))).await.map(|()| 0)?,
        _ => wf.call("add", key.add_loudly(300_000)).await?.len() as u64,
    };
    Ok(String::new())
}

impl Site {
    async fn execute_all(&self, numbers: Range<usize>, case: u64) -> Vec<Result<String, Error>> {
        let key = move |nth| format!("{case} {nth}");
        self.with(async move |store| join_all(numbers.map(|nth| run(&store, &key(nth)).execute(&case))).await)
            .await
    }

    async fn busy(&self) -> u64 {
        self.with(async |store| counter(&store, "busy").add(0).timeout(60 * SECOND).await).await.unwrap()
    }
}

#[tier::slow]
#[test]
fn calls_take_at_most_three_times_as_long_as_plain_ones() {
    on_flows(3, debit, unchecked, async |site, _| {
        site.world.run_for(10 * SECOND).await;
        let mut times = [Duration::ZERO; 2];
        // The slowest run decides a round, which therefore varies by half.
        for first in [0, 200, 400, 600] {
            for (case, time) in [IN_A_STEP, CALL].into_iter().zip(&mut times) {
                let began = Instant::now();
                assert!(site.execute_all(first..first + 200, case).await.iter().all(Result::is_ok));
                *time += began.elapsed();
            }
        }
        assert!(times[1] <= 3 * times[0], "{times:?}");
        let refused = site.execute_all(0..20, REFUSED).await;
        assert!(
            refused
                .iter()
                .all(|result| result.as_ref().is_err_and(|error| error.to_string().ends_with("too little")))
        );
        assert!(site.journal("2 19").await[1].is_refused());
        assert_eq!(site.busy().await, 1_600);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn each_call_takes_effect_once_through_crashes_and_exactly_those_that_the_function_saw() {
    for case in [SLOW, RACING] {
        let ran = Ran::default();
        on_build(3, declared(&ran, debit, defaults), move |site| async move {
            let keys = move || (0..20).map(move |nth| format!("{case} {nth}"));
            site.with(async move |store| {
                join_all(keys().map(|key| run(&store, &key).start(&case).into_future())).await
            })
            .await;
            for node in ["n2", "n3"] {
                site.world.run_for(SECOND + SECOND / 2).await;
                site.world.crash(node);
                site.world.restart(node);
            }
            site.with(async move |store| {
                join_all(keys().skip(10).map(|key| run(&store, &key).cancel().into_future())).await
            })
            .await;
            let completed =
                site.execute_all(0..20, case).await.iter().filter(|result| result.is_ok()).count();
            assert_eq!(site.busy().await, completed as u64);
            assert!(if case == SLOW { completed >= 10 } else { completed < 10 }, "{completed}");
            Ok(())
        });
    }
}

#[test]
fn a_call_that_fails_commits_nothing_and_holds_up_no_other() {
    on_strict(debit, defaults, async |site, _| {
        for (key, case) in [("first", CALL), ("large", TOO_LARGE), ("last", CALL)] {
            site.begin(key, case).await;
        }
        let summary = site.after(0, "large").await;
        site.result("last").await?;
        assert!(summary.ended_ms.is_none() && site.busy().await == 2);
        assert!(site.cancel("large").await);
        assert_eq!((site.after(5, "large").await.status, site.busy().await), (Status::Cancelled, 2));
        Ok(())
    });
}
