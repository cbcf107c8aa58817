//! Large results, and many operations at once.

use std::collections::BTreeMap;

use futures_util::future::try_join_all;
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Kind, Resume, Retry, Status, Workflow};

use super::flows::*;

/// Its result is a checksum of the step's.
async fn fetch(wf: Workflow, Outside { ran, .. }: Outside, bytes: u64) -> Outcome {
    let step = wf.step("fetch", async |_| {
        ran.note(wf.key());
        Ok(String::from_iter((0..bytes / 8).map(|nth| format!("{nth:08}"))))
    });
    let text = match step.retry(Retry::default().fail_after(1)).await {
        Ok(text) => text,
        Err(failure) => return Ok(failure.to_string()),
    };
    wf.receive(Signal::<()>::named("go")).await?;
    Ok(blake3::hash(text.as_bytes()).to_string())
}

#[tier::slow]
#[test]
fn a_large_result_is_recorded_once_and_one_over_the_limit_is_a_failure() {
    on_strict(fetch, unchecked, async |site, ran| {
        let bytes = (16 << 20) - 8;
        site.begin("large", bytes).await;
        site.begin("huge", bytes + 16).await;
        assert!(
            site.result("huge")
                .await?
                .starts_with("`fetch` has run, but its result of 16777229 bytes is over the limit")
        );
        assert_eq!(site.after(5, "large").await.status, Status::Waiting);
        site.restart().await;
        let check = site.with(async |store| {
            let outside =
                Outside { flows: flows(&store), counters: store.kind("counters"), ran: Ran::default() };
            flows(&store).check_deploy(Kind::new(move |wf, input| fetch(wf, outside.clone(), input))).await
        });
        assert_eq!(check.await?.to_string(), "0 of 1 unfinished runs would be affected");
        site.signal("large", "go").await;
        let entry = site.journal("large").await.remove(1);
        assert_eq!(entry.result.as_ref().unwrap().decode::<String>()?, "(16777213 bytes)");
        let text: String =
            site.with(async move |store| run(&store, "large").value(1, &entry).await).await?.decode()?;
        assert!(text.len() as u64 == bytes && text.ends_with("0209714902097150"));
        assert_eq!(site.result("large").await?, blake3::hash(text.as_bytes()).to_string());
        assert_eq!(ran.all(), ["large", "huge"]);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn the_state_stays_small_with_a_thousand_operations_and_they_survive_a_restart() {
    async fn wide(wf: Workflow, _: Outside, count: u64) -> Outcome {
        let sleeps =
            (0..count).map(|nth| wf.sleep(format!("sleep {nth}"), (100 + nth as u32 / 100) * SECOND));
        try_join_all(Vec::from_iter(sleeps)).await.map(|all| all.len().to_string())
    }
    on_strict(wide, unchecked, async |site, _| {
        site.begin("a", 1_000).await;
        assert_eq!(site.after(5, "a").await.pending.len(), 1_000);
        let stored =
            site.with(async |store| store.kind::<()>("workflow:flows").key("a").inspect().await).await?;
        assert!(stored.state.unwrap().bytes < 1_000);
        site.restart().await;
        assert_eq!(site.after(0, "a").await.pending.len(), 1_000);
        assert!(matches!(site.after(98, "a").await.pending.len(), 100..900));
        site.restart().await;
        assert_eq!(site.result("a").await?, "1000");
        assert_eq!(site.journal("a").await.len(), 1_001);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_thousand_failing_steps_with_long_names_and_inputs_can_be_cancelled_and_resumed() {
    async fn wide(wf: Workflow, _: Outside, count: u64) -> Outcome {
        let row = BTreeMap::from_iter((0..9).map(|field| (format!("field {field}"), u64::MAX)));
        let fail = |_| async { Err::<(), _>(Failure::new("e".repeat(256)).retry_after(900 * SECOND)) };
        let steps = (0..count).map(|nth| wf.step(format!("{nth:0100}"), fail).input(&row));
        try_join_all(Vec::from_iter(steps)).await.map(|_| String::new())
    }
    on_strict(wide, unchecked, async |site, _| {
        let key: &str = "k".repeat(200).leak();
        site.begin(key, 1_000).await;
        assert_eq!(site.after(5, key).await.pending.len(), 1_000);
        site.cancel(key).await;
        assert_eq!(site.after(5, key).await.status, Status::Cancelled);
        assert_eq!(site.resume(key, Resume::new().dry_run()).await?.count, 1_000);
        Ok(())
    });
}

#[test]
fn a_saga_and_a_timeout_do_not_multiply_the_size_of_a_future() {
    async fn measure(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let saga = wf.saga();
        let nested = saga.run(wf.timeout("deadline", 9 * SECOND, wf.sleep("wait", SECOND)));
        let bytes = size_of_val(&nested);
        nested.await.map(|()| bytes.to_string())
    }
    on_strict(measure, defaults, async |site, _| {
        site.begin("a", 0).await;
        let bytes: usize = site.result("a").await?.parse()?;
        assert!(bytes < 4_096, "{bytes}");
        Ok(())
    });
}

#[test]
fn a_termination_copies_no_child_into_the_state() {
    async fn parent(wf: Workflow, Outside { flows, .. }: Outside, count: u64) -> Outcome {
        wf.map("items", 0..count, 20, |_| wf.child("child", &flows, &0)).await?;
        wf.receive(Signal::named("go")).await
    }
    on_strict(parent, unchecked, async |site, _| {
        site.begin("a", 20).await;
        assert_eq!(site.after(5, "a").await.pending.len(), 20);
        site.with(async |store| run(&store, "a").terminate().await).await?;
        let stored =
            site.with(async |store| store.kind::<()>("workflow:flows").key("a").inspect().await).await?;
        assert!(stored.state.unwrap().bytes < 2_000);
        Ok(())
    });
}

#[tier::slow]
#[test]
fn map_keeps_its_bound_and_the_order_and_begins_nothing_after_a_failure() {
    async fn squares(wf: Workflow, Outside { ran, .. }: Outside, failing: u64) -> Outcome {
        let square = |item: u64| {
            let ran = &ran;
            wf.step("square", move |_| async move {
                let _running = ran.during(&failing.to_string());
                pass(1 + item as u32 % 3).await;
                if item == failing { Err(Failure::permanent("no")) } else { Ok(item * item) }
            })
        };
        Ok(format!("{:?}", wf.map("items", 0..200, 7, square).await?))
    }
    on_strict(squares, unchecked, async |site, ran| {
        site.begin("all", 999).await;
        site.world.run_for(20 * SECOND).await;
        site.restart().await;
        assert_eq!(
            site.result("all").await?,
            format!("{:?}", Vec::from_iter((0..200).map(|item| item * item)))
        );
        assert_eq!(ran.most_at_once("999"), 7);
        site.begin("some", 0).await;
        assert!(site.result("some").await.is_err());
        let steps = site.journal("some").await.iter().filter(|entry| entry.name.ends_with("square")).count();
        assert!(matches!(steps, 7..=9) && steps == ran.count("+0"));
        Ok(())
    });
}
