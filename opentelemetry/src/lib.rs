#![doc = include_str!("../README.md")]

use genserver::trace::{LogSpan, TraceContext, Tracer as GenServerTracer, set_tracer};
use opentelemetry::Context;
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState, Tracer};
use tracing::{Level, Span, Subscriber};
use tracing_opentelemetry::{OpenTelemetryLayer, OpenTelemetrySpanExt};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::registry::LookupSpan;

/// A layer for the program's subscriber, which exports the spans of gen_servers through `tracer`.
///
/// From gen_servers, it exports only the spans of [`genserver::trace`]. `targets` lists other targets to export, such as the
/// modules in which requests begin. A target matches by prefix.
///
/// It also makes OpenTelemetry the tracer of the program's gen_servers, unless they have [another](set_tracer).
pub fn layer<S, T>(tracer: T, targets: &[&str]) -> impl Layer<S> + use<S, T>
where
    S: Subscriber + for<'span> LookupSpan<'span>,
    T: Tracer + Send + Sync + 'static,
    T::Span: Send + Sync,
{
    // A second layer has the same tracer: it finds the current span by OpenTelemetry's own context.
    let _has_one = set_tracer(OpenTelemetry);
    // A span's source location is the same for all handlers, and its thread is arbitrary.
    let layer = OpenTelemetryLayer::new(tracer).with_location(false).with_threads(false);
    let filter = Targets::new().with_target(SERVERS, Level::INFO);
    let filter = filter.with_targets(targets.iter().map(|target| (*target, Level::INFO)));
    // Such a span outlasts requests, and one of `targets` may be a prefix of its target.
    let filter = filter.with_target(LogSpan::TARGET, LevelFilter::OFF);
    layer.with_tracked_inactivity(false).with_target(false).with_filter(filter)
}

/// The target of the spans that gen_servers make.
const SERVERS: &str = "genserver::trace";

struct OpenTelemetry;

impl GenServerTracer for OpenTelemetry {
    fn current(&self) -> Option<TraceContext> {
        Context::map_current(|context| {
            let span = context.span();
            let context = span.span_context();
            let (trace, span) = (context.trace_id().to_bytes(), context.span_id().to_bytes());
            TraceContext::new(trace, span, context.trace_flags().to_u8())
        })
    }

    fn current_state(&self) -> Option<String> {
        Some(Context::map_current(|context| context.span().span_context().trace_state().header()))
    }

    fn adopt(&self, span: &Span, parent: TraceContext) {
        self.adopt_with_state(span, parent, "");
    }

    fn adopt_with_state(&self, span: &Span, parent: TraceContext, state: &str) {
        let (trace, flags) = (TraceId::from_bytes(parent.trace_id()), TraceFlags::new(parent.flags()));
        let parent = SpanId::from_bytes(parent.span_id());
        let parent =
            SpanContext::new(trace, parent, flags, true, state.parse::<TraceState>().unwrap_or_default());
        // It fails if none of our layers sees the span, which is then not exported.
        let _unseen = span.set_parent(Context::new().with_remote_span_context(parent));
    }
}
