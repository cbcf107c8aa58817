//! An untagged enum reaches a run and its readers as the variant that it is, or not at all.

use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::sync::Arc;

use durable::Store;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use workflow::names::Signal;
use workflow::{Failure, Kind, Run, Workflow, Workflows};

use super::builds::{Build, on_build};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Target {
    Name(String),
    Ip(IpAddr),
    Host { host: u8 },
    Port { host: u8, port: u8 },
}

/// The same enum in another program, which has its variants in the right order.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Ordered {
    Ip(IpAddr),
    Name(String),
}

const IP: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
const HIDDEN: [Target; 2] = [Target::Ip(IP), Target::Port { host: 1, port: 2 }];
const NEXT: Signal<Target> = Signal::named("next");

fn run<I, O>(store: &Store, key: &str) -> Run<I, O> {
    Workflows::new(store, "probes").key(key)
}

#[track_caller]
fn is_rejected(result: Result<impl Debug, impl Display>) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains("Target") && error.contains("narrower variant"), "{error}");
}

/// Writes a hidden variant to the place that its key begins with.
async fn write(wf: Workflow, sample: usize) -> Result<Target, Failure> {
    let target = &HIDDEN[sample].clone();
    if wf.key().starts_with("step") {
        return wf.step("find", async |_| Ok(target.clone())).await;
    }
    if wf.key().starts_with("progress") {
        wf.step("report", async |step| step.emit(target).await).await?;
    }
    Ok(target.clone())
}

fn program(configure: fn(Kind<usize, Target>) -> Kind<usize, Target>) -> Build {
    Arc::new(move |app| {
        Ok(workflow::names::Flow::named("probes").declare(&app.member, configure(Kind::new(write)))?)
    })
}

#[test]
fn an_input_or_signal_that_would_be_another_variant_is_rejected() {
    let probe = async |wf: Workflow, first: Target| {
        Ok::<_, Failure>([first, wf.receive(Signal::named("next")).await?])
    };
    let program: Build = Arc::new(move |app| {
        Ok(workflow::names::Flow::named("probes").declare(&app.member, Kind::new(probe).accepting(NEXT))?)
    });
    on_build(1, program, async |site| {
        site.with(async |store| {
            let name = Target::Name(IP.to_string());
            let started = run::<Target, [Target; 2]>(&store, "a");
            started.start(&name).await.unwrap();
            for target in HIDDEN {
                is_rejected(run::<_, ()>(&store, "b").start(&target).await);
                is_rejected(started.send(NEXT, &target).await);
            }
            // Only the leader knows the type that would read these.
            is_rejected(run::<_, ()>(&store, "b").start(&Ordered::Ip(IP)).await);
            is_rejected(started.send(Signal::named("next"), &Ordered::Ip(IP)).await);
            started.send(NEXT, &name).await.unwrap();
            assert_eq!(started.result().await.unwrap(), [name.clone(), name]);
        })
        .await;
        Ok(())
    });
}

#[test]
fn a_result_or_progress_that_is_not_read_back_is_kept_for_a_reader_with_the_right_order() {
    on_build(1, program(|kind| kind), async |site| {
        site.with(async |store| {
            is_rejected(run::<usize, Target>(&store, "progress").execute(&0).await);
            let ended = run::<usize, Ordered>(&store, "progress");
            assert_eq!(ended.result().await.unwrap(), Ordered::Ip(IP));
            assert!(ended.progress::<Target>(0).next().await.is_err());
            assert!(ended.progress::<Ordered>(0).next().await.is_ok());
        })
        .await;
        Ok(())
    });
}

#[test]
fn a_result_or_progress_that_an_earlier_variant_would_read_in_part_is_kept_too() {
    on_build(1, program(|kind| kind), async |site| {
        site.with(async |store| {
            is_rejected(run::<usize, Target>(&store, "progress").execute(&1).await);
            let ended = run::<usize, serde_json::Value>(&store, "progress");
            assert_eq!(ended.result().await.unwrap()["port"], 2);
            assert!(ended.progress::<Target>(0).next().await.is_err());
        })
        .await;
        Ok(())
    });
}

#[test]
fn a_run_stops_at_a_value_that_reads_back_as_another_variant() {
    on_build(1, program(Kind::read_back::<Target>), async |site| {
        for place in ["step", "progress", "result"] {
            for sample in 0..HIDDEN.len() {
                let run = move |store: Store| run::<usize, Target>(&store, &format!("{place} {sample}"));
                site.with(async move |store| run(store).start(&sample).await).await?;
                site.world.run_for(SECOND).await;
                let summary = site.with(async move |store| run(store).describe().await).await?;
                assert!(format!("{summary:?}").contains("narrower variant"), "{summary:?}");
            }
        }
        Ok(())
    });
}

#[test]
fn a_marked_signal_is_a_repetition_of_one_that_an_earlier_release_has_sent() {
    let wait = async |wf: Workflow, (): ()| wf.receive(Signal::<()>::named("end")).await;
    let program: Build =
        Arc::new(
            move |app| Ok(workflow::names::Flow::named("probes").declare(&app.member, Kind::new(wait))?),
        );
    on_build(1, program, async |site| {
        site.with(async |store| {
            let run = run::<(), ()>(&store, "a");
            run.start(&()).await?;
            // A bare address has the bytes that the enum had.
            run.send(Signal::named("next"), &IP).idempotency_key("once").await?;
            run.send(Signal::named("next"), &Ordered::Ip(IP)).idempotency_key("once").await
        })
        .await?;
        Ok(())
    });
}
