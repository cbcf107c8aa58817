//! Distributed tracing: follows a request through all servers and nodes that it reaches.
//!
//! A message belongs to its sender's trace. So does the work of its handler, wherever that continues:
//!
//! | operation | belongs to the trace of |
//! |---|---|
//! | a call or cast, to this node or another | the handler, task or span that sends it |
//! | a task of [`Cx::spawn`](crate::Cx::spawn) or [`Cx::cast_when`](crate::Cx::cast_when), and the reply that it sends later | the handler that starts it |
//! | the cast of [`Cx::cast_after`](crate::Cx::cast_after) | the handler that sets the timer |
//! | a server's [`init`](crate::GenServer::init) | the code that starts the server |
//! | [`Info::Down`](crate::Info::Down), and so a supervisor's restart | the handler that ended the server |
//!
//! Casts of [`Cx::cast_every`](crate::Cx::cast_every), and of timers that `init` sets, are periodic work. They outlast every
//! request, and belong to no trace.
//!
//! Nothing is recorded by default. A [`Tracer`] gives each message, task and `init` of a trace a `tracing` span with the
//! target `genserver::trace`, and supplies the sender's span. A node without a tracer propagates the trace: its messages keep
//! the parent that it received.
//!
//! A span has the kind `server` for a call that arrives encoded (from another node, or to a key), `consumer` for a cast, and
//! `internal` otherwise. It has the status `ERROR` if its handler fails, panics, or leaves a waiting caller without a reply.
//!
//! ```
//! # use genserver::*;
//! # struct Clerk;
//! # impl GenServer for Clerk {}
//! # struct Which;
//! # impl Request for Which { type Reply = Option<TraceContext>; }
//! use genserver::trace::{self, TraceContext};
//!
//! impl HandleCall<Which> for Clerk {
//!     async fn call(&mut self, _: Which, reply: ReplyTo<Option<TraceContext>>, _: &mut Cx<Self>) -> Outcome {
//!         reply.send(trace::current())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let clerk = System::local().spawn_unnamed(Clerk).await?;
//! let request = TraceContext::new([0x4b; 16], [0xb7; 8], 1); // for example from a `traceparent` header
//! assert_eq!(trace::run(request, clerk.call(Which)).await?, request);
//! # Ok(())
//! # }
//! ```

use std::future::poll_fn;
use std::pin::pin;
use std::sync::OnceLock;

#[doc(hidden)]
pub use netcore::host::LogSpan;
pub use netcore::trace::{Trace, TraceContext, run, within};
use thiserror::Error;
use tracing::Span;
use tracing::field::Empty;

use crate::pid::Pid;

/// Connects the spans of this program with those of other nodes.
///
/// Its methods run on the tasks of servers and senders. They must not block.
pub trait Tracer: Send + Sync + 'static {
    /// The context of this thread's current span. `None` outside a span, or if the span is not recorded.
    fn current(&self) -> Option<TraceContext>;

    /// Makes `span` a child of `parent`, which may be a span of another node. The span is new, and has not been entered.
    fn adopt(&self, span: &Span, parent: TraceContext);

    /// The `tracestate` of the [current](Self::current) span. With `None`, the state that the message came with is passed on.
    fn current_state(&self) -> Option<String> {
        None
    }

    /// Like [`adopt`](Self::adopt), with the parent's `tracestate`, which may be empty.
    fn adopt_with_state(&self, span: &Span, parent: TraceContext, state: &str) {
        let _ = state;
        self.adopt(span, parent);
    }
}

static TRACER: OnceLock<Box<dyn Tracer>> = OnceLock::new();

/// The program has a tracer already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a tracer is already installed")]
pub struct HasTracer;

/// Sets the tracer of the whole program, once.
///
/// # Errors
///
/// [`HasTracer`]
pub fn set_tracer(tracer: impl Tracer) -> Result<(), HasTracer> {
    TRACER.set(Box::new(tracer)).map_err(|_| HasTracer)
}

/// The current trace context: that of the tracer's span, or else that of the incoming message.
#[must_use]
#[inline]
pub fn current() -> Option<TraceContext> {
    own().or_else(netcore::trace::current)
}

