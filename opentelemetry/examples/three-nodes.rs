//! One request over three nodes, as one trace.
//!
//! The spans go to the collector that `OTEL_EXPORTER_OTLP_ENDPOINT` names, or to `http://localhost:4318`.

use std::time::Duration;

use clusterluck::genserver::{Addr, Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, Routes, Wire};
use clusterluck::{Cluster, netkernel::Cookie};
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::SpanExporter;
use opentelemetry_sdk::trace::SdkTracerProvider;
use serde::{Deserialize, Serialize};
use tracing::Instrument;
use tracing_subscriber::{layer::SubscriberExt, util::SubscriberInitExt};

#[derive(Serialize, Deserialize)]
struct Fetch(String);

impl Request for Fetch {
    type Reply = String;
}

impl Wire for Fetch {
    const TAG: &'static str = "fetch";
}

/// Has each article, or knows the server that does.
struct Desk {
    next: Option<Addr<Desk>>,
}

impl GenServer for Desk {
    fn routes(routes: &mut Routes<Self>) {
        routes.call::<Fetch>();
    }
}

// This code needs no tracing: a handler's calls belong to the trace of its message.
impl HandleCall<Fetch> for Desk {
    async fn call(&mut self, Fetch(article): Fetch, reply: ReplyTo<String>, cx: &mut Cx<Self>) -> Outcome {
        match &self.next {
            None => reply.send(format!("{article}, from {}", cx.pid())),
            Some(next) => match next.call(Fetch(article)).await {
                Ok(fetched) => reply.send(fetched),
                Err(error) => Outcome::fail(error),
            },
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let exporter = SpanExporter::builder().with_http().build()?;
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter).build();
    // Besides the servers' spans, it exports this program's spans, in which requests begin.
    let layer = clusterluck_opentelemetry::layer(provider.tracer("shop"), &["three_nodes"]);
    tracing_subscriber::registry().with(layer).init();

    let cookie = Cookie::generate()?;
    let cedar = Cluster::builder("cedar").cookie(cookie.clone()).start().await?;
    let join = async |id| {
        let joining = Cluster::builder(id).cookie(cookie.clone()).meet(cedar.address().to_string());
        joining.start_joined(Duration::from_secs(10)).await
    };
    let (birch, ash) = (join("birch").await?, join("ash").await?);
    cedar.spawn("depot", Desk { next: None }).await?;
    birch.spawn("stock", Desk { next: Some(birch.addr(&cedar.id(), "depot")) }).await?;
    let shop = ash.spawn("shop", Desk { next: Some(ash.addr(&birch.id(), "stock")) }).await?;

    let request = tracing::info_span!("request", article = "tea");
    println!("{}", shop.call(Fetch("tea".into())).instrument(request).await?);
    // A handler's span ends with the handler, which may be after its reply.
    for node in [ash, birch, cedar] {
        node.shutdown(Duration::from_secs(5)).await;
    }
    provider.shutdown()?; // sends the last spans
    Ok(())
}
