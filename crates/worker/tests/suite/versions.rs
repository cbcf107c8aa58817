//! Tasks that an earlier release has stored, and workers of an earlier release.

use std::path::Path;

use durable::Settings;
use genserver::{Cx, GenServer, HandleCall, Outcome as Turn, ReplyTo, Request, Wire};
use serde::{Deserialize, Serialize};
use worker::Task;
use workflow::__worker::{Link, Load, Offer, Permission};
use workflow::Workflow;

use super::site::*;

/// A test wrote it at commit 89d652bb, whose gates and rows were those of release 0.1.6, in a store that was held at version 4.
pub(super) fn restore_frozen() {
    let backup = include_bytes!("../golden/4-refused-input.backup");
    let settings = Settings::default().shards(2).without(durable::Rule::RestoreReadOnly);
    durable::restore(&backup[..], Path::new("/data"), &"n1".parse().unwrap(), &settings, drop).unwrap();
}

/// Version 4 has refused the input of `large`, and has delayed `work` until the upgrade.
#[test]
fn a_large_input_stays_refused_after_the_upgrade_for_which_at_most_once_waits() {
    async fn both(wf: Workflow, seconds: u32) -> Outcome {
        let refused =
            wf.task("large", Task::<String, ()>::named("work"), &"x".repeat(300_000)).await.unwrap_err();
        wf.task("work", WORK, &seconds).at_most_once().await?;
        Ok(refused.to_string())
    }
    on_cluster(1, "from version 4", both, async |site| {
        site.add_worker(sleeper).await;
        assert!(site.result_after(30, "a").await.unwrap().contains("cannot be sent"));
        Ok(())
    });
}

/// The message by which a worker of release 0.1.5 begins an attempt.
#[derive(Serialize, Deserialize)]
struct BeginTask {
    offer: Offer,
    claim: u64,
    worker: String,
    trial: Option<()>,
}

impl Wire for BeginTask {
    const TAG: &'static str = "workflow.begin_task";
}

impl Request for BeginTask {
    type Reply = Permission;
}

struct ReleasedRun;

impl GenServer for ReleasedRun {}

impl HandleCall<BeginTask> for ReleasedRun {
    async fn call(&mut self, _: BeginTask, _: ReplyTo<Permission>, _: &mut Cx<Self>) -> Turn {
        unreachable!("it only gives the address its type")
    }
}

#[test]
fn a_worker_of_0_1_5_is_refused_with_the_way_to_upgrade_and_its_task_loses_no_attempt() {
    async fn once(wf: Workflow, seconds: u32) -> Outcome {
        wf.task("work", WORK, &seconds).at_most_once().await
    }
    on_site(once, async |site| {
        site.begin("a", 0).await;
        site.pass(1).await;
        let begin = site.nodes.on("n1", async |node| {
            let link = Link::new(node.store(), "work", "old").unwrap();
            let offer = loop {
                if let Some(offer) = link.heartbeat(Load { slots: 1, ..Load::default() }).await?.offers.pop()
                {
                    break offer;
                }
                pass(1).await;
            };
            let begin = BeginTask {
                offer: offer.clone(),
                claim: link.claim(),
                worker: "old".to_owned(),
                trial: None,
            };
            let permission = node.store().kind::<ReleasedRun>("workflow:flows").key("a").call(begin).await?;
            link.finish(&offer, None).await?;
            sim::Result::Ok(permission)
        });
        assert!(matches!(begin.await??, Permission::Refused));
        let error = site.after(0, "a").await.pending["work"].last_error.clone().unwrap();
        assert!(error.contains("release 0.1.5") && error.contains("upgrade"), "{error}");
        site.add_worker(sleeper).await;
        assert_eq!(site.result_after(60, "a").await.unwrap(), "1");
        Ok(())
    });
}
