//! The service that writes and reads the golden stores. It stands for a released program, so it may only gain kinds and plans.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use clusterluck::durable::{self, Batch, Durable, Log, Map, Store, Stream};
use clusterluck::prelude::*;
use clusterluck::sim::{self, SECOND};
use clusterluck::workflow::names::Signal;
use clusterluck::workflow::{self, Failure, Retry, Status, Step, Workflow, Workflows};

use crate::kinds::serve;

pub(super) struct Shop {
    _cluster: Cluster,
    pub(super) store: Store,
    pub(super) customers: Durable<Customer>,
    pub(super) orders: Workflows<Plan, u64>,
    pub(super) provider: Arc<Provider>,
}

impl Shop {
    pub(super) async fn start(builder: Builder, provider: Arc<Provider>) -> sim::Result<Self> {
        let cluster = builder.start().await?;
        let store = cluster.open_store(Some("n1"), |store| store.shards(4)).await?;
        let consumer = |name: &'static str| {
            let provider = Arc::clone(&provider);
            move |batch| std::future::ready(provider.export(name, batch))
        };
        let sales = Stream::new().consumer(CURRENT, consumer(CURRENT)).consumer(STALLED, consumer(STALLED));
        durable::names::EventStream::named("sales").declare(cluster.durable_service(), sales)?;
        let kind = durable::Kind::new(|_: &str| Customer::default())
            .index("debt", |customer: &Customer| (customer.cents < 0).then_some(customer.cents));
        let customers = serve(&cluster, "customers", kind)?;
        let function = {
            let (store, provider) = (store.clone(), Arc::clone(&provider));
            move |wf, plan| order(wf, plan, store.clone(), Arc::clone(&provider))
        };
        let flow = workflow::names::Flow::named("orders");
        flow.declare(cluster.durable_service(), workflow::Kind::new(function).step_timeout(DAY))?;
        let orders = store.get(flow);
        store.ready(30 * SECOND).await?;
        Ok(Self { _cluster: cluster, store, customers, orders, provider })
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
pub(super) struct Customer {
    cents: i64,
    history: Log<Purchase>,
    bought: Map<(String, i64), Payment>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Purchase {
    pub(super) item: String,
    pub(super) cents: i64,
    pub(super) kilograms: Option<f64>,
    pub(super) payment: Payment,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) enum Payment {
    Cash,
    Card { digits: [u8; 4] },
    Vouchers(BTreeMap<String, u32>),
}

#[clusterluck::server]
impl Customer {
    pub(super) async fn buy(&mut self, purchase: Purchase, cx: &mut Cx<Self>) -> u64 {
        self.cents -= purchase.cents;
        self.bought.insert((purchase.item.clone(), purchase.cents), purchase.payment.clone()).await;
        cx.emit("sales", &purchase);
        self.history.push(purchase)
    }

    pub(super) async fn deposit(&mut self, cents: i64) -> i64 {
        self.cents += cents;
        self.cents
    }

    pub(super) async fn balance(&self) -> i64 {
        self.cents
    }

