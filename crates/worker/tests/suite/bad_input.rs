//! Mistakes in names, types, sizes and settings.

use clusterluck::client;
use serde::{Deserialize, Serialize};
use worker::{Task, Worker};
use workflow::Workflow;
use workflow::names::Queue;

use super::site::*;

#[tier::slow]
#[test]
fn a_task_that_no_node_declares_pauses_its_runs_until_a_deploy_brings_it_back() {
    on_site(one_task, async |site| {
        site.add_worker(|| sleeper().task(Task::named("unknown"), sleep)).await;
        for key in ["running", "waiting"] {
            site.begin(key, 30).await;
            site.pass(1).await;
        }
        site.deploy("without the task").await;
        site.begin("new", 0).await;
        site.pass(15).await;
        for key in ["running", "waiting", "new"] {
            assert_paused(&site.after(0, key).await, "the task `work` is not declared");
        }
        site.pass(20).await;
        site.deploy("first").await;
        site.pass(45).await;
        for key in ["running", "waiting", "new"] {
            assert_eq!(site.result_after(0, key).await.unwrap(), "1");
        }
        Ok(())
    });
}

#[test]
fn a_value_of_another_type_fails_its_attempts_until_the_worker_is_fixed() {
    on_site(one_task, async |site| {
        let wrong_input = || Worker::new().task(Task::named("work"), async |_: u8, _| Ok(String::new()));
        let wrong_result = || Worker::new().task(Task::named("work"), async |seconds: u32, _| Ok(seconds));
        let errors = ["its input does not fit the worker's `u8`", "its result does not fit the task's type"];
        site.begin("a", 300).await;
        for (worker, error) in [wrong_input, wrong_result].into_iter().zip(errors) {
            let machine = site.add_worker(worker).await.names().remove(0);
            let summary = site.after(20, "a").await;
            assert!(summary.pending["work"].last_error.as_ref().unwrap().contains(error), "{summary:?}");
            site.world.kill(&machine);
        }
        site.add_worker(|| Worker::new().task(WORK, async |seconds, _| Ok(seconds.to_string()))).await;
        assert_eq!(site.result_after(40, "a").await.unwrap(), "300");
        Ok(())
    });
}

#[test]
fn an_older_worker_does_not_ignore_a_new_field() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        seconds: u32,
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        seconds: u32,
        watermark: Option<String>,
    }
    async fn marked(wf: Workflow, seconds: u32) -> Outcome {
        let watermark = (seconds > 0).then(|| "acme".to_owned());
        wf.task("work", Task::named("work"), &New { seconds, watermark }).await
    }
    on_site(marked, async |site| {
        site.add_worker(|| {
            Worker::new()
                .task(Task::named("work"), async |_: Old, attempt| Ok(note(key_of(&attempt)).to_string()))
        })
        .await;
        site.begin("marked", 1).await;
        site.begin("plain", 0).await;
        let summary = site.after(5, "marked").await;
        assert_eq!(log(), "plain");
        assert!(summary.pending["work"].last_error.as_ref().unwrap().contains("`watermark`"), "{summary:?}");
        Ok(())
    });
}

#[tier::slow]
#[test]
fn a_value_over_the_limit_fails_only_its_own_task() {
    const DOUBLE: Task<String, String> = Task::named("work");
    async fn doubled(wf: Workflow, kibibytes: u32) -> Outcome {
        wf.task("double", DOUBLE, &"x".repeat(kibibytes as usize * 1_024))
            .await
            .map(|text| text.len().to_string())
    }
    on_site(doubled, async |site| {
        site.add_worker(|| Worker::new().task(DOUBLE, async |text, _| Ok(text.repeat(2)))).await;
        for (kibibytes, text) in [
            (16_384, "the input of `double` cannot be sent"),
            (8_192, "its result of 16777221 bytes is over the limit"),
            (8_191, "16775168"),
        ] {
            site.begin(&kibibytes.to_string(), kibibytes).await;
            let outcome = site
                .result_after(10, &kibibytes.to_string())
                .await
                .unwrap_or_else(|failure| failure.to_string());
            assert!(outcome.contains(text), "{outcome}");
        }
        Ok(())
    });
}

#[test]
fn a_second_queue_is_not_ignored() {
    async fn queued(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).queue(Queue::named("other")).await
    }
    on_site(queued, async |site| {
        site.begin("a", 0).await;
        assert_paused(&site.after(1, "a").await, "remove its `queue`");
        Ok(())
    });
}

#[test]
fn the_limits_of_a_task_are_not_ignored_on_a_step() {
    on_site(
        |wf, _| async move { wf.step("pay", async |_| Ok(note("paid").to_string())).at_most_once().await },
        async |site| {
            site.begin("a", 0).await;
            assert_paused(&site.after(1, "a").await, "`pay` is no task");
            assert_eq!(log(), "");
            Ok(())
        },
    );
}

#[test]
fn wrong_settings_are_named() {
    for (worker, error) in [
        (Worker::new(), "the worker has no tasks"),
        (sleeper().task(WORK, sleep), "the worker's task `work` has two functions"),
        (sleeper().slots(0), "the worker's task `work` has 0 slots: expected 1 to 512"),
        (sleeper().slots_for("wrok", 2), "the worker's task `wrok` has slots, but no function"),
    ] {
        assert_eq!(worker.check().unwrap_err().to_string(), error);
    }
    for (variable, value) in [("CLUSTERLUCK_MEET", "a:1,b"), ("CLUSTERLUCK_COOKIE", "")] {
        assert_eq!(client::Builder::from_vars([(variable, value)]).unwrap_err().variable, variable);
    }
}
