//! The cost of tracing a call, in instructions at both ends, counted by valgrind: `cargo xtask bench trace`.

#[path = "../src/instructions.rs"]
#[expect(unreachable_pub, reason = "elsewhere it is a library's")]
mod instructions;

use std::sync::Arc;
use std::time::Duration;

use genserver::{Addr, Config, Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, System, Wire};
use netkernel::{Cookie, Kernel, Net, Noise};
use opentelemetry::trace::TracerProvider;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider, SpanData, SpanExporter};
use serde::{Deserialize, Serialize};
use tracing::Instrument;
use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};

#[derive(Serialize, Deserialize)]
struct Ask(u64);

impl Request for Ask {
    type Reply = u64;
}

impl Wire for Ask {
    const TAG: &'static str = "ask";
}

struct Clerk;

impl GenServer for Clerk {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Ask>();
    }
}

impl HandleCall<Ask> for Clerk {
    async fn call(&mut self, Ask(number): Ask, reply: ReplyTo<u64>, _: &mut Cx<Self>) -> Outcome {
        reply.send(number)
    }
}

/// Discards all spans, so that the cost of a collector's protocol is not counted.
#[derive(Debug)]
struct Nowhere;

impl SpanExporter for Nowhere {
    async fn export(&self, _spans: Vec<SpanData>) -> OTelSdkResult {
        Ok(())
    }
}

const WHERE: [&str; 2] = ["to another node", "within the node"];
const HOW: [&str; 3] = ["no tracer", "a tracer, and the trace is not sampled", "traced"];

fn main() {
    if let Some((job, times)) = instructions::counting_job() {
        return count(&job, times);
    }
    println!("| a call | instructions | times |\n|---|---|---|");
    for place in WHERE {
        let mut least = None;
        for how in HOW {
            let Some(count) = instructions::instructions_per_op(&format!("{place}: {how}")) else {
                return eprintln!("error: valgrind is not installed");
            };
            let times = count / *least.get_or_insert(count);
            println!("| {place}, {how} | {count:.0} | {times:.2} |");
        }
    }
}

/// Makes this number of calls of the job's kind.
#[tokio::main(flavor = "current_thread")]
async fn count(job: &str, times: u64) {
    let (place, how) = job.split_once(": ").expect("where and how");
    if how != HOW[0] {
        let sampler = if how == HOW[1] { Sampler::AlwaysOff } else { Sampler::AlwaysOn };
        let provider =
            SdkTracerProvider::builder().with_sampler(sampler).with_batch_exporter(Nowhere).build();
        let layer = clusterluck_opentelemetry::layer(provider.tracer("bench"), &["trace_figures"]);
        tracing_subscriber::registry().with(layer).init();
    }
    let cookie = Cookie::generate().expect("random numbers");
    let node = async |id: &str| {
        let id = id.parse().expect("a good id");
        let listen = "127.0.0.1:0".parse().expect("an address");
        let config = netkernel::Config::builder(id, Noise::new(&cookie)).listen(listen).build();
        let kernel = Kernel::bind(config.expect("a good configuration")).await.expect("a free port");
        let system = System::new(Arc::new(kernel.clone()), Config::default());
        kernel.serve(system.dispatch());
        system.spawn("clerk", Clerk).await.expect("it starts");
        (kernel, system)
    };
    let ((ash, here), (birch, _there)) = (node("ash").await, node("birch").await);
    let birch = birch.local();
    // Under valgrind a handshake may take longer than nodes wait for it.
    while ash.dial(&birch.address, Some(&birch.id), Duration::from_secs(5)).await.is_err() {}
    let to = if place == WHERE[0] { birch.id } else { ash.local().id };
    calls(&here.addr(&to, "clerk"), times).instrument(tracing::info_span!("request")).await;
}

async fn calls(clerk: &Addr<Clerk>, times: u64) {
    for number in 0..times {
        assert_eq!(clerk.call(Ask(number)).await, Ok(number));
    }
}
