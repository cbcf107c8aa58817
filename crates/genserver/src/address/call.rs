//! The caller's end of a call.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use netkernel::ByteStream;
use netkernel::statistics::Sample;
use tokio::time::Instant;

use super::destination::{Destination, Outgoing, Reader, Writer};
use super::target::{CallTarget, Target, Waiting, call_error};
use crate::chain::{Chain, circle};
use crate::config::Config;
use crate::deadline::FOREVER;
use crate::envelope::CallOf;
use crate::error::{CallError, Stage};
use crate::mailbox::Rejected;
use crate::message::Request;
use crate::reply::ReplyTo;
use crate::scope;
use crate::seat::Admitted;
use crate::slot::Slot;
use crate::stream::Place;
use crate::trace;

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
    AwaitingAnswer { target: Arc<dyn CallTarget<M>>, slot: Arc<Slot<M::Reply>> },
    There { remote: Remote<M>, message: M },
    Sent { call: Sent, remote: Remote<M> },
    Failed(Box<CallError>),
    Over,
}

/// A call that the network has.
enum Sent {
    Call(netkernel::Call),
    Opening(netkernel::Opening),
}

impl Sent {
    fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<(Bytes, Option<ByteStream>), netkernel::CallError>> {
        match self {
            Self::Call(call) => Pin::new(call).poll(context).map_ok(|body| (body, None)),
            Self::Opening(opening) => Pin::new(opening).poll(context),
        }
    }
}

struct AwaitingRoom<M: Request> {
    waiting: Waiting<dyn CallTarget<M>>,
    call: CallOf<M>,
    slot: Arc<Slot<M::Reply>>,
    deadline: Option<Instant>,
}

struct Remote<M: Request> {
    destination: Arc<Destination>,
    writer: &'static Writer<M>,
    reader: Reader<M>,
}

