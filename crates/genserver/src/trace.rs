//! Traces: what one request makes servers do, on every node that it reaches.
//!
//! A message is part of the trace of whoever sends it. So is what its handler does, wherever that goes on:
//!
//! | what | is part of the trace of |
//! |---|---|
//! | a call or cast, to this node or another | the handler, task or span that sends it |
//! | a task of [`Cx::spawn`](crate::Cx::spawn) or [`Cx::cast_when`](crate::Cx::cast_when), and the reply that it sends later | the handler that starts it |
//! | the cast of [`Cx::cast_after`](crate::Cx::cast_after) | the handler that sets the timer |
//! | a server's [`init`](crate::GenServer::init) | whoever starts the server |
//! | [`Info::Down`](crate::Info::Down), and so a supervisor's restart | the handler that ended the server |
//!
//! Casts of [`Cx::cast_every`](crate::Cx::cast_every), and of timers that `init` sets, are a server's own rhythm. They outlast
//! every request and are part of no trace.
//!
//! Nobody sees anything of it by default. A [`Tracer`] gives each message, task and `init` of a trace a `tracing` span of the
//! target `genserver::trace`, and says which span sends. A node without a tracer passes the trace on: its
//! messages have the parent that it was given.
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
//! let request = TraceContext::new([0x4b; 16], [0xb7; 8], 1); // of a `traceparent` header, say
//! assert_eq!(trace::run(request, clerk.call(Which)).await?, request);
//! # Ok(())
//! # }
//! ```

use std::sync::OnceLock;

pub use netkernel::trace::{TraceContext, run, within};
use thiserror::Error;
use tracing::Span;

use crate::pid::Pid;

/// Connects the spans of this program with those of other nodes.
///
/// Both methods run on the tasks of servers and of those who send. They must not block.
pub trait Tracer: Send + Sync + 'static {
    /// The context of the span that this thread is in. `None` outside of any, or if nobody records it.
    fn current(&self) -> Option<TraceContext>;

    /// Makes `span` a child of `parent`, which may be a span of another node. It is new, and nobody has entered it.
    fn adopt(&self, span: &Span, parent: TraceContext);
}

static TRACER: OnceLock<Box<dyn Tracer>> = OnceLock::new();

/// The program has a tracer already.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("the program has a tracer already")]
pub struct HasTracer;

/// Sets the tracer of the whole program, once.
///
/// # Errors
///
/// [`HasTracer`]
pub fn set_tracer(tracer: impl Tracer) -> Result<(), HasTracer> {
    TRACER.set(Box::new(tracer)).map_err(|_| HasTracer)
}

/// The trace context of what is done now: that of the tracer's span, or else the one that the message came with.
#[must_use]
#[inline]
pub fn current() -> Option<TraceContext> {
    own().or_else(netkernel::trace::current)
}

#[inline]
fn own() -> Option<TraceContext> {
    TRACER.get()?.current()
}

/// Hands something to the network, which takes the trace from the thread.
#[inline]
pub(crate) fn send<T>(send: impl FnOnce() -> T) -> T {
    within(current(), send)
}

/// The trace of something that runs later, such as a message's handler. Most are part of none, and cost a null pointer.
#[derive(Default)]
pub(crate) struct Traced(Option<Box<Part>>);

struct Part {
    parent: TraceContext,
    /// Disabled until it begins, and without a tracer.
    span: Span,
}

impl Traced {
    /// A part of the current trace.
    #[inline]
    pub(crate) fn now() -> Self {
        Self::of(current())
    }

    #[inline]
    pub(crate) fn of(parent: Option<TraceContext>) -> Self {
        Self(parent.map(|parent| Box::new(Part { parent, span: Span::none() })))
    }

    /// It begins, on this server. `label` is the message's type, or what else runs.
    #[inline]
    pub(crate) fn begin(&mut self, server: &Pid, label: &'static str) {
        if let Some(part) = &mut self.0 {
            part.begin(server, label);
        }
    }

    /// Runs a piece of it. `body` stands here once, so that it becomes part of its caller: most messages are part of no trace.
    #[inline]
    pub(crate) fn run<T>(&self, body: impl FnOnce() -> T) -> T {
        let part = self.0.as_deref();
        let _entered = part.map(|part| part.span.enter());
        within(part.map(|part| part.parent), body)
    }

    /// The context of what follows from it.
    pub(crate) fn context(&self) -> Option<TraceContext> {
        self.0.as_ref().and_then(|_| self.run(current))
    }
}

impl Part {
    fn begin(&mut self, server: &Pid, label: &'static str) {
        let Some(tracer) = TRACER.get() else { return };
        // Texts cost subscribers less than values to be formatted.
        let (name, server) = (span_name(server, label), server.to_string());
        let (name, server) = (name.as_str(), server.as_str());
        // Its parent is the tracer's business. As a child in `tracing`, a task's span would keep its handler's from being
        // exported for as long as the task runs.
        self.span = tracing::info_span!(
            parent: None,
            "handler",
            otel.name = name,
            otel.kind = "server",
            server,
            message = label
        );
        tracer.adopt(&self.span, self.parent);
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
