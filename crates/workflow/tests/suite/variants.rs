//! An untagged enum reaches a run and its readers as the variant that it is, or not at all.

use std::fmt::{Debug, Display};
use std::net::IpAddr;
use std::slice;
use std::sync::Arc;

use durable::Store;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sim::SECOND;
use workflow::names::{Flow, Signal};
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
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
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

/// Only their discriminants tell these from an earlier variant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Twin {
    Email(String),
    Phone(String),
    Percent(u8),
    Cents(u64),
}

trait Sample: Serialize + DeserializeOwned + Debug + Clone + PartialEq + Send + Sync + 'static {}
impl<T: Serialize + DeserializeOwned + Debug + Clone + PartialEq + Send + Sync + 'static> Sample for T {}

/// Writes a sample to the place that its input names, and returns the last one.
fn writing<T: Sample>(samples: Vec<T>) -> Build {
    async fn write<T: Sample>(wf: Workflow, place: String, value: T, last: T) -> Result<T, Failure> {
        let value = &value;
        match place.as_str() {
            "step" => drop(wf.step("find", async |_| Ok(value.clone())).await?),
            "progress" => wf.step("report", async |step| step.emit(value).await).await?,
            "list" => wf.step("report", async |step| step.emit(slice::from_ref(value)).await).await?,
            "thread" => {
                let value = value.clone();
                wf.blocking_step("report", move |step| step.emit(&value)).await?;
            }
            "input" => wf.child("child", &wf.get(Flow::<T, ()>::named("others")), value).await?,
            _ => return Ok(value.clone()),
        }
        Ok(last)
    }
    Arc::new(move |app| {
        let samples = samples.clone();
        let function = move |wf, (place, nth): (String, usize)| {
            write(wf, place, samples[nth].clone(), samples[samples.len() - 1].clone())
        };
        Ok(Flow::named("probes").declare(&app.member, Kind::new(function))?)
    })
}

/// All samples but the last would arrive as another variant.
fn stops_at<T: Sample>(samples: Vec<T>, places: &'static [&'static str]) {
    on_build(1, writing(samples.clone()), move |site| {
        let mut hidden = samples.clone();
        async move {
            let right = hidden.pop().unwrap();
            for (place, nth) in places.iter().flat_map(|place| (0..hidden.len()).map(move |nth| (place, nth)))
            {
                let run = move |store: Store| run::<_, T>(&store, &format!("{place} {nth}"));
                site.with(async move |store| run(store).start(&((*place).to_owned(), nth)).await).await?;
                site.world.run_for(SECOND).await;
                let summary = site.with(async move |store| run(store).describe().await).await?;
                assert!(format!("{summary:?}").contains("narrower variant"), "{place} {nth}: {summary:?}");
            }
            let input = ("result".to_owned(), hidden.len());
            let result =
                site.with(async move |store| run::<_, T>(&store, "right").execute(&input).await).await?;
            assert_eq!(result, right);
            Ok(())
        }
    });
}

#[test]
fn an_input_or_signal_that_would_be_another_variant_is_rejected() {
    let probe = async |wf: Workflow, first: Target| {
        Ok::<_, Failure>([first, wf.receive(Signal::named("next")).await?])
    };
    let program: Build =
        Arc::new(
            move |app| Ok(Flow::named("probes").declare(&app.member, Kind::new(probe).accepting(NEXT))?),
        );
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
fn a_sender_that_has_not_declared_the_kind_rejects_another_variant() {
    on_build(1, Arc::new(|_| Ok(())), async |site| {
        site.with(async |store| {
            let run = run::<Twin, ()>(&store, "a");
            for twin in [Twin::Phone("1".to_owned()), Twin::Cents(50)] {
                let errors =
                    [run.start(&twin).await.err(), run.send(Signal::named("next"), &twin).await.err()];
                assert!(errors.iter().all(|error| format!("{error:?}").contains("narrower")), "{errors:?}");
            }
        })
        .await;
        Ok(())
    });
}

#[test]
fn a_reader_with_another_order_of_variants_rejects_a_result_or_progress() {
    fn check<T: Sample>(written: T) {
        on_build(1, writing(vec![written]), async |site| {
            site.with(async |store| {
                let ended = run::<_, Target>(&store, "a");
                is_rejected(ended.execute(&("progress".to_owned(), 0)).await);
                assert!(ended.progress::<Target>(0).next().await.is_err());
                assert!(ended.progress::<T>(0).next().await.is_ok());
                assert!(run::<(), T>(&store, "a").result().await.is_ok());
            })
            .await;
            Ok(())
        });
    }
    check(Ordered::Ip(IP));
    check(serde_json::json!({"host": 1, "port": 2}));
}

#[test]
fn a_run_stops_at_a_value_that_reads_back_as_another_variant() {
    let [ip, port] = HIDDEN;
    stops_at(vec![ip, port, Target::Host { host: 1 }], &["step", "progress", "list", "result"]);
}

#[test]
fn a_run_stops_at_a_variant_that_has_the_bytes_of_an_earlier_one() {
    let samples = vec![Twin::Phone("1".to_owned()), Twin::Cents(50), Twin::Cents(500)];
    stops_at(samples, &["result", "progress", "thread", "input", "step"]);
}

#[test]
fn a_marked_signal_is_a_repetition_of_one_that_an_earlier_release_has_sent() {
    let wait = async |wf: Workflow, (): ()| wf.receive(Signal::<()>::named("end")).await;
    let program: Build =
        Arc::new(move |app| Ok(Flow::named("probes").declare(&app.member, Kind::new(wait))?));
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