#[inline]
fn own() -> Option<TraceContext> {
    TRACER.get()?.current()
}

/// The [current] context with its `tracestate`.
#[must_use]
#[inline]
pub fn capture() -> Trace {
    let Some(context) = own() else { return Trace::current() };
    match TRACER.get().and_then(|tracer| tracer.current_state()) {
        Some(state) => Trace::new(Some(context), &state),
        None => Trace::continued(Some(context)),
    }
}

/// Runs a future in a child span of `parent`, which is usually [`capture()`]. The span starts now, and ends with the future.
///
/// `name` should be one of a few, so that collectors can aggregate by it. `key` names what the span works on. Outside a trace
/// nothing is recorded. Without a tracer the future runs in `parent`.
///
/// # Cancel safety
///
/// This function is cancel safe if the future is.
pub fn span<F: Future>(
    parent: Trace,
    name: &str,
    key: &str,
    future: F,
) -> impl Future<Output = F::Output> + use<F> {
    logged_span(LogSpan::default(), parent, name, key, future)
}

/// Like [`span`], inside `log`. The trace's span stays the current one, which [`fail_current`] and tracers rely on.
#[doc(hidden)]
pub fn logged_span<F: Future>(
    log: LogSpan,
    parent: Trace,
    name: &str,
    key: &str,
    future: F,
) -> impl Future<Output = F::Output> + use<F> {
    let mut traced = Traced::of(parent);
    if let Some(part) = &mut traced.0 {
        part.adopt(|| {
            tracing::info_span!(
                parent: log.id().or_else(|| LogSpan::current().id()),
                "operation",
                otel.name = name,
                otel.kind = "internal",
                otel.status_code = Empty,
                otel.status_description = Empty,
                "error.type" = Empty,
                key
            )
        });
    }
    async move {
        let mut future = pin!(future);
        poll_fn(|task| log.scope(|| traced.run(|| future.as_mut().poll(task)))).await
    }
}

/// Begins a new trace, for work that no request has caused. Its first span ends at once. Without a tracer there is no trace.
#[must_use]
pub fn begin(name: &str, key: &str) -> Trace {
    if TRACER.get().is_none() {
        return Trace::NONE;
    }
    tracing::info_span!(parent: None, "operation", otel.name = name, otel.kind = "internal", key)
        .in_scope(capture)
}

/// Encodes a trace for storage: the trace's id, the span's id, the flags and the `tracestate`. No trace has no bytes.
#[must_use]
pub fn encode(trace: &Trace) -> Vec<u8> {
    let Some(context) = trace.context() else { return Vec::new() };
    [&context.trace_id()[..], &context.span_id(), &[context.flags()], trace.state().as_bytes()].concat()
}

/// Decodes the result of [`encode`]. Malformed bytes give no trace, because tracing must not fail the work that it records.
#[must_use]
pub fn decode(bytes: &[u8]) -> Trace {
    let parse = || {
        let (trace_id, rest) = bytes.split_first_chunk()?;
        let (span_id, rest) = rest.split_first_chunk()?;
        let (flags, state) = rest.split_first()?;
        Some(Trace::new(TraceContext::new(*trace_id, *span_id, *flags), str::from_utf8(state).ok()?))
    };
    parse().unwrap_or_default()
}

/// Gives the span of the running handler, task or [`span`] the status `ERROR`. `error` is its `error.type`.
#[cold]
pub fn fail_current(error: &'static str, description: &str) {
    if TRACER.get().is_some() {
        let span = Span::current();
        if span.metadata().is_some_and(|metadata| metadata.target() == module_path!()) {
            fail(&span, error, description);
        }
    }
}

#[cold]
fn fail(span: &Span, error: &'static str, description: &str) {
    // The description last: a subscriber may replace the whole status with each of them.
    span.record("error.type", error).record("otel.status_code", "ERROR");
    span.record("otel.status_description", description);
}

