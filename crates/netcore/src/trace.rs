//! Propagation of trace contexts between nodes.
//!
//! A thread has a trace context while it is [`within`] one. Casts and calls that are made there carry it, and the
//! [`Dispatch`](crate::Dispatch) of the other node is called within it.
//!
//! ```
//! use netcore::trace::{self, TraceContext};
//!
//! let request = TraceContext::new([0x4b; 16], [0x00, 0xf0, 0x67, 0xaa, 0x0b, 0xa9, 0x02, 0xb7], 1);
//! trace::within(request, || {
//!     // net.call(…), net.try_cast(…)
//!     assert_eq!(trace::current(), request);
//! });
//! assert_eq!(trace::current(), None);
//! ```
//!
//! A [`Trace`] also holds the `tracestate` of a context. Use it to carry the current trace to another task.
//!
//! The kernel creates and exports no spans. `genserver::trace` creates them, with the tracer that the program installs.

pub(crate) mod state;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

/// The trace and the span that a message comes from, as [W3C Trace Context](https://www.w3.org/TR/trace-context/) defines them.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct TraceContext {
    trace_id: [u8; 16],
    span_id: [u8; 8],
    flags: u8,
}

impl TraceContext {
    /// A context; `None` if one of the ids is all zeros, which is invalid.
    #[must_use]
    pub fn new(trace_id: [u8; 16], span_id: [u8; 8], flags: u8) -> Option<Self> {
        (trace_id != [0; 16] && span_id != [0; 8]).then_some(Self { trace_id, span_id, flags })
    }

    /// The id that all spans of the trace share.
    #[must_use]
    pub fn trace_id(&self) -> [u8; 16] {
        self.trace_id
    }

    /// The id of the span that sends.
    #[must_use]
    pub fn span_id(&self) -> [u8; 8] {
        self.span_id
    }

    /// The trace's flags. The lowest bit says that it is sampled.
    #[must_use]
    pub fn flags(&self) -> u8 {
        self.flags
    }
}

/// As in the header `traceparent` of HTTP.
impl fmt::Display for TraceContext {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (trace, span) = (u128::from_be_bytes(self.trace_id), u64::from_be_bytes(self.span_id));
        write!(formatter, "00-{trace:032x}-{span:016x}-{:02x}", self.flags)
    }
}

impl fmt::Debug for TraceContext {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "TraceContext({self})")
    }
}

/// A trace context with its `tracestate`, or no trace at all. Most messages are part of none, and then it is a null pointer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trace(Option<Box<(TraceContext, Option<Arc<str>>)>>);

impl Trace {
    /// No trace, which is also the default.
    pub const NONE: Self = Self(None);

    /// A context with the value of its `tracestate` header.
    ///
    /// A malformed state is dropped. One over 512 bytes loses members, in the order that the specification gives.
    #[must_use]
    pub fn new(context: Option<TraceContext>, state: &str) -> Self {
        Self(context.map(|context| {
            let state = Some(state::normalised(state)).filter(|state| !state.is_empty());
            Box::new((context, state.map(Arc::from)))
        }))
    }

    /// The trace of this thread.
    #[must_use]
    #[inline]
    pub fn current() -> Self {
        Self::continued(current())
    }

    /// A context, with this thread's state if the thread is in the same trace.
    #[must_use]
    #[inline]
    pub fn continued(context: Option<TraceContext>) -> Self {
        Self(context.map(|context| {
            let state = STATE.with_borrow(|state| {
                let state = state.as_ref().filter(|(trace_id, _)| *trace_id == context.trace_id);
                state.map(|(_, state)| Arc::clone(state))
            });
            Box::new((context, state))
        }))
    }

    /// Its context, unless it is no trace.
    #[must_use]
    #[inline]
    pub fn context(&self) -> Option<TraceContext> {
        self.0.as_ref().map(|parts| parts.0)
    }

    /// The value of its `tracestate` header, which may be empty.
    #[must_use]
    #[inline]
    pub fn state(&self) -> &str {
        self.0.as_ref().and_then(|parts| parts.1.as_deref()).unwrap_or_default()
    }

    /// Runs `body` in this trace.
    #[inline]
    pub fn within<T>(&self, body: impl FnOnce() -> T) -> T {
        let _entered = self.enter();
        body()
    }

    #[inline]
    fn enter(&self) -> (Option<OuterContext>, Option<OuterState>) {
        let state = self.0.as_deref().map(|(context, state)| {
            OuterState(STATE.replace(state.clone().map(|state| (context.trace_id, state))))
        });
        (enter(self.context()), state)
    }

    /// Runs a future in this trace.
    ///
    /// # Cancel safety
    ///
    /// This function is cancel safe if the future is.
    pub async fn run<F: IntoFuture>(self, future: F) -> F::Output {
        let mut future = pin!(self.within(|| future.into_future()));
        poll_fn(|task| self.within(|| future.as_mut().poll(task))).await
    }
}

/// A `tracestate`, and the id of its trace.
type State = ([u8; 16], Arc<str>);

thread_local! {
    static CURRENT: Cell<Option<TraceContext>> = const { Cell::new(None) };
    /// Apart from the context, so that a message without a trace never touches it.
    static STATE: RefCell<Option<State>> = const { RefCell::new(None) };
}

/// Returns this thread's current context.
#[must_use]
#[inline]
pub fn current() -> Option<TraceContext> {
    CURRENT.get()
}

/// Runs `body` in a trace context, or in none.
#[inline]
pub fn within<T>(context: Option<TraceContext>, body: impl FnOnce() -> T) -> T {
    let _entered = enter(context);
    body()
}

#[inline]
fn enter(context: Option<TraceContext>) -> Option<OuterContext> {
    // Most messages are part of no trace, and those before them were of none.
    let changes = context.is_some() || CURRENT.get().is_some();
    changes.then(|| OuterContext(CURRENT.replace(context)))
}

/// Becomes the thread's context again when it is dropped.
struct OuterContext(Option<TraceContext>);

impl Drop for OuterContext {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// The same for its state.
struct OuterState(Option<State>);

impl Drop for OuterState {
    fn drop(&mut self) {
        STATE.set(self.0.take());
    }
}

/// Runs a future in a trace context, or in none.
///
/// # Cancel safety
///
/// This function is cancel safe if the future is.
pub async fn run<F: IntoFuture>(context: Option<TraceContext>, future: F) -> F::Output {
    let mut future = pin!(within(context, || future.into_future()));
    poll_fn(|task| within(context, || future.as_mut().poll(task))).await
}
