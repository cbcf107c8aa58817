//! Inputs whose type changes, or whose order does.

use std::collections::HashSet;
use std::net::IpAddr;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Kind, Workflow, Workflows};

use super::builds::{Build, on_build};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Old {
    tags: HashSet<u8>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct New {
    tags: HashSet<u8>,
    origin: Option<IpAddr>,
}

/// Restarts with its input until a signal makes it return that input.
fn program<I: Serialize + DeserializeOwned + Send + Sync + 'static>() -> Build {
    let plan = async |wf: Workflow, plan: I| match wf.receive(Signal::named("restart")).await? {
        true => wf.restart(&plan).await,
        false => Ok::<I, Failure>(plan),
    };
    Arc::new(move |app| Ok(workflow::names::Flow::named("plans").declare(&app.member, Kind::new(plan))?))
}

#[test]
fn a_restart_keeps_a_field_that_its_build_does_not_know_and_a_hash_set_is_the_same_input() {
    on_build(1, program::<New>(), async |site| {
        let plan = || New { tags: (0..20).collect(), origin: Some([10, 0, 0, 1].into()) };
        let run = |store: durable::Store| Workflows::<New, New>::new(&store, "plans").key("ada");
        for is_new in [true, false] {
            assert_eq!(site.with(async move |store| run(store).start(&plan()).await).await?, is_new);
        }
        for (build, restarts) in [(program::<Old>(), true), (program::<New>(), false)] {
            site.switch_to(build).await;
            site.with(async move |store| run(store).send(Signal::named("restart"), &restarts).await).await?;
            site.world.run_for(SECOND).await;
        }
        assert_eq!(site.with(async move |store| run(store).result().await).await?, plan());
        Ok(())
    });
}

#[test]
fn a_random_default_of_an_input_is_the_same_in_each_replay() {
    #[derive(Serialize, Deserialize)]
    struct Job {
        #[serde(default = "netkernel::host::random")]
        id: u64,
    }
    let job = async |wf: Workflow, job: Job| {
        let seen = wf.step("reserve", async |_| Ok(job.id)).await?;
        wf.receive(Signal::named("go")).await.map(|()| seen == job.id)
    };
    on_build(
        1,
        Arc::new(move |app| Ok(workflow::names::Flow::named("jobs").declare(&app.member, Kind::new(job))?)),
        async |site| {
            let run = |store: durable::Store| Workflows::<durable::Value, bool>::new(&store, "jobs").key("a");
            for is_new in [true, false] {
                assert_eq!(
                    site.with(async move |store| run(store).start(&"{}".parse().unwrap()).await).await?,
                    is_new
                );
                site.restart().await;
            }
            site.with(async move |store| run(store).send(Signal::named("go"), &()).await).await?;
            assert!(site.with(async move |store| run(store).result().await).await?);
            Ok(())
        },
    );
}

#[test]
fn inputs_that_differ_in_the_last_digit_of_a_long_integer_are_not_the_same() {
    on_build(1, program::<u128>(), async |site| {
        let run = |store: durable::Store| Workflows::<u128, u128>::new(&store, "plans").key("ada");
        site.with(async move |store| run(store).start(&u128::MAX).await).await?;
        let repeated = site.with(async move |store| run(store).start(&(u128::MAX - 1)).await).await;
        assert!(matches!(repeated, Err(workflow::Error::InputDiffers)), "{repeated:?}");
        Ok(())
    });
}
