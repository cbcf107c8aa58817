//! The caller's end of a call.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use netcore::ByteStream;
use netcore::statistics::Sample;
use tokio::time::Instant;

use super::destination::{Destination, Outgoing, Reader, Writer};
use super::target::{CallTarget, Waiting, call_error};
use crate::chain::{Chain, circle};
use crate::config::Config;
use crate::deadline::FOREVER;
use crate::error::{CallError, Stage};
use crate::mailbox::Rejected;
use crate::message::Request;
use crate::scope;
use crate::seat::Admitted;
use crate::slot::Slot;
use crate::stream::Place;
use crate::sync::Mutex;
use crate::trace::{self, Traced};
use crate::unsealed::{self, CallSlot};

/// A call, from [`LocalAddr::call`](crate::LocalAddr::call) or [`Addr::call`](crate::Addr::call). Await it for the
/// reply.
///
/// It is sent when it is first polled, and ends exactly once: with the reply, an error, or its deadline. The deadline
/// is [`timeout`](Self::timeout) after the first poll, or the calling handler's deadline if that is earlier.
///
/// # Cancel safety
///
/// Dropping the future cancels the call, and notifies the callee. The request may or may not be executed.
#[must_use = "a call is not sent unless it is awaited"]
pub struct Call<M: Request> {
    state: State<M>,
    limit: Limit,
    /// Where its stream is put, if it takes one.
    stream: Option<Place>,
    /// The start of a call within the node, if it is timed.
    sample: Option<Sample>,
}

/// How long to wait.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit {
    Default,
    After(Duration),
    Never,
}

impl Limit {
    /// The deadline of what begins now, in a handler whose own is `inherited`.
    pub(crate) fn deadline(self, config: &Config, inherited: Option<Instant>) -> Option<Instant> {
        let own = match self {
            Self::Default => Instant::now().checked_add(config.timeout),
            Self::After(timeout) => Instant::now().checked_add(timeout),
            Self::Never => None,
        };
        [own, inherited].into_iter().flatten().min()
    }

    /// The same, as the time that is left.
    pub(super) fn remaining(self, config: &Config, inherited: Option<Instant>) -> Duration {
        let own = match self {
            Self::Default => config.timeout,
            Self::After(timeout) => timeout,
            Self::Never => FOREVER,
        };
        inherited.map_or(own, |at| own.min(at.saturating_duration_since(Instant::now())))
    }
}

/// What is rare is boxed, so that a call within the node stays small.
enum State<M: Request> {
    Here { target: Arc<dyn CallTarget<M>>, message: M },
    AwaitingRoom(Box<AwaitingRoom<M>>),
    AwaitingAnswer { target: Arc<dyn CallTarget<M>>, slot: Arc<CallSlot<M>> },
    There { remote: Remote<M>, message: M },
    Sent { call: Sent, remote: Remote<M> },
    Failed(Box<CallError>),
    Over,
}

/// A call that the network has.
enum Sent {
    Call(netcore::Call),
    Opening(netcore::Opening),
}

type Received = Result<(Bytes, Option<ByteStream>), netcore::CallError>;

impl Sent {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Received> {
        match self {
            Self::Call(call) => Pin::new(call).poll(context).map_ok(|body| (body, None)),
            Self::Opening(opening) => Pin::new(opening).poll(context),
        }
    }
}

struct AwaitingRoom<M: Request> {
    waiting: Waiting<dyn CallTarget<M>>,
    slot: Arc<CallSlot<M>>,
    deadline: Option<Instant>,
}

struct Remote<M: Request> {
    destination: Arc<Destination>,
    writer: &'static Writer<M>,
    reader: Reader<M>,
}

impl<M: Request> Call<M> {
    pub(super) fn here(target: Arc<dyn CallTarget<M>>, message: M) -> Self {
        Self::begin(State::Here { target, message })
    }

    pub(super) fn there(
        destination: Arc<Destination>,
        message: M,
        writer: &'static Writer<M>,
        reader: Reader<M>,
    ) -> Self {
        let remote = Remote { destination, writer, reader };
        Self::begin(State::There { remote, message })
    }

    /// A call the network has already.
    pub(super) fn sent(
        call: netcore::Call,
        destination: Arc<Destination>,
        writer: &'static Writer<M>,
        reader: Reader<M>,
    ) -> Self {
        let remote = Remote { destination, writer, reader };
        Self::begin(State::Sent { call: Sent::Call(call), remote })
    }

