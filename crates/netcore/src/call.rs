//! The two ends of a call: the caller's future and the callee's responder.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, Sleep};

use crate::error::{CallError, Refusal, Stage};
use crate::net::BoxFuture;
use crate::node::NodeId;
use crate::stream::ByteStream;

/// A call's id. The calling kernel never reuses one, so a late reply cannot reach another call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// The deadline of a wait that starts now. It saturates at a few decades.
#[inline]
#[doc(hidden)]
pub fn deadline_after(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(WAIT_MAX)
}

pub(crate) const WAIT_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 3_600);

/// The future of a reply, from [`Net::call`](crate::Net::call).
///
/// It completes exactly once, with the reply, a refusal, a lost link or a timeout. Dropping it earlier cancels the call at the
/// peer.
#[must_use = "the request is queued, but its reply is lost unless the call is awaited"]
pub struct Call {
    state: State,
}

enum State {
    Ended(Option<CallError>),
    Waiting {
        reply: oneshot::Receiver<Outcome>,
        deadline: Pin<Box<Sleep>>,
        abandon: Option<Abandon>,
    },
    /// The mutex is never locked. It keeps a call `Sync`.
    Wrapped(Mutex<BoxFuture<'static, Outcome>>),
}

/// Cancels a call: dequeues it, notifies the peer, and reports how far it got.
pub(crate) type Abandon = Box<dyn FnOnce() -> Stage + Send + Sync>;

/// A call's result.
pub type Outcome = Result<Reply, CallError>;

/// Where the outcome of a call is put.
#[doc(hidden)]
pub type ReplySlot = oneshot::Sender<Outcome>;

/// A reply, and the stream that it opens.
#[derive(Debug)]
pub struct Reply {
    /// What the server replied.
    pub body: Bytes,
    /// Boxed, because most calls have none.
    pub stream: Option<Box<ByteStream>>,
}

impl From<Bytes> for Reply {
    #[inline]
    fn from(body: Bytes) -> Self {
        Self { body, stream: None }
    }
}

impl Call {
    /// Makes a local call, and passes its responder to `serve`. It has the deadline and cancellation of a remote call, but
    /// needs no wire message.
    ///
    /// A [`Net`](crate::Net) also executes a peer's request in this way. It sends the outcome back, and drops the call if the peer
    /// cancels it or the session ends.
    pub fn local(timeout: Duration, serve: impl FnOnce(Responder)) -> Self {
        Self::here(timeout, false, serve)
    }

    /// Wraps a future, for a [`Net`](crate::Net) that is built on another. The future must end by the call's deadline.
    pub fn from_future(outcome: impl Future<Output = Result<Bytes, CallError>> + Send + 'static) -> Self {
        Self::wrapping(async move { outcome.await.map(Reply::from) })
    }

    /// A call that has already failed, for a request that a [`Net`](crate::Net) cannot send.
    pub fn failed(error: CallError) -> Self {
        Self { state: State::Ended(Some(error)) }
    }

    /// A call that a [`Net`](crate::Net) completes through the returned sender, when the reply arrives.
    ///
    /// If the call times out or is dropped first, `cancel` runs once, on the caller's task. It should forget the sender and notify
    /// the peer. It returns [`Stage::Queued`] only if the request was not sent and never will be.
    ///
    /// ```
    /// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
    /// use netcore::{Call, Stage};
    ///
    /// let (sender, call) = Call::channel(std::time::Duration::from_secs(5), || Stage::Sent);
    /// sender.send(Ok("pong".into()));
    /// assert_eq!(call.await, Ok("pong".into()));
    /// # });
    /// ```
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    pub fn channel(
        timeout: Duration,
        cancel: impl FnOnce() -> Stage + Send + Sync + 'static,
    ) -> (ReplySender, Self) {
        let (slot, reply) = oneshot::channel();
        let deadline = Box::pin(tokio::time::sleep_until(deadline_after(timeout)));
        let state = State::Waiting { reply, deadline, abandon: Some(Box::new(cancel)) };
        (ReplySender(slot), Self { state })
    }

    fn wrapping(outcome: impl Future<Output = Outcome> + Send + 'static) -> Self {
        Self { state: State::Wrapped(Mutex::new(Box::pin(outcome))) }
    }

    /// A local call that may open a stream.
    #[doc(hidden)]
    pub fn here(timeout: Duration, takes_stream: bool, serve: impl FnOnce(Responder)) -> Self {
        Self::start(timeout, |slot, deadline| {
            let inbound = Inbound::local(slot, deadline, takes_stream);
            serve(Responder::new(Arc::clone(&inbound)));
            Ok(Box::new(move || {
                inbound.cancel();
                Stage::Sent
            }))
        })
    }