/// The kind of a span, as OpenTelemetry defines it.
#[derive(Clone, Copy)]
pub(crate) enum SpanKind {
    /// It handles a remote request, whose sender waits.
    Server,
    /// It handles a message whose sender does not wait.
    Consumer,
    Internal,
}

/// Hands something to the network, which takes the trace from the thread.
#[inline]
pub(crate) fn send<T>(send: impl FnOnce() -> T) -> T {
    capture().within(send)
}

/// The trace of something that runs later, such as a message's handler. Most are part of none, and cost a null pointer.
#[derive(Default)]
pub(crate) struct Traced(Option<Box<Part>>);

struct Part {
    parent: Trace,
    /// Disabled until it begins, and without a tracer.
    span: Span,
}

impl Traced {
    /// A part of the current trace.
    #[inline]
    pub(crate) fn now() -> Self {
        Self::of(capture())
    }

    #[inline]
    pub(crate) fn of(parent: Trace) -> Self {
        Self(parent.context().map(|_| Box::new(Part { parent, span: Span::none() })))
    }

    /// It begins, on this server. `label` is the message's type, or what else runs.
    #[inline]
    pub(crate) fn begin(&mut self, server: &Pid, label: &'static str, kind: SpanKind) {
        if let Some(part) = &mut self.0 {
            part.begin(server, label, kind);
        }
    }

    /// Runs a piece of it. `body` stands here once, so that it becomes part of its caller: most messages are part of no trace.
    #[inline]
    pub(crate) fn run<T>(&self, body: impl FnOnce() -> T) -> T {
        let (_entered, trace) = self.enter();
        trace.within(body)
    }

    #[inline]
    fn enter(&self) -> (Option<(tracing::span::Entered<'_>, FailOnPanic<'_>)>, &Trace) {
        let Some(part) = &self.0 else { return (None, &NO_TRACE) };
        (Some((part.span.enter(), FailOnPanic(&part.span))), &part.parent)
    }

    /// Gives its span the status `ERROR`.
    pub(crate) fn fail(&self, description: &str) {
        if let Some(part) = &self.0 {
            fail(&part.span, "failed", description);
        }
    }

    /// The trace of what follows from it.
    pub(crate) fn context(&self) -> Trace {
        self.0.as_ref().map_or_default(|_| self.run(capture))
    }
}

static NO_TRACE: Trace = Trace::NONE;

struct FailOnPanic<'a>(&'a Span);

impl Drop for FailOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            fail(self.0, "panicked", "it panicked");
        }
    }
}

impl Part {
    fn begin(&mut self, server: &Pid, label: &'static str, kind: SpanKind) {
        self.adopt(|| {
            let kind = match kind {
                SpanKind::Server => "server",
                SpanKind::Consumer => "consumer",
                SpanKind::Internal => "internal",
            };
            // Texts cost subscribers less than values to be formatted.
            let (name, server) = (span_name(server, label), server.to_string());
            let (name, server) = (name.as_str(), server.as_str());
            // Its parent is the tracer's business. As a child in `tracing`, a task's span would keep its handler's from being
            // exported for as long as the task runs. The log's span is not exported, and a line shows only the current span's ancestors.
            tracing::info_span!(
                parent: LogSpan::current().id(),
                "handler",
                otel.name = name,
                otel.kind = kind,
                otel.status_code = Empty,
                otel.status_description = Empty,
                "error.type" = Empty,
                server,
                message = label
            )
        });
    }

    /// Starts its span, if the program has a tracer.
    fn adopt(&mut self, span: impl FnOnce() -> Span) {
        let Some((tracer, parent)) = TRACER.get().zip(self.parent.context()) else { return };
        self.span = span();
        tracer.adopt_with_state(&self.span, parent, self.parent.state());
    }
}

/// `server/Message`, without the path of the message's type: few names, so that collectors can add up what has the same.
fn span_name(server: &Pid, label: &str) -> String {
    let path = label.split('<').next().unwrap_or(label);
    let message = path.rsplit(':').next().unwrap_or(path);
    match server.name() {
        Some(name) => [name.as_str(), "/", message].concat(),
        None => message.to_owned(),
    }
}
