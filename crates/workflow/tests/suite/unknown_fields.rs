//! An input with a field that only one of two builds knows.

use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use workflow::names::{Flow, Signal};
use workflow::{Kind, Status, Workflow};

use super::builds::{Build, on_build};
use super::flows::*;

#[derive(Serialize, Deserialize)]
struct Old {}

#[derive(Serialize, Deserialize)]
struct New {
    dry_run: bool,
}

/// Its parent always sends the new input.
fn program<I: Serialize + DeserializeOwned + Send + 'static>() -> Build {
    Arc::new(|app| {
        let parent = async |wf: Workflow, _: u64| {
            wf.child("purge", &wf.get(Flow::<New, String>::named("purges")), &New { dry_run: true }).await
        };
        let purge = async |wf: Workflow, input: I| {
            wf.receive(Signal::<()>::named("go")).await?;
            Ok(serde_json::to_string(&input)?)
        };
        Flow::named("flows").declare(&app.member, Kind::new(parent))?;
        Ok(Flow::named("purges").declare(&app.member, Kind::new(purge))?)
    })
}

#[test]
fn a_child_waits_for_a_build_that_knows_its_input_and_then_survives_a_rollback() {
    on_build(1, program::<Old>(), async |site| {
        site.begin("a", 0).await;
        let child = site.after(2, "a").await.pending["purge"].child.clone().unwrap();
        let key = child.split_once('/').unwrap().1.to_owned();
        let replayed = async || {
            site.world.run_for(10 * sim::SECOND).await;
            let key = key.clone();
            let summary = site.with(async move |store| {
                let run = workflow::Workflows::<(), ()>::new(&store, "purges").key(key);
                run.retry().await.unwrap();
                pass(1).await;
                run.describe().await.unwrap()
            });
            summary.await
        };
        assert_paused(&replayed().await, "its input has the unknown field `dry_run`");
        for build in [program::<New>(), program::<Old>()] {
            site.switch_to(build).await;
            assert_eq!(replayed().await.status, Status::Waiting);
        }
        Ok(())
    });
}