    pub(super) fn failed(error: CallError) -> Self {
        Self::begin(State::Failed(Box::new(error)))
    }

    fn begin(state: State<M>) -> Self {
        Self { state, limit: Limit::Default, stream: None, sample: None }
    }

    /// Sets the timeout, overriding the [`Config`].
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.limit = Limit::After(timeout);
        self
    }

    /// Disables the call's own timeout. In a handler, the handler's deadline still applies.
    pub fn without_timeout(mut self) -> Self {
        self.limit = Limit::Never;
        self
    }

    /// Sends the call, and returns the reply with the byte stream, if the server opens one ([`ReplyTo::open`](crate::ReplyTo::open)).
    ///
    /// The [`timeout`](Self::timeout) applies to the reply. The stream has its own
    /// [idle timeout](ByteStream::set_idle_timeout).
    ///
    /// # Errors
    ///
    /// The errors of any call, and [`CallError::NoStreams`].
    pub async fn open(mut self) -> Result<(M::Reply, Option<ByteStream>), CallError> {
        let place = Place::new();
        self.stream = Some(place.clone());
        let reply = self.await?;
        Ok((reply, place.take()))
    }

    /// Ends a call that was sent.
    #[inline]
    fn end(&mut self, error: Option<&CallError>) {
        if error.is_some() || self.sample.is_some() {
            self.report(error);
        }
        self.state = State::Over;
    }

    /// Reports the end of a call that has failed or is timed.
    #[cold]
    fn report(&self, error: Option<&CallError>) {
        let called: &dyn fmt::Display = match &self.state {
            State::AwaitingAnswer { target, .. } => {
                target.series().end(self.sample, error.map(CallError::name));
                target.pid()
            }
            State::Sent { remote, .. } => {
                error.inspect(|error| remote.destination.system.count_failed_call(error));
                &remote.destination
            }
            _ => return,
        };
        if let Some(CallError::Timeout { .. }) = error {
            scope::waited_in_vain(called);
        }
    }

    /// Counts a call that no mailbox of this node has taken.
    #[cold]
    fn unsent(&self, target: &dyn CallTarget<M>, error: CallError) -> State<M> {
        target.series().end(self.sample, Some(error.name()));
        State::Failed(Box::new(error))
    }

    /// Puts a call into the mailbox of a server that is here.
    #[inline]
    fn start(&mut self, target: Arc<dyn CallTarget<M>>, message: M, context: &Context<'_>) {
        let inherited = scope::inherited();
        self.sample = target.count();
        if let Some(path) = inherited.waiting.as_ref().and_then(|waiting| circle(waiting, target.pid())) {
            self.state = self.unsent(&*target, CallError::Cycle(path));
            return;
        }
        let deadline = self.limit.deadline(target.system().config(), inherited.deadline);
        let (chain, stream) = (inherited.waiting.map(Chain::new).map(Arc::new), self.stream.clone());
        let sent = unsealed::Sent { message, deadline, chain, stream, traced: Traced::now() };
        let slot = Arc::new(Slot::new(context.waker().clone(), Mutex::new(Some(sent))));
        let rejected = match target.submit(&slot, false) {
            Ok(()) => {
                note(&*target, &slot, deadline);
                self.state = State::AwaitingAnswer { target, slot };
                return;
            }
            Err(Rejected::Full) => match Waiting::new(Arc::clone(&target), deadline) {
                Ok(waiting) => {
                    self.state = State::AwaitingRoom(Box::new(AwaitingRoom { waiting, slot, deadline }));
                    return;
                }
                Err(rejected) => rejected,
            },
            Err(rejected) => rejected,
        };
        self.state = self.unsent(&*target, call_error(rejected));
    }

    /// Continues a call whose wait for room has ended.
    fn admit(&self, awaiting: AwaitingRoom<M>, admitted: Admitted) -> State<M> {
        let AwaitingRoom { waiting, slot, deadline } = awaiting;
        if admitted == Admitted::Late {
            scope::waited_in_vain(waiting.target().pid());
            return self.unsent(waiting.target(), CallError::Timeout { stage: Stage::Queued });
        }
        let submit = |target: &(dyn CallTarget<M> + 'static), room| {
            target.submit(&slot, room).map_err(|rejected| self.unsent(target, call_error(rejected)))
        };
        match waiting.finish(admitted, submit) {
            Ok(target) => {
                note(&*target, &slot, deadline);
                State::AwaitingAnswer { target, slot }
            }
            Err(failed) => failed,
        }
    }

    /// Hands a call to the network.
    fn send(&self, message: &M, remote: Remote<M>) -> State<M> {
        let inherited = scope::inherited();
        let destination = &remote.destination;
        let remaining = self.limit.remaining(destination.system.config(), inherited.deadline);
        if remaining.is_zero() {
            return State::Failed(Box::new(CallError::Timeout { stage: Stage::Queued }));
        }
        let call = match destination.prepare(remote.writer, inherited.waiting.as_deref(), message) {
            Ok(Outgoing { net, name, body }) if self.stream.is_some() => {
                Sent::Opening(trace::send(|| net.open(&destination.node, name, body, remaining)))
            }
            Ok(outgoing) => Sent::Call(outgoing.call(&destination.node, remaining)),
            Err(why) => return State::Failed(Box::new(destination.unsendable(why, remote.writer))),
        };
        State::Sent { call, remote }
    }
}

