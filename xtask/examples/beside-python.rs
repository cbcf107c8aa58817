//! The Rust peer for Python's tests and benchmarks: `python/tests/test_rust.py`, `python/bench/calls.py`.
//!
//! - `node <cookie>`: a node `ash` with a gen_server `echo`. It prints its address, and ends with its input.
//! - `typed <cookie> <address> <node> <calls>`: calls that node's `echo`, and prints the median and the 99th percentile in
//!   microseconds.
//! - `waiting <cookie> <address> <node> <calls>`: the same from a thread that waits for each reply, as Python's do.
//! - `traced <cookie> <address> <node>`: calls `relay` there, which is written in Python and asks `ash` for the trace of its call.
//!   It must be the trace of the first call.
//! - `foreign <cookie> <address> <node> <calls>`: the same, where `echo` is written in Python.
//! - `store <cookie> <folder>`: as `node`, with the durable kinds `counters` and `gauges` and their feeds, the workflows `orders` and
//!   `prints`, the queue `printer` and the register `flags/rust`.
//! - `tasks <cookie> <folder>`: as `node`, with the workflows `chores` and `bills`, whose tasks need a worker.
//! - `member <cookie> <address>`: a member without replicas. It calls the durable `counters` there, which are written in Python,
//!   until one of them publishes to its group. Then it follows that key's log.
#![expect(clippy::disallowed_methods, reason = "it measures how long calls take, and ends after that")]

use std::error::Error;
use std::io::Read;
use std::time::{Duration, Instant};

use clusterluck::app::App;
use clusterluck::durable::names::Server;
use clusterluck::durable::seams::foreign::ForeignStore;
use clusterluck::durable::{Feed, Log, Value};
use clusterluck::genserver::trace::{self, TraceContext};
use clusterluck::genserver::{Foreign, FromJson, InJson};
use clusterluck::netkernel::trace::Trace;
use clusterluck::prelude::*;
use clusterluck::table::Json;
use clusterluck::workflow::names::Signal;
use clusterluck::workflow::names::{Flow, Queue, Task};
use clusterluck::workflow::{Failure, Kind, Limits, Overlap, Retry, Workflow};
use tokio::runtime::Handle;
use tokio::sync::watch;

#[derive(Clone, Serialize, Deserialize)]
struct Say(String);

impl Request for Say {
    type Reply = String;
}

impl Wire for Say {
    const TAG: &'static str = "say";
}

/// Returns the trace of the call, as the headers `traceparent` and `tracestate`.
#[derive(Clone, Serialize, Deserialize)]
struct Which;

impl Request for Which {
    type Reply = Option<String>;
}

impl Wire for Which {
    const TAG: &'static str = "which";
}

struct Echo;

impl GenServer for Echo {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Say>().call::<Which>();
    }
}

impl HandleCall<Say> for Echo {
    async fn call(&mut self, Say(text): Say, reply: ReplyTo<String>, _: &mut Cx<Self>) -> Outcome {
        reply.send(text)
    }
}

impl HandleCall<Which> for Echo {
    async fn call(&mut self, _: Which, reply: ReplyTo<Option<String>>, _: &mut Cx<Self>) -> Outcome {
        let trace = trace::capture();
        reply.send(trace.context().map(|context| format!("{context} {}", trace.state())))
    }
}

#[derive(Default, Serialize, Deserialize, Wire)]
struct Counter {
    total: u64,
    history: Log<Added>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Added {
    n: u64,
    share: f64,
}

#[clusterluck::server]
impl Counter {
    async fn add(&mut self, n: u64) -> u64 {
        self.history.push(Added { n, share: 1.0 });
        self.total += n;
        self.total
    }

    async fn scale(&mut self, times: u64, plus: u64) -> u64 {
        self.total = self.total * times + plus;
        self.total
    }

    async fn take(&mut self, n: u64) -> Result<u64, u64> {
        self.total = self.total.checked_sub(n).ok_or(self.total)?;
        Ok(self.total)
    }

