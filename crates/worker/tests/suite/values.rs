//! Progress, checkpoints, and large inputs and results.

use std::time::Duration;

use bytes::Bytes;
use clusterluck::sim::SECOND;
use serde::{Deserialize, Serialize};
use worker::{Attempt, Failure, Task, Worker};
use workflow::{Retry, Workflow};

use super::site::*;

#[test]
fn waiting_values_are_stored_together_in_order_and_take_none_of_the_timeout() {
    async fn hurried(wf: Workflow, rows: u32) -> Outcome {
        wf.task("work", WORK, &rows)
            .timeout(Duration::from_millis(2))
            .retry(Retry::default().fail_after(1))
            .await
    }
    on_site(hurried, async |site| {
        site.add_worker(|| {
            Worker::new().task(WORK, async |rows, attempt| {
                for row in 0..rows {
                    attempt.emit(&(row % 10)).await?;
                }
                Ok(String::new())
            })
        })
        .await;
        site.begin("a", 5_000).await;
        site.result_after(2, "a").await.unwrap();
        assert_eq!(site.progress("a").await, "0123456789".repeat(500) + ".");
        Ok(())
    });
}

#[test]
fn the_largest_values_of_progress_do_not_share_a_turn() {
    on_site(one_task, async |site| {
        site.add_worker(|| {
            Worker::new().blocking(WORK, |_, attempt| {
                (0..6).try_for_each(|_| attempt.emit_blocking(&"x".repeat(255 << 10)))?;
                Ok(String::new())
            })
        })
        .await;
        site.begin("a", 0).await;
        site.result_after(3, "a").await.unwrap();
        Ok(())
    });
}

#[test]
fn progress_that_would_arrive_as_another_variant_is_rejected() {
    #[derive(Serialize, Deserialize)]
    #[serde(untagged)]
    enum Amount {
        Percent(u8),
        Cents(u64),
    }
    on_site(one_task, async |site| {
        site.add_worker(|| {
            Worker::new().task(WORK, async |_, attempt| {
                attempt.emit(&Amount::Percent(5)).await?;
                let rejected = attempt.emit(&Amount::Cents(50)).await.err();
                Ok(format!("{rejected:?}"))
            })
        })
        .await;
        site.begin("a", 0).await;
        assert!(site.result_after(2, "a").await.unwrap().contains("narrower variant"));
        assert_eq!(site.progress("a").await, "5.");
        Ok(())
    });
}

#[test]
fn an_attempt_continues_at_the_checkpoint_of_its_own_task() {
    async fn twice(wf: Workflow, rows: u32) -> Outcome {
        wf.task("work", WORK, &rows).await?;
        wf.task("work", WORK, &1).await
    }
    async fn import(rows: u32, attempt: Attempt) -> Outcome {
        for row in attempt.checkpoint()?.unwrap_or(0)..rows {
            if note(&row.to_string()) < 3 && row == 2 {
                assert!(attempt.checkpoint::<String>().is_err());
                return Err(Failure::new("down"));
            }
            pass(2).await;
            attempt.emit(&(row + 1)).await?;
        }
        Ok(String::new())
    }
    on_site(twice, async |site| {
        site.add_worker(|| Worker::new().task(WORK, import)).await;
        site.begin("a", 4).await;
        site.pass(3).await;
        site.restart("c1");
        site.result_after(30, "a").await.unwrap();
        assert_eq!(log(), "0 1 1 2 2 2 3 0");
        Ok(())
    });
}

#[test]
fn large_inputs_and_results_arrive_whole_through_retries_and_restarts() {
    const RENDER: Task<(String, Bytes), String> = Task::named("work");
    fn page(letter: u8) -> Vec<u8> {
        (0..600_000_u32).map(|place| letter + (place % 7) as u8).collect()
    }
    async fn invoices(wf: Workflow, _: u32) -> Outcome {
        let render = |name: &str| wf.task(name, RENDER, &(name.to_owned(), page(name.as_bytes()[0]).into()));
        let step = wf.step("step", async |_| Ok(Bytes::from(page(b's'))));
        let (first, second, third) = tokio::try_join!(render("a"), render("k"), step)?;
        wf.sleep("replay", SECOND).await?;
        Ok((first.as_bytes() == page(b'a') && second.as_bytes() == page(b'k') && third == page(b's'))
            .to_string())
    }
    on_site(invoices, async |site| {
        site.begin("a", 0).await;
        site.pass(2).await;
        site.deploy("first").await;
        site.add_worker(|| {
            Worker::new().slots(2).task(RENDER, async |(name, page), _| match note(&name) {
                1 => Err(Failure::new("down")),
                _ => Ok(String::from_utf8(page.into())?),
            })
        })
        .await;
        assert_eq!(site.result_after(10, "a").await.unwrap(), "true");
        let state = site.state("a").await;
        assert!(
            state.contains("results") && !state.contains("inputs") && !state.contains("outputs"),
            "{state}"
        );
        Ok(())
    });
}