impl<M: Request> Remote<M> {
    fn answer(&self, received: Received, place: Option<&Place>) -> Result<M::Reply, CallError> {
        let (body, opened) = received.map_err(|error| self.destination.call_error(error))?;
        if let Some((place, stream)) = place.zip(opened) {
            place.put(stream);
        }
        let &Writer { tag, version, .. } = self.writer;
        (self.reader)(&self.destination.system, &body).map_err(|error| {
            tracing::warn!(tag, error = error.text(), "a reply cannot be decoded");
            CallError::Reply { tag: tag.to_owned(), version }
        })
    }
}

/// Leaves a note of a call's deadline.
fn note<M: Request>(target: &dyn CallTarget<M>, slot: &Arc<CallSlot<M>>, deadline: Option<Instant>) {
    if let Some(deadline) = deadline {
        let slot: Weak<CallSlot<M>> = Arc::downgrade(slot);
        target.system().deadlines().add(deadline, slot);
    }
}

impl<M: Request> Future for Call<M> {
    type Output = Result<M::Reply, CallError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        loop {
            // A call that waits is polled in place. Its state is moved only when it changes.
            let admitted = match &mut this.state {
                State::AwaitingAnswer { slot, target } => {
                    let Poll::Ready(answer) = slot.poll_answer(context) else {
                        // Something else has woken the caller, such as a request to stop.
                        if let Some(path) = scope::late_cycle(target.pid()) {
                            slot.withdraw(CallError::Cycle(path));
                        }
                        return Poll::Pending;
                    };
                    this.end(answer.as_ref().err().map(Box::as_ref));
                    return Poll::Ready(answer.map_err(|error| *error));
                }
                State::Sent { call, remote } => {
                    let answer = remote.answer(ready!(call.poll(context)), this.stream.as_ref());
                    this.end(answer.as_ref().err());
                    return Poll::Ready(answer);
                }
                State::AwaitingRoom(awaiting) => Some(ready!(awaiting.waiting.poll(context))),
                _ => None,
            };
            match (std::mem::replace(&mut this.state, State::Over), admitted) {
                (State::Here { target, message }, _) => {
                    this.start(target, message, context);
                    if matches!(this.state, State::AwaitingAnswer { .. }) {
                        // The slot has the waker already.
                        return Poll::Pending;
                    }
                }
                (State::AwaitingRoom(awaiting), Some(admitted)) => {
                    this.state = this.admit(*awaiting, admitted);
                }
                (State::There { remote, message }, _) => this.state = this.send(&message, remote),
                (State::Failed(error), _) => return Poll::Ready(Err(*error)),
                _ => panic!("a call is not polled after it ended"),
            }
        }
    }
}

/// Nothing in it is pinned: a message is only ever moved.
impl<M: Request> Unpin for Call<M> {}

impl<M: Request> Drop for Call<M> {
    fn drop(&mut self) {
        if let State::AwaitingAnswer { slot, target } = &self.state {
            slot.abandon();
            target.series().end(self.sample, Some("cancelled"));
        }
    }
}

impl<M: Request> fmt::Debug for Call<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Call").field("limit", &self.limit).finish_non_exhaustive()
    }
}
