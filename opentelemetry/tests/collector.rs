//! What a collector is sent. It is a small one of this test's own, which takes OTLP over HTTP.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use genserver::trace::{self, Trace, TraceContext};
use genserver::{CallError, Cx, GenServer, HandleCall, Outcome, ReplyTo, Request, System};
use opentelemetry::trace::TracerProvider;
use opentelemetry_otlp::{SpanExporter, WithExportConfig};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_sdk::trace::SdkTracerProvider;
use prost::Message;
use tracing_subscriber::layer::SubscriberExt;

/// Takes what one exporter sends, and gives it when that is gone. Says where it listens.
fn collector() -> (String, mpsc::Receiver<Vec<Span>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let (sender, spans) = mpsc::sync_channel(1);
    thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let mut reader = BufReader::new(stream.try_clone().unwrap());
        let mut all = Vec::new();
        while let Some(request) = request(&mut reader) {
            let request = ExportTraceServiceRequest::decode(&*request).unwrap();
            let scopes = request.resource_spans.into_iter().flat_map(|resource| resource.scope_spans);
            all.extend(scopes.flat_map(|scope| scope.spans));
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").unwrap();
        }
        sender.send(all).unwrap();
    });
    (endpoint, spans)
}

/// The body of the next request; none if the connection has ended.
fn request(reader: &mut BufReader<impl Read>) -> Option<Vec<u8>> {
    let mut lines = Vec::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line).unwrap() == 0 {
            return None;
        }
        match line.trim_end().to_lowercase() {
            line if line.is_empty() => break,
            line => lines.push(line),
        }
    }
    assert!(lines[0].starts_with("post /v1/traces "), "{lines:?}");
    let length = lines.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    Some(body)
}

/// Each span as the names from the first one of its trace to it.
fn paths(spans: &[Span]) -> Vec<String> {
    let by_id: BTreeMap<_, _> = spans.iter().map(|span| (&span.span_id, span)).collect();
    let mut paths = Vec::new();
    for mut span in spans {
        let mut path = span.name.clone();
        while !span.parent_span_id.is_empty() {
            let Some(parent) = by_id.get(&span.parent_span_id) else {
                path = format!("(a span that was not sent) > {path}");
                break;
            };
            span = parent;
            path = format!("{} > {path}", span.name);
        }
        paths.push(path);
    }
    paths.sort();
    paths
}

/// The example that the guide shows. Its sessions and links have spans as well, which last for as long as they do.
#[test]
fn a_request_over_three_nodes_is_one_trace_and_nothing_else_is_sent() {
    let (endpoint, spans) = collector();
    // A test is in `build/PACKAGE/HASH/out` of its profile's folder.
    let examples = std::env::current_exe().unwrap().ancestors().nth(5).unwrap().join("examples");
    let mut example = Command::new(examples.join("three-nodes"));
    let output = example.env("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "tea, from depot@cedar\n");

    // The example has ended, so all that it sent is here.
    let spans = spans.recv_timeout(Duration::from_secs(10)).unwrap();
    let expected = [
        "request",
        "request > shop/Fetch",
        "request > shop/Fetch > stock/Fetch",
        "request > shop/Fetch > stock/Fetch > depot/Fetch",
    ];
    assert_eq!(paths(&spans), expected);
    assert!(spans.iter().all(|span| span.trace_id == spans[0].trace_id));
    let depot = spans.iter().find(|span| span.name == "depot/Fetch").unwrap();
    let attributes: Vec<_> = depot.attributes.iter().map(|attribute| &*attribute.key).collect();
    assert_eq!(attributes, ["server", "message"]);
    let shop = spans.iter().find(|span| span.name == "shop/Fetch").unwrap();
    assert_eq!((shop.kind(), depot.kind()), (SpanKind::Internal, SpanKind::Server));
}

/// So the guide's lines are compiled and run.
#[test]
fn the_guide_shows_the_example() {
    let page = include_str!("../../docs/pages/tracing.md");
    let example = include_str!("../examples/three-nodes.rs");
    assert_eq!(page.matches("```rust").count(), 1);
    let shown = page.lines().skip_while(|line| *line != "```rust").skip(1);
    for line in shown.take_while(|line| *line != "```") {
        assert!(example.contains(line), "the example has no line {line:?}");
    }
}

/// Drops the reply of every call.
struct Mute;

impl GenServer for Mute {}

struct Ask;

impl Request for Ask {
    type Reply = ();
}

impl HandleCall<Ask> for Mute {
    async fn call(&mut self, _: Ask, _: ReplyTo<()>, _: &mut Cx<Self>) -> Outcome {
        assert_eq!(trace::capture().state(), "vendor=7,other=8", "what the handler would send on");
        Outcome::Continue
    }
}

#[test]
fn a_failed_handler_is_exported_with_its_status_and_the_tracestate_of_its_caller() {
    let (endpoint, spans) = collector();
    let exporter = SpanExporter::builder().with_http().with_endpoint(format!("{endpoint}/v1/traces"));
    let provider = SdkTracerProvider::builder().with_batch_exporter(exporter.build().unwrap()).build();
    let layer = clusterluck_opentelemetry::layer(provider.tracer("test"), &[]);
    let subscribed = tracing::subscriber::set_default(tracing_subscriber::registry().with(layer));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    runtime.block_on(async {
        let mute = System::local().spawn("mute", Mute).await.unwrap();
        let request = Trace::new(TraceContext::new([0x4b; 16], [0xb7; 8], 1), "vendor=7, other=8");
        assert_eq!(request.run(mute.call(Ask)).await, Err(CallError::NoReply));
    });
    provider.shutdown().unwrap();
    drop((runtime, subscribed, provider));

    let spans = spans.recv_timeout(Duration::from_secs(60)).unwrap();
    let (span, status) = (&spans[0], spans[0].status.as_ref().unwrap());
    assert_eq!((&*span.name, &*span.trace_state), ("mute/Ask", "vendor=7,other=8"));
    assert_eq!((status.code(), &*status.message), (StatusCode::Error, "it dropped a call without a reply"));
    assert!(span.attributes.iter().any(|attribute| attribute.key == "error.type"));
}
