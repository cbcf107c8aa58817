//! A task that the function spawns sends the store nothing. One that a step spawns may.

use durable::names::Server;
use sim::SECOND;
use workflow::{Status, Workflow};

use super::builds::Site;
use super::flows::*;

const COUNTERS: Server<Counter> = Server::named("counters");

async fn count(site: &Site, key: &'static str) -> u64 {
    site.with(async move |store| counter(&store, key).add(0).await).await.unwrap()
}

/// Its input is the delay of the task. Its key says what it does meanwhile.
#[expect(clippy::disallowed_methods, reason = "the detached task is the mistake")]
async fn careless(wf: Workflow, _: Outside, delay: u64) -> Outcome {
    let own = wf.get(COUNTERS).key(wf.key());
    let task = tokio::spawn(async move {
        if delay > 0 {
            pass(u32::try_from(delay).unwrap()).await;
        }
        own.add(1).await
    });
    match wf.key().split(' ').next() {
        Some("sleeps") => wf.sleep("minute", 60 * SECOND).await?,
        Some("works") => {
            let work = wf.step("work", async |_| {
                pass(10).await;
                Ok(())
            });
            work.await?;
        }
        Some("joins") => drop(task.await),
        _ => {}
    }
    Ok(String::new())
}

#[test]
fn a_task_of_the_function_pauses_the_run_and_sends_nothing() {
    on_strict(careless, unchecked, async |site, _| {
        let at_once = ["sleeps", "works", "joins", "returns"].map(|key| (key, 0));
        let later = ["sleeps later", "works later", "joins later", "returns later"].map(|key| (key, 3));
        for (key, delay) in [at_once, later].concat() {
            site.begin(key, delay).await;
            let summary = site.after(100, key).await;
            assert_eq!(count(&site, key).await, 0, "{key}");
            assert_paused(&summary, "a task has a handle that `wf.get` made outside a step");
        }
        Ok(())
    });
}

#[test]
fn a_lenient_run_keeps_the_requests_of_its_tasks() {
    on_flows(
        1,
        careless,
        |kind| unchecked(kind).lenient(),
        async |site, _| {
            site.begin("joins", 0).await;
            site.result("joins").await?;
            assert_eq!(count(&site, "joins").await, 1);
            Ok(())
        },
    );
}

#[test]
fn a_task_of_a_step_calls_the_store_also_after_its_step_and_its_run() {
    #[expect(clippy::disallowed_methods, reason = "the tasks outlive their step")]
    async fn careful(wf: Workflow, _: Outside, _: u64) -> Outcome {
        let counters = wf.get(COUNTERS);
        let ada = counters.key("ada");
        let spawn = wf.step("spawn", async |_| {
            for delay in [0, 10, 100] {
                for handle in [ada.clone(), counters.key("ada"), wf.get(COUNTERS).key("ada")] {
                    tokio::spawn(async move {
                        pass(delay).await;
                        handle.add(1).await
                    });
                }
            }
            tokio::spawn(ada.add(1).into_future()).await??;
            Ok(ada.add(1).await?)
        });
        spawn.await?;
        wf.sleep("minute", 60 * SECOND).await?;
        wf.call("add", ada.add(1)).await?;
        Ok(String::new())
    }
    on_strict(careful, defaults, async |site, _| {
        site.begin("a", 0).await;
        assert_eq!(site.after(200, "a").await.status, Status::Completed);
        assert_eq!(count(&site, "ada").await, 12);
        Ok(())
    });
}