    /// Keeps its transaction undecided.
    pub(super) async fn hang(&mut self) {
        std::future::pending::<()>().await;
    }
}

/// In the order of their items.
pub(super) fn purchases() -> [Purchase; 3] {
    let vouchers = Payment::Vouchers([("spring".to_owned(), 2)].into());
    [
        Purchase { item: "cups".into(), cents: 100, kilograms: None, payment: Payment::Cash },
        Purchase { item: "kettle".into(), cents: 200, kilograms: Some(1.5), payment: vouchers },
        Purchase {
            item: "thé".into(),
            cents: 400,
            kilograms: Some(0.1),
            payment: Payment::Card { digits: [4, 2, 4, 2] },
        },
    ]
}

/// What a run does after its first two operations.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Plan {
    Complete,
    Fail,
    AwaitSignal,
    SleepThenAwaitSignal,
    AwaitChild,
    RefundIfCancelled,
    Charge { attempts: u32 },
    ChargeSlowly,
}

/// The key and the plan of each run, and its status while the provider is down.
pub(super) const RUNS: [(&str, Plan, Status); 12] = [
    ("cancelled", Plan::AwaitSignal, Status::Cancelled),
    ("completed", Plan::Complete, Status::Completed),
    ("failed", Plan::Fail, Status::Failed),
    ("parent", Plan::AwaitChild, Status::Waiting),
    ("paused", Plan::Charge { attempts: 1 }, Status::Paused),
    ("refunding", Plan::RefundIfCancelled, Status::Retrying),
    ("retrying", Plan::Charge { attempts: 100 }, Status::Retrying),
    ("running", Plan::ChargeSlowly, Status::Running),
    ("scheduled", Plan::Complete, Status::Scheduled),
    ("sleeping", Plan::SleepThenAwaitSignal, Status::Waiting),
    ("terminated", Plan::AwaitSignal, Status::Terminated),
    ("waiting", Plan::AwaitSignal, Status::Waiting),
];

async fn order(wf: Workflow, plan: Plan, store: Store, provider: Arc<Provider>) -> Result<u64, Failure> {
    let (provider, key) = (&*provider, wf.key());
    let reserve = |step: Step| async move {
        provider.record(format!("reserve {key}"), step.idempotency_key());
        step.emit("reserving").await?;
        Ok(RESERVED)
    };
    let charge = |step: Step| async move {
        provider.record(format!("charge {key}"), step.idempotency_key());
        while matches!(plan, Plan::ChargeSlowly) && !provider.is_up() {
            tokio::time::sleep(SECOND).await;
        }
        if provider.is_up() { Ok(1) } else { Err(Failure::new("the provider is down")) }
    };
    let reserved = wf.step("reserve", reserve).await?;
    wf.call("count", store.kind::<Customer>("customers").key("till").deposit(1)).await?;
    let added = match plan {
        Plan::Complete => 0,
        Plan::Fail => return Err(Failure::permanent("declined")),
        Plan::AwaitSignal => wf.receive(Signal::named("go")).await?,
        Plan::SleepThenAwaitSignal => {
            wf.set_label("asleep");
            wf.sleep("night", DAY).await?;
            wf.receive(Signal::named("go")).await?
        }
        Plan::AwaitChild => wf.child("part", &Workflows::new(&store, "orders"), &Plan::AwaitSignal).await?,
        Plan::RefundIfCancelled => {
            let cancelled = wf.receive(Signal::<u64>::named("go")).await;
            wf.step("refund", charge).uncancellable().await?;
            cancelled?
        }
        Plan::Charge { attempts } => {
            wf.step("charge", charge).retry(Retry::default().pause_after(attempts)).await?
        }
        Plan::ChargeSlowly => wf.step("charge", charge).await?,
    };
    Ok(reserved + added)
}

/// The outside world. It is down at first.
#[derive(Default)]
pub(super) struct Provider {
    is_up: AtomicBool,
    /// The idempotency key or the event id of each request.
    requests: Mutex<BTreeMap<String, String>>,
}

impl Provider {
    pub(super) fn recover(&self) {
        self.is_up.store(true, Ordering::Relaxed);
    }

    pub(super) fn requests(&self) -> BTreeMap<String, String> {
        self.requests.lock().unwrap().clone()
    }

    fn is_up(&self) -> bool {
        self.is_up.load(Ordering::Relaxed)
    }

    fn record(&self, request: String, id: &str) {
        self.requests.lock().unwrap().insert(request, id.to_owned());
    }

    fn export(&self, consumer: &str, batch: Batch<Purchase>) -> std::io::Result<()> {
        if consumer == STALLED && !self.is_up() {
            return Err(std::io::Error::other("the provider is down"));
        }
        for event in batch.events {
            self.record(format!("{consumer} {} {}", event.key, event.value.item), &event.id);
        }
        Ok(())
    }
}

/// The consumer that acknowledges every event.
pub(super) const CURRENT: &str = "current";
/// The consumer that fails while the provider is down.
pub(super) const STALLED: &str = "stalled";
/// The result of each run's first step, which is part of the run's result.
pub(super) const RESERVED: u64 = 1_000;
pub(super) const DAY: Duration = Duration::from_secs(86_400);
