//! A cast under way.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use netcore::{Net, SendError, ServerName};

use super::call::Limit;
use super::destination::{Destination, Unsendable, Writer};
use super::target::{CastTarget, Waiting, cast_failure};
use crate::error::{CastError, CastFailure};
use crate::mailbox::Rejected;
use crate::scope;
use crate::seat::Admitted;
use crate::trace;

/// A cast, from [`LocalAddr::cast`](crate::LocalAddr::cast) or [`Addr::cast`](crate::Addr::cast). It completes when the
/// message is accepted. That is immediate, unless the mailbox or the link's queue is full.
///
/// A local cast that was accepted is handled unless the server exits first. A remote cast is delivered at most once: it
/// is lost with the link, and is dropped and counted if the server is missing. If the remote mailbox is full, the cast
/// is buffered, and further senders wait for credit.
///
/// # Cancel safety
///
/// If the future is dropped before it completes, nothing was sent.
#[must_use = "a cast is not sent unless it is awaited"]
pub struct Cast<M: 'static> {
    state: State<M>,
    limit: Limit,
}

/// What is rare is boxed, so that a cast within the node stays small.
enum State<M: 'static> {
    Here { target: Arc<dyn CastTarget<M>>, message: M },
    AwaitingRoom(Box<AwaitingRoom<M>>),
    There(Remote<M>),
    Sending(Box<(Sending, Remote<M>)>),
    Failed(Box<CastError<M>>),
    Over,
}

struct AwaitingRoom<M> {
    waiting: Waiting<dyn CastTarget<M>>,
    message: M,
}

struct Remote<M: 'static> {
    destination: Arc<Destination>,
    message: M,
    writer: &'static Writer<M>,
}

impl<M: 'static> Remote<M> {
    /// Hands it to the network, if there is room.
    fn try_send(&self) -> Result<(), Box<Unsent>> {
        let prepared = self.destination.prepare(self.writer, None, &self.message);
        let outgoing = prepared.map_err(Unsent::Unsendable)?;
        let (net, name) = (outgoing.net, outgoing.name);
        let sent = outgoing.try_cast(&self.destination.node);
        Ok(sent.map_err(|error| Unsent::Network(Arc::clone(net), name.clone(), error))?)
    }

    fn error(self, why: Unsent) -> CastError<M> {
        match why {
            Unsent::Unsendable(why) => {
                CastError::new(self.destination.cast_failure(why, self.writer), self.message)
            }
            Unsent::Network(.., error) => self.unsent(error),
        }
    }

    fn unsent(self, error: SendError) -> CastError<M> {
        CastError::new(self.destination.send_failure(error, self.writer), self.message)
    }
}

type Sending = Pin<Box<dyn Future<Output = Result<(), SendError>> + Send>>;

/// Why a cast to another node has not left.
enum Unsent {
    Unsendable(Unsendable),
    Network(Arc<dyn Net>, ServerName, SendError),
}

impl<M: Send + 'static> Cast<M> {
    pub(super) fn here(target: Arc<dyn CastTarget<M>>, message: M) -> Self {
        Self { state: State::Here { target, message }, limit: Limit::Default }
    }

    pub(super) fn there(destination: Arc<Destination>, message: M, writer: &'static Writer<M>) -> Self {
        let remote = Remote { destination, message, writer };
        Self { state: State::There(remote), limit: Limit::Default }
    }

    pub(super) fn failed(error: CastError<M>) -> Self {
        Self { state: State::Failed(Box::new(error)), limit: Limit::Default }
    }

    /// Sets how long to wait for capacity, overriding the [`Config`](crate::Config).
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.limit = Limit::After(timeout);
        self
    }

    /// Sends it now or not at all.
    pub(super) fn now(mut self) -> Result<(), CastError<M>> {
        match std::mem::replace(&mut self.state, State::Over) {
            State::Here { target, message } => target
                .submit(message, false)
                .map_err(|(message, rejected)| CastError::new(cast_failure(rejected), message)),
            State::There(remote) => remote.try_send().map_err(|why| remote.error(*why)),
            State::Failed(error) => Err(*error),
            _ => unreachable!("a cast that is sent now has not been polled"),
        }
    }

    /// The state of a cast that a mailbox has rejected.
    #[cold]
    fn rejected(&self, target: Arc<dyn CastTarget<M>>, message: M, rejected: Rejected) -> State<M> {
        let deadline = self.limit.deadline(target.system().config(), scope::deadline());
        let waiting =
            if matches!(rejected, Rejected::Full) { Waiting::new(target, deadline) } else { Err(rejected) };
        match waiting {
            Ok(waiting) => State::AwaitingRoom(Box::new(AwaitingRoom { waiting, message })),
            Err(rejected) => State::Failed(Box::new(CastError::new(cast_failure(rejected), message))),
        }
    }

    /// The state of a cast that the network has not taken.
    #[cold]
    fn unsent(&self, remote: Remote<M>, why: Unsent) -> State<M> {
        let Unsent::Network(net, name, SendError::Busy { body, .. }) = why else {
            return State::Failed(Box::new(remote.error(why)));
        };
        let remaining = self.limit.remaining(remote.destination.system.config(), scope::deadline());
        let node = remote.destination.node.clone();
        let sending = trace::capture().run(async move { net.cast(&node, &name, body, remaining).await });
        State::Sending(Box::new((Box::pin(sending), remote)))
    }
}

impl<M> AwaitingRoom<M> {
    fn finish(self, admitted: Admitted) -> Result<(), CastError<M>> {
        let Self { waiting, message } = self;
        if admitted == Admitted::Late {
            return Err(CastError::new(CastFailure::Busy, message));
        }
        let submitted = waiting.finish(admitted, |target, room| target.submit(message, room));
        submitted.map(drop).map_err(|(message, rejected)| CastError::new(cast_failure(rejected), message))
    }
}

impl<M: Send + 'static> Future for Cast<M> {
    type Output = Result<(), CastError<M>>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let this = self.get_mut();
        loop {
            this.state = match std::mem::replace(&mut this.state, State::Over) {
                State::Here { target, message } => match target.submit(message, false) {
                    Ok(()) => return Poll::Ready(Ok(())),
                    Err((message, rejected)) => this.rejected(target, message, rejected),
                },
                State::There(remote) => match remote.try_send() {
                    Ok(()) => return Poll::Ready(Ok(())),
                    Err(why) => this.unsent(remote, *why),
                },
                State::AwaitingRoom(mut awaiting) => {
                    let Poll::Ready(admitted) = awaiting.waiting.poll(context) else {
                        this.state = State::AwaitingRoom(awaiting);
                        return Poll::Pending;
                    };
                    return Poll::Ready(awaiting.finish(admitted));
                }
                State::Sending(mut sending) => {
                    let Poll::Ready(sent) = sending.0.as_mut().poll(context) else {
                        this.state = State::Sending(sending);
                        return Poll::Pending;
                    };
                    return Poll::Ready(sent.map_err(|error| sending.1.unsent(error)));
                }
                State::Failed(error) => return Poll::Ready(Err(*error)),
                State::Over => panic!("a cast is not polled after it ended"),
            };
        }
    }
}

/// Nothing in it is pinned: a message is only ever moved.
impl<M: 'static> Unpin for Cast<M> {}

impl<M: 'static> fmt::Debug for Cast<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Cast").field("limit", &self.limit).finish_non_exhaustive()
    }
}