/// The end of a step: the next state, or how the call ends.
type Step<M> = Result<State<M>, Poll<Result<<M as Request>::Reply, CallError>>>;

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
        call: netkernel::Call,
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

    /// Sends the call, and returns the reply with the byte stream, if the server opens one ([`ReplyTo::open`]).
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

    /// Polls a call that has been sent, where it is; `None` if it has not.
    fn poll_sent(&mut self, context: &mut Context<'_>) -> Option<Poll<Result<M::Reply, CallError>>> {
        let polled = match &mut self.state {
            State::AwaitingAnswer { slot, .. } => slot.poll_answer(context),
            State::Sent { call, remote } => call.poll(context).map(|answer| match answer {
                Ok((body, opened)) => {
                    if let Some((place, stream)) = self.stream.as_ref().zip(opened) {
                        place.put(stream);
                    }
                    remote.read(&body)
                }
                Err(error) => Err(remote.destination.call_error(error)),
            }),
            _ => return None,
        };
        if let Poll::Ready(answer) = &polled {
            let sent = std::mem::replace(&mut self.state, State::Over);
            if answer.is_err() || self.sample.is_some() {
                self.report(&sent, answer.as_ref().err());
            }
        }
        Some(polled)
    }

    /// Reports the end of a call that has failed or is timed.
    #[cold]
    fn report(&self, sent: &State<M>, error: Option<&CallError>) {
        let called: &dyn fmt::Display = match sent {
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

    /// Ends a call that no mailbox of this node has taken.
    #[cold]
    fn unsent(&self, target: &dyn CallTarget<M>, error: CallError) -> Step<M> {
        target.series().end(self.sample, Some(error.name()));
        Err(Poll::Ready(Err(error)))
    }

    fn step(&mut self, state: State<M>, context: &mut Context<'_>) -> Step<M> {
        match state {
            State::Here { target, message } => self.start(target, message, context),
            State::AwaitingRoom(mut awaiting) => match awaiting.waiting.poll(context) {
                Poll::Pending => {
                    self.state = State::AwaitingRoom(awaiting);
                    Err(Poll::Pending)
                }
                Poll::Ready(Admitted::Late) => {
                    scope::waited_in_vain(awaiting.waiting.target().pid());
                    self.unsent(awaiting.waiting.target(), CallError::Timeout { stage: Stage::Queued })
                }
                Poll::Ready(admitted) => {
                    let AwaitingRoom { waiting, call, slot, deadline } = *awaiting;
                    let submit = |target: &(dyn CallTarget<M> + 'static), room| {
                        let submitted = target.submit(call, room);
                        submitted.map_err(|(_, rejected)| self.unsent(target, call_error(rejected)))
                    };
                    match waiting.finish(admitted, submit) {
                        Ok(target) => {
                            note(&*target, &slot, deadline);
                            Ok(State::AwaitingAnswer { target, slot })
                        }
                        Err(ended) => ended,
                    }
                }
            },
            State::There { remote, message } => {
                let call = self.send(&message, &remote)?;
                Ok(State::Sent { call, remote })
            }
            sent @ (State::AwaitingAnswer { .. } | State::Sent { .. }) => Ok(sent),
            State::Failed(error) => Err(Poll::Ready(Err(*error))),
            State::Over => panic!("a call is not polled after it ended"),
        }
    }

    /// Puts a call into the mailbox of a server that is here.
    fn start(&mut self, target: Arc<dyn CallTarget<M>>, message: M, context: &mut Context<'_>) -> Step<M> {
        let inherited = scope::inherited();
        self.sample = target.count();
        if let Some(path) = inherited.waiting.as_ref().and_then(|waiting| circle(waiting, target.pid())) {
            return self.unsent(&*target, CallError::Cycle(path));
        }
        let deadline = self.limit.deadline(target.system().config(), inherited.deadline);
        let slot = Arc::new(Slot::new(context.waker().clone()));
        let reply =
            ReplyTo::here(Arc::clone(&slot), deadline, inherited.waiting.map(Chain::new).map(Arc::new))
                .with_stream(self.stream.clone());
        match target.submit(CallOf { message, reply }, false) {
            Ok(()) => {
                // The slot knows the waker already: whoever answers in the meantime uses it.
                note(&*target, &slot, deadline);
                self.state = State::AwaitingAnswer { target, slot };
                Err(Poll::Pending)
            }
            Err((call, Rejected::Full)) => match Waiting::new(Arc::clone(&target), deadline) {
                Ok(waiting) => {
                    Ok(State::AwaitingRoom(Box::new(AwaitingRoom { waiting, call, slot, deadline })))
                }
                Err(rejected) => self.unsent(&*target, call_error(rejected)),
            },
            Err((_, rejected)) => self.unsent(&*target, call_error(rejected)),
        }
    }

    /// Hands a call to the network.
    fn send(&self, message: &M, remote: &Remote<M>) -> Result<Sent, Poll<Result<M::Reply, CallError>>> {
        let inherited = scope::inherited();
        let destination = &remote.destination;
        let remaining = self.limit.remaining(destination.system.config(), inherited.deadline);
        if remaining.is_zero() {
            return Err(Poll::Ready(Err(CallError::Timeout { stage: Stage::Queued })));
        }
        match destination.prepare(remote.writer, inherited.waiting.as_deref(), message) {
            Ok(Outgoing { net, name, body }) if self.stream.is_some() => {
                let opening = trace::send(|| net.open(&destination.node, name, body, remaining));
                Ok(Sent::Opening(opening))
            }
            Ok(outgoing) => Ok(Sent::Call(outgoing.call(&destination.node, remaining))),
            Err(why) => Err(Poll::Ready(Err(destination.unsendable(why, remote.writer)))),
        }
    }
}

impl<M: Request> Remote<M> {
    fn read(&self, body: &Bytes) -> Result<M::Reply, CallError> {
        let &Writer { tag, version, .. } = self.writer;
        (self.reader)(&self.destination.system, body).map_err(|error| {
            tracing::warn!(tag, %error, "a reply cannot be decoded");
            CallError::Reply { tag: tag.to_owned(), version }
        })
    }
}

/// Leaves a note of a call's deadline.
fn note<R: Send + 'static>(target: &(impl Target + ?Sized), slot: &Arc<Slot<R>>, deadline: Option<Instant>) {
    if let Some(deadline) = deadline {
        let slot: Weak<Slot<R>> = Arc::downgrade(slot);
        target.system().deadlines().add(deadline, slot);
    }
}

impl<M: Request> Future for Call<M> {
    type Output = Result<M::Reply, CallError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let call = self.get_mut();
        loop {
            if let Some(polled) = call.poll_sent(context) {
                return polled;
            }
            let state = std::mem::replace(&mut call.state, State::Over);
            match call.step(state, context) {
                Ok(next) => call.state = next,
                Err(polled) => return polled,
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
