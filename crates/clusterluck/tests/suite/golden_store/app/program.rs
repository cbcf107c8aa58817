//! The app that writes and reads these golden files. It stands for a released program, so it may only gain kinds and plans.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use clusterluck::app::prelude::*;
use clusterluck::workflow::{Overlap, Status, Step};

pub(super) const GUESTS: Server<Guest> = Server::named("guests");
pub(super) const TRIPS: Flow<Plan, u64> = Flow::named("trips");
pub(super) const AIRLINE: Queue = Queue::named("airline");
pub(super) const GO: Signal<u64> = Signal::named("go");

pub(super) fn app(agency: Arc<Agency>) -> App {
    let nightly = durable::Schedule::cron("0 3 * * *", "UTC").unwrap();
    let trips = workflow::Kind::new(trip).schedule("nightly", nightly, &Plan::Audit, Overlap::Skip);
    App::new()
        .shards(1)
        .resource(agency)
        .server(GUESTS)
        .queue(AIRLINE, Limits::new().concurrency(5))
        .workflow_with(TRIPS, trips)
        .signal(TRIPS, GO)
}

/// An address has two encodings, and version 3 of the store writes the readable one.
#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Guest {
    last: Option<IpAddr>,
    visits: Log<IpAddr>,
}

#[clusterluck::server]
impl Guest {
    pub(super) async fn visit(&mut self, from: IpAddr) -> u64 {
        self.last = Some(from);
        self.visits.push(from)
    }

    pub(super) async fn last(&self) -> Option<IpAddr> {
        self.last
    }
}

/// The key of each guest, and the address of its visit. Each guest visits once before the splits, and once after them.
pub(super) fn guests(visit: u8) -> impl Iterator<Item = (String, IpAddr)> {
    (0..16).map(move |number| (format!("guest {number}"), IpAddr::from([192, 0, 2, 16 * visit + number])))
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Plan {
    Audit,
    Queued { is_urgent: bool },
    Scopes,
    Guarded,
    Saga,
}

/// The key and the plan of each run, and its status in the golden files.
pub(super) const RUNS: [(&str, Plan, Status); 6] = [
    ("queued", Plan::Queued { is_urgent: false }, Status::Waiting),
    ("urgent", Plan::Queued { is_urgent: true }, Status::Waiting),
    ("scopes", Plan::Scopes, Status::Waiting),
    ("guarded", Plan::Guarded, Status::Waiting),
    ("refunded", Plan::Saga, Status::Failed),
    ("resumed", Plan::Saga, Status::Waiting),
];

async fn trip(wf: Workflow, plan: Plan) -> Result<u64, Failure> {
    let agency = wf.resource::<Arc<Agency>>();
    let run = wf.key().split('/').next().unwrap();
    let post = |name: &'static str| {
        wf.step(name, move |step: Step| std::future::ready(agency.post(run, name, step.idempotency_key())))
    };
    let stay = async || {
        post("book").await?;
        let nights = wf.receive(GO).await?;
        post("confirm").await?;
        Ok(nights)
    };
    match plan {
        Plan::Audit => post("audit").await.map(|()| 0),
        Plan::Queued { is_urgent } => {
            post("fly").queue(AIRLINE).tenant("acme").priority(is_urgent.into()).await?;
            Ok(wf.receive(GO).await?)
        }
        Plan::Scopes => {
            let city = async {
                wf.map("tours", 0..2, 2, |_| post("book")).await?;
                wf.scope("hotel", stay()).await
            };
            wf.scope("rome", city).await
        }
        // Here the inner scopes exist before the outer ones.
        Plan::Guarded => wf.uncancellable(wf.scope("rome", wf.scope("hotel", stay()))).await,
        Plan::Saga => {
            let saga = wf.saga();
            let body = async {
                saga.undo(post("refund")).reverses("charge");
                post("charge").await?;
                post("ticket").await?;
                wf.receive(GO).await
            };
            saga.run(body).await
        }
    }
}

/// The outside world.
#[derive(Default)]
pub(super) struct Agency {
    pub(super) is_sold_out: AtomicBool,
    /// The run, the step and the idempotency key of each request that took effect, in order.
    requests: Mutex<Vec<[String; 3]>>,
}

impl Agency {
    pub(super) fn requests(&self) -> Vec<[String; 3]> {
        self.requests.lock().unwrap().clone()
    }

    /// The steps of each run.
    pub(super) fn steps(&self) -> Vec<String> {
        let mut by_run = BTreeMap::<String, Vec<String>>::new();
        for [run, step, _] in self.requests() {
            by_run.entry(run).or_default().push(step);
        }
        by_run.iter().map(|(run, steps)| format!("{run}: {}", steps.join(" "))).collect()
    }

    fn post(&self, run: &str, step: &str, idempotency_key: &str) -> Result<(), Failure> {
        if step == "ticket" && self.is_sold_out.load(Ordering::Relaxed) {
            return Err(Failure::refused("sold out"));
        }
        self.requests.lock().unwrap().push([run, step, idempotency_key].map(str::to_owned));
        Ok(())
    }
}