    /// A call whose outcome goes into the slot passed to `start`, which returns the cancellation handle.
    #[doc(hidden)]
    pub fn start(
        timeout: Duration,
        start: impl FnOnce(ReplySlot, Instant) -> Result<Abandon, CallError>,
    ) -> Self {
        let deadline = deadline_after(timeout);
        let (slot, reply) = oneshot::channel();
        let state = match start(slot, deadline) {
            Ok(abandon) => State::Waiting {
                reply,
                deadline: Box::pin(tokio::time::sleep_until(deadline)),
                abandon: Some(abandon),
            },
            Err(error) => State::Ended(Some(error)),
        };
        Self { state }
    }

    fn poll_outcome(&mut self, context: &mut Context<'_>) -> Poll<Outcome> {
        let outcome = match &mut self.state {
            State::Ended(error) => Err(error.take().expect("a call is not polled after it ended")),
            State::Wrapped(outcome) => {
                let outcome = outcome.get_mut().unwrap_or_else(PoisonError::into_inner);
                std::task::ready!(outcome.as_mut().poll(context))
            }
            State::Waiting { reply, deadline, abandon } => {
                if let Poll::Ready(outcome) = Pin::new(reply).poll(context) {
                    abandon.take();
                    outcome.unwrap_or(Err(CallError::LinkDown))
                } else if deadline.as_mut().poll(context).is_ready() {
                    let stage = abandon.take().map_or(Stage::Sent, |abandon| abandon());
                    Err(CallError::Timeout { stage })
                } else {
                    return Poll::Pending;
                }
            }
        };
        self.state = State::Ended(None);
        Poll::Ready(outcome)
    }
}

impl Future for Call {
    type Output = Result<Bytes, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.poll_outcome(context).map_ok(|reply| reply.body)
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let State::Waiting { abandon: Some(abandon), .. } =
            std::mem::replace(&mut self.state, State::Ended(None))
        {
            abandon();
        }
    }
}

impl fmt::Debug for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Call").finish_non_exhaustive()
    }
}

/// Completes a call from [`Call::channel`]. Dropping it fails the call with [`CallError::LinkDown`].
#[must_use = "dropping it fails the call with LinkDown"]
pub struct ReplySender(ReplySlot);

impl ReplySender {
    /// Ends the call. The outcome is dropped if the call has timed out or was cancelled.
    pub fn send(self, outcome: Result<Bytes, CallError>) {
        let _gone = self.0.send(outcome.map(Reply::from));
    }
}

impl fmt::Debug for ReplySender {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ReplySender").finish_non_exhaustive()
    }
}

/// The future of a reply that may open a byte stream, from [`Net::open`](crate::Net::open): the reply, and the stream if the server
/// opens one.
///
/// It ends as a [`Call`] does.
#[must_use = "dropping it cancels the call"]
#[derive(Debug)]
pub struct Opening(Call);

impl Opening {
    #[doc(hidden)]
    #[inline]
    pub fn of(call: Call) -> Self {
        Self(call)
    }

    /// Makes a local call that may open a stream, like [`Call::local`].
    pub fn local(timeout: Duration, serve: impl FnOnce(Responder)) -> Self {
        Self(Call::here(timeout, true, serve))
    }

    /// Wraps a future, like [`Call::from_future`]. The stream is usually one end of a [`ByteStream::pair`].
    pub fn from_future(
        outcome: impl Future<Output = Result<(Bytes, Option<ByteStream>), CallError>> + Send + 'static,
    ) -> Self {
        Self(Call::wrapping(async move {
            let (body, stream) = outcome.await?;
            Ok(Reply { body, stream: stream.map(Box::new) })
        }))
    }

    /// The network opens no streams.
    pub(crate) fn unsupported(node: &NodeId) -> Self {
        Self(Call::failed(CallError::NoStreams { node: node.clone() }))
    }
}

impl Future for Opening {
    type Output = Result<(Bytes, Option<ByteStream>), CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_outcome(context).map_ok(|Reply { body, stream }| (body, stream.map(|stream| *stream)))
    }
}

/// Answers one call. If it is dropped without an answer, the caller gets `NoReply`. [`Call::local`] creates one.
#[must_use = "dropping it fails the call with NoReply"]
pub struct Responder {
    inbound: Option<Arc<Inbound>>,
}

/// Where replies go: the link a call came in by, or the caller itself when the call is local.
pub trait ReplySink: Send + Sync {
    /// Sends the outcome of call `id`. Called once for each call.
    fn reply(&self, id: CallId, outcome: Result<Bytes, Refusal>);