    async fn total(&mut self) -> u64 {
        self.total
    }
}

/// It stores the floats that JSON lacks.
#[derive(Default, Serialize, Deserialize, Wire)]
struct Gauge {
    last: Option<f64>,
    readings: Log<f64>,
}

#[clusterluck::server]
impl Gauge {
    async fn fail(&mut self) {
        self.last = Some(f64::NAN);
        self.readings.push(f64::NEG_INFINITY);
    }
}

#[derive(Serialize, Deserialize)]
struct Order {
    sku: String,
    count: u32,
}

const PRINTER: Queue = Queue::named("printer");

/// If the input is true, the first attempt is refused. The result is the idempotency key of the one that has succeeded.
async fn print(wf: Workflow, jams: bool) -> Result<String, Failure> {
    static JAMMED: std::sync::Mutex<Vec<String>> = std::sync::Mutex::new(Vec::new());
    let print = wf.step("print", async |step| {
        let mut jammed = JAMMED.lock().expect("nothing panics");
        if jams && !jammed.iter().any(|key| key == wf.key()) {
            jammed.push(wf.key().to_owned());
            return Err(Failure::refused("a paper jam"));
        }
        Ok(step.idempotency_key().to_owned())
    });
    print.queue(PRINTER).tenant(wf.key().split('/').next().unwrap_or_default()).await
}

/// Glass breaks at the first attempt, which pauses the run. The result is the order with its carrier.
async fn order(wf: Workflow, order: Order) -> Result<(Order, String), Failure> {
    let Order { sku, count } = &order;
    let pack = wf.step("pack", |step| async move {
        for packed in 1..=*count {
            step.emit(&packed).await?;
        }
        if sku == "glass" && step.attempt() == 1 { Err("it broke".into()) } else { Ok(u128::MAX) }
    });
    pack.retry(Retry::default().pause_after(1)).await?;
    wf.set_label("packed");
    wf.set_view(Flow::<(), ()>::named("orders").view(), &("packed".to_owned(), u128::MAX));
    let carrier: Option<String> = wf.receive(Signal::named("shipped")).await?;
    Ok((order, carrier.ok_or("no carrier took it")?))
}

const CHORE: Task<Value, Value> = Task::named("chore");
const BILL: Task<Bill, Bill> = Task::named("bill");

#[derive(Serialize, Deserialize)]
struct Bill {
    price: rust_decimal::Decimal,
    serial: u128,
    seal: Vec<u8>,
    lines: std::collections::BTreeMap<u32, f64>,
}

/// One task of any type, with two attempts.
async fn chore(wf: Workflow, (input, timeout_ms): (Value, u64)) -> Result<Value, Failure> {
    let pause = Duration::from_millis(10);
    let retry = Retry::default().backoff(pause, pause).fail_after(2);
    wf.task("sweep", CHORE, &input)
        .tenant("acme")
        .timeout(Duration::from_millis(timeout_ms))
        .retry(retry)
        .await
}

async fn bill(wf: Workflow, bill: Bill) -> Result<Bill, Failure> {
    wf.task("bill", BILL, &bill).retry(Retry::default().fail_after(1)).await
}

/// A member of a group. It passes on the last text that was published.
struct Listener(watch::Sender<String>);

impl GenServer for Listener {
    fn routes(routes: &mut Routes<Self>) {
        routes.cast::<Say>();
    }
}

impl HandleCast<Say> for Listener {
    async fn cast(&mut self, Say(text): Say, _: &mut Cx<Self>) -> Outcome {
        self.0.send_replace(text);
        Outcome::Continue
    }
}

const PATIENCE: Duration = Duration::from_secs(60);

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["node", cookie] => {
            let node = Cluster::builder("ash").cookie_file(cookie).start().await?;
            node.spawn("echo", Echo).await?;
            println!("{}", node.address());
            tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await??;
        }
        [way @ ("typed" | "waiting" | "foreign"), cookie, address, node, calls] => {
            let client = Client::builder().cookie_file(cookie).seed(address).connect().await?;
            let (node, calls, is_foreign) = (node.parse()?, calls.parse()?, way == "foreign");
            let measured = async move { measure(&client, &node, calls, is_foreign).await };
            if way == "waiting" {
                let handle = Handle::current();
                tokio::task::spawn_blocking(move || handle.block_on(measured)).await??;
            } else {
                // In a task, as a server's own calls are.
                tokio::spawn(measured).await??;
            }
        }
        ["traced", cookie, address, node] => {
            let client = Client::builder().cookie_file(cookie).seed(address).connect().await?;
            let relay = client.addr::<Foreign>(&node.parse()?, "relay");
            let request = TraceContext::new([0x4b; 16], [0xb7; 8], 1);
            let FromJson(seen) = Trace::new(request, "shop=7").run(relay.call(InJson(Which))).await??;
            assert_eq!(seen, request.map(|request| format!("{request} shop=7")));
        }
        ["store", cookie, folder] => {
            let node = Cluster::builder("ash").cookie_file(cookie).data_dir(folder).start().await?;
            let store = node.open_store(None, |store| store.shards(2)).await?;
            store.declare_changes("counters", Feed::new())?;
            store.declare_row_changes(("counters", "history"), Feed::new())?;
            store.declare_changes("gauges", Feed::new())?;
            let service = node.durable_service();
            Server::<Gauge>::named("gauges").declare(service, clusterluck::durable::Kind::default())?;
            Server::<Counter>::named("counters").declare(service, clusterluck::durable::Kind::default())?;
            let orders = Kind::new(order)
                .accepting(Signal::<Option<String>>::named("shipped"))
                .accepting(Signal::<String>::named("note"));
            Flow::named("orders").declare(service, orders)?;
            PRINTER.declare(service, Limits::new().concurrency(2))?;
            let yearly = clusterluck::durable::Schedule::cron("0 0 1 1 *", "UTC")?;
            Flow::named("prints")
                .declare(service, Kind::new(print).schedule("calendar", yearly, &false, Overlap::Skip))?;
            store.registers::<Json>("flags").set("rust", "[1]".parse()?).timeout(PATIENCE).await?;
            println!("{}", node.address());
            tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await??;
        }
        ["tasks", cookie, folder] => {
            let app = App::new().shards(1).task(CHORE, Limits::new()).task(BILL, Limits::new());
            let app = app.workflow(Flow::named("chores"), chore).workflow(Flow::named("bills"), bill);
            let node = app.start(Cluster::builder("ash").cookie_file(cookie).data_dir(folder)).await?;
            println!("{}", node.address());
            tokio::task::spawn_blocking(|| std::io::stdin().read_to_end(&mut Vec::new())).await??;
        }
        ["member", cookie, address] => {
            let node = Cluster::builder("ash").cookie_file(cookie).weight(0).meet(address);
            let (node, (sender, heard)) = (node.start_joined(PATIENCE).await?, watch::channel(String::new()));
            node.groups().join("news", &node.spawn("listener", Listener(sender)).await?)?;
            let counters = node.durable_store().kind::<Foreign>("counters");
            let ada = counters.key("ada");
            // Publications get lost until the other node has learnt of the group.
            for total in (2..).step_by(2).take_while(|_| heard.borrow().is_empty()) {
                assert_eq!(ada.call(InJson(CounterAdd { n: 2 })).timeout(PATIENCE).await??, FromJson(total));
            }
            assert_eq!(*heard.borrow(), "ada has changed");
            assert_eq!(counters.follow("ada", "history", 0).next().await?, (0, Added { n: 2, share: 1.0 }));
        }
        _ => {
            return Err(
                "expected `node`, `typed`, `waiting`, `foreign`, `traced`, `store`, `tasks` or `member`"
                    .into(),
            );
        }
    }
    Ok(())
}

async fn measure(client: &Client, node: &NodeId, calls: usize, is_foreign: bool) -> Result<(), CallError> {
    let (typed, foreign) = (client.addr::<Echo>(node, "echo"), client.addr::<Foreign>(node, "echo"));
    let mut micros = Vec::new();
    for _ in 0..calls {
        let (say, begun) = (Say("hello".to_owned()), Instant::now());
        let said = if is_foreign {
            let FromJson(said) = foreign.call(InJson(say)).await?.expect("the server echoes");
            said
        } else {
            typed.call(say).await?
        };
        assert_eq!(said, "hello");
        micros.push(begun.elapsed().as_micros());
    }
    // The first tenth warms up.
    let mut measured = micros.split_off(calls / 10);
    measured.sort_unstable();
    let at = |percent: usize| measured.get(measured.len() * percent / 100).copied().unwrap_or_default();
    println!("{} {}", at(50), at(99));
    Ok(())
}
