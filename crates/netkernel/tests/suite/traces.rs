//! A message arrives in the trace that it was sent in, whatever way it takes.

use std::sync::{Arc, Mutex};

use bytes::Bytes;
use netkernel::trace::{self, Trace, TraceContext};
use netkernel::{Dispatch, Kernel, MemoryNetwork, Net, Peer, Refusal, Responder, ServerName};

use crate::common::{SECOND, config, id, server, settle};

/// Shows the trace of each message, and takes as many casts as it has room for.
pub(crate) struct Traces(Mutex<(Vec<Trace>, usize)>);

impl Traces {
    /// Takes all that arrives at a kernel from now on.
    pub(crate) fn serve(kernel: &Kernel) -> Arc<Self> {
        let traces = Arc::new(Self(Mutex::new((Vec::new(), usize::MAX))));
        kernel.serve(Arc::clone(&traces) as Arc<dyn Dispatch>);
        traces
    }

    /// The traces of what has arrived, in order.
    pub(crate) fn seen(&self) -> Vec<Option<TraceContext>> {
        self.0.lock().unwrap().0.iter().map(Trace::context).collect()
    }

    fn set_room(&self, casts: usize) {
        self.0.lock().unwrap().1 = casts;
    }
}

impl Dispatch for Traces {
    fn cast(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes) -> Result<(), Refusal> {
        let (seen, room) = &mut *self.0.lock().unwrap();
        *room = room.checked_sub(1).ok_or(Refusal::Overloaded)?;
        seen.push(Trace::current());
        Ok(())
    }

    fn call(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes, responder: Responder) {
        self.0.lock().unwrap().0.push(Trace::current());
        responder.reply(Bytes::new());
    }
}

/// The context of a span.
fn context(span: u8) -> Option<TraceContext> {
    TraceContext::new([1; 16], [span; 8], 1)
}

/// Two nodes with a session, and what arrives at each.
async fn pair() -> ([Kernel; 2], [Arc<Traces>; 2]) {
    let network = MemoryNetwork::new();
    let a = Kernel::bind(config(&network, "a", 1).build().unwrap()).await.unwrap();
    let b = Kernel::bind(config(&network, "b", 1).build().unwrap()).await.unwrap();
    let traces = [Traces::serve(&a), Traces::serve(&b)];
    a.dial(&b.local().address, None, SECOND).await.unwrap();
    ([a, b], traces)
}

#[tokio::test(start_paused = true)]
async fn calls_and_casts_arrive_in_the_trace_of_their_sender() {
    let ([a, _b], traces) = pair().await;
    let (sink, small, large) = (server("sink"), Bytes::from("x"), Bytes::from(vec![0; 1 << 20]));
    for (to, traces) in [id("a"), id("b")].into_iter().zip(traces) {
        for (span, body) in [(1, &small), (2, &large)] {
            trace::within(context(span), || a.call(&to, &sink, body.clone(), SECOND)).await.unwrap();
            trace::within(context(span), || a.try_cast(&to, &sink, body.clone())).unwrap();
            a.call(&to, &sink, small.clone(), SECOND).await.unwrap();
        }
        settle().await;
        let mut spans = traces.seen();
        spans.sort_by_key(|context| context.map(|context| context.span_id()));
        assert_eq!(spans, [None, None, context(1), context(1), context(2), context(2)], "to {to}");
    }
    assert_eq!(trace::current(), None);
}

#[tokio::test(start_paused = true)]
async fn casts_that_waited_keep_their_traces() {
    let ([a, _b], [_, traces]) = pair().await;
    traces.set_room(0);
    let (to, sink) = (id("b"), server("sink"));
    let mut sent = Vec::new();
    for span in [1, 1, 2, 0, 0, 1] {
        trace::within(context(span), || a.try_cast(&to, &sink, Bytes::from("x"))).unwrap();
        sent.push(context(span));
    }
    // Beyond what the full server lets its senders send: these wait at this end.
    while a.try_cast(&to, &sink, Bytes::from("x")).is_ok() {
        sent.push(None);
    }
    let waits = trace::within(context(3), || a.cast(&to, &sink, Bytes::from("x"), 60 * SECOND));
    sent.push(context(3));
    let taking = async {
        settle().await;
        for room in 0..4 {
            traces.set_room(room);
            settle().await;
        }
        traces.set_room(usize::MAX);
    };
    let (cast, ()) = tokio::join!(waits, taking);
    cast.unwrap();
    settle().await;
    assert!(traces.seen() == sent, "{} of {}", traces.seen().len(), sent.len());
}

#[tokio::test(start_paused = true)]
async fn the_longest_tracestate_arrives_with_messages_of_any_size() {
    let ([a, _b], [_, traces]) = pair().await;
    let state = format!("a={},b={}", "x".repeat(254), "y".repeat(253));
    let (trace, to, sink) = (Trace::new(context(1), &state), id("b"), server("sink"));
    assert_eq!(trace.state().len(), 512);
    traces.set_room(0);
    for bytes in [1, 16_384, 64_380, 1 << 20] {
        trace.within(|| a.call(&to, &sink, Bytes::from(vec![0; bytes]), SECOND)).await.unwrap();
    }
    // A cast that waits keeps it, and another trace does not inherit it.
    trace.within(|| a.try_cast(&to, &sink, Bytes::from("x"))).unwrap();
    let other = TraceContext::new([2; 16], [2; 8], 1);
    trace.within(|| trace::within(other, || a.try_cast(&to, &sink, Bytes::from("x")))).unwrap();
    settle().await;
    traces.set_room(usize::MAX);
    tokio::time::sleep(SECOND).await;
    assert_eq!(traces.0.lock().unwrap().0, [vec![trace; 5], vec![Trace::new(other, "")]].concat());
}