    /// Sends the reply to a call that takes a stream, and opens that. `None`: its caller has gone, or gets no reply.
    fn open(self: Arc<Self>, id: CallId, body: Bytes) -> Option<ByteStream>;
}

/// A call that is executing on this node.
pub struct Inbound {
    id: CallId,
    deadline: Instant,
    cancelled: AtomicBool,
    wake: Notify,
    sink: Arc<dyn ReplySink>,
    takes_stream: bool,
}

impl Inbound {
    /// A call whose outcome goes to `sink`.
    #[inline]
    #[doc(hidden)]
    pub fn new(id: CallId, deadline: Instant, takes_stream: bool, sink: Arc<dyn ReplySink>) -> Arc<Self> {
        let (cancelled, wake) = (AtomicBool::new(false), Notify::new());
        Arc::new(Self { id, deadline, cancelled, wake, sink, takes_stream })
    }

    /// A call that a node makes to itself: its reply goes straight to its caller.
    pub(crate) fn local(slot: ReplySlot, deadline: Instant, takes_stream: bool) -> Arc<Self> {
        Self::new(CallId(0), deadline, takes_stream, Arc::new(ReplyHere::new(slot)))
    }

    /// The caller no longer waits.
    pub fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
        self.wake.notify_waiters();
    }
}

impl fmt::Debug for Inbound {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Inbound").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Answers a call that a node makes to itself.
pub(crate) struct ReplyHere(Mutex<Option<ReplySlot>>);

impl ReplyHere {
    #[inline]
    pub(crate) fn new(slot: ReplySlot) -> Self {
        Self(Mutex::new(Some(slot)))
    }

    /// Ends the call, if it has not ended.
    pub(crate) fn end(&self, outcome: Outcome) {
        let slot = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(slot) = slot {
            let _gone = slot.send(outcome);
        }
    }

    /// Whether it has finished or was cancelled.
    #[cfg(feature = "test-util")]
    pub(crate) fn is_over(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_none_or(ReplySlot::is_closed)
    }
}

impl ReplySink for ReplyHere {
    fn reply(&self, _id: CallId, outcome: Result<Bytes, Refusal>) {
        self.end(outcome.map(Reply::from).map_err(CallError::from));
    }

    fn open(self: Arc<Self>, _id: CallId, body: Bytes) -> Option<ByteStream> {
        let (here, there) = ByteStream::pair();
        // A caller that has gone drops its end.
        self.end(Ok(Reply { body, stream: Some(Box::new(there)) }));
        Some(here)
    }
}

impl Responder {
    #[doc(hidden)]
    #[inline]
    pub fn new(inbound: Arc<Inbound>) -> Self {
        Self { inbound: Some(inbound) }
    }

    /// Sends the reply.
    pub fn reply(mut self, body: Bytes) {
        self.finish(Ok(body));
    }

    /// Sends the reply and opens a byte stream, if the caller requested one with [`Net::open`](crate::Net::open).
    ///
    /// Returns `None` if the caller requested no stream and gets only the reply, or if it has gone.
    pub fn open(mut self, body: Bytes) -> Option<ByteStream> {
        let inbound = self.inbound.take()?;
        let sink = Arc::clone(&inbound.sink);
        if inbound.takes_stream {
            return sink.open(inbound.id, body);
        }
        sink.reply(inbound.id, Ok(body));
        None
    }

    /// Rejects the call with a reason.
    pub fn refuse(mut self, refusal: Refusal) {
        self.finish(Err(refusal));
    }

    /// Returns the caller's deadline.
    #[must_use]
    pub fn deadline(&self) -> std::time::Instant {
        self.inbound().deadline.into_std()
    }

    /// How long the caller will still wait; zero once its deadline has passed.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.inbound().deadline.saturating_duration_since(Instant::now())
    }

    /// Returns whether the call was cancelled or its link was lost.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.inbound().cancelled.load(Ordering::Acquire)
    }

    /// Completes when the call is cancelled or its link is lost.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe.
    pub async fn cancelled(&self) {
        let inbound = self.inbound();
        loop {
            let woken = inbound.wake.notified();
            tokio::pin!(woken);
            woken.as_mut().enable();
            if inbound.cancelled.load(Ordering::Acquire) {
                return;
            }
            woken.await;
        }
    }

    fn inbound(&self) -> &Inbound {
        self.inbound.as_ref().expect("only `finish` takes it, and consumes the responder")
    }

    fn finish(&mut self, outcome: Result<Bytes, Refusal>) {
        if let Some(inbound) = self.inbound.take() {
            inbound.sink.reply(inbound.id, outcome);
        }
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.finish(Err(Refusal::NoReply));
    }
}

impl fmt::Debug for Responder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Responder").finish_non_exhaustive()
    }
}
