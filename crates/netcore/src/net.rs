//! The network's interface to higher layers: [`Net`] sends, and [`Dispatch`] receives.

mod event;
mod status;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;

pub use event::{DownReason, PeerEvent};
pub use status::{Dropped, PeerState, PeerStatus, Queued, Traffic};

use crate::call::{Call, Opening, Responder};
use crate::error::{CallError, ConnectError, Refusal, SendError};
use crate::events::PeerEvents;
use crate::host::Panics;
use crate::node::{Address, Incarnation, Node, NodeId, Role, ServerName};

/// A boxed future, so that [`Net`] can be used as `Arc<dyn Net>`.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The sending interface of a network. `netkernel::Kernel` implements it, and so can your own network.
///
/// # Contract
///
/// `testing::net` (feature `test-util`) checks an implementation.
///
/// - **Sessions.** A pair of nodes has at most one session, which works in both directions. Both ends emit [`PeerEvent::Up`]
///   before its first message, and [`PeerEvent::Down`] after its last. [`peers`](Net::peers) agrees with these events.
///   `gossip` sends only to peers that are up, and `genserver` ends its monitors at `Down`.
/// - **Delivery.** A message arrives at most once. Casts and calls from one node to one server arrive in order. A message that was
///   sent is lost only with its session. A message to the node's own id goes straight to its [`Dispatch`].
/// - **Backpressure.** A cast that is rejected as [`Refusal::Overloaded`] is offered again. Queues are bounded, so its sender
///   eventually gets [`SendError::Busy`]. A full server should not delay other servers: `gossip` would suspect the node.
/// - **Calls.** A call ends exactly once, by its deadline, and is never retried. The server sees the deadline and any
///   cancellation, and the caller sees a [`Refusal`] unchanged. An error whose [`executed`](CallError::executed) is `No` promises
///   that the server never handles the request.
/// - **Failed dials.** Emit [`PeerEvent::Unreachable`] with `refused` only if the host answered that nothing listens there. `gossip`
///   then declares the node down sooner. Without the event it relies on timeouts.
/// - **Trust.** The layers above believe the [`Peer`] of a message. Authentication is the net's job.
/// - **Locks.** No method blocks. A `Dispatch` may use the net, so hold no lock while you call it.
///
/// The numbers in the methods' documentation are the kernel's limits. Another net chooses its own.
///
/// # Parts for an implementation
///
/// | to | use |
/// |---|---|
/// | emit events | [`PeerEventSender`](crate::PeerEventSender) |
/// | list peers | [`PeerStatus::connected`], [`PeerStatus::new`] |
/// | return a call | [`Call::channel`], [`Call::failed`], [`Call::from_future`] |
/// | execute a request | [`Call::local`], which creates the [`Responder`] |
/// | encode a refusal | [`Refusal::to_bytes`], [`Refusal::from_bytes`] |
/// | encode nodes and names | serde. [`ServerName::new`] rejects the layers' own names, so decode text with `ServerName::try_from` |
/// | carry streams, optionally | [`Opening::from_future`], [`Opening::local`], [`ByteStream::pair`](crate::ByteStream::pair) |
/// | carry traces, optionally | [`Trace::current`](crate::trace::Trace::current), [`Trace::within`](crate::trace::Trace::within) |
///
/// The example `own_net` of this crate is a whole implementation over byte pipes.
pub trait Net: Send + Sync + fmt::Debug + 'static {
    /// This node, with its present incarnation.
    fn local(&self) -> Node;

    /// Where the layers on this network record the panics of their tasks. The default implementation returns a new record each
    /// time, so they are only logged.
    fn panics(&self) -> Panics {
        Panics::default()
    }

    /// Sets a new incarnation. Sessions with nodes close gracefully and reconnect. Sessions with clients and operators
    /// continue. A lower incarnation is ignored.
    fn set_incarnation(&self, incarnation: Incarnation);

    /// Queues a message without waiting. It fails if the queue is full or other senders are already waiting.
    ///
    /// # Errors
    ///
    /// [`SendError`]; nothing was sent.
    fn try_cast(&self, to: &NodeId, server: &ServerName, body: Bytes) -> Result<(), SendError>;

    /// Queues a small priority message without waiting, for protocols that treat a delay as a failure. It is not ordered with
    /// other messages, and at most 64 KiB of them are queued per node. It also bypasses credit: if its server is full, casts
    /// beyond twice the credit window are rejected and counted. The default implementation calls [`try_cast`](Net::try_cast).
    ///
    /// # Errors
    ///
    /// [`SendError`]; nothing was sent.
    fn try_cast_ahead(&self, to: &NodeId, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        self.try_cast(to, server, body)
    }

    /// Queues a message, waiting up to `timeout` for capacity. Waiters for one server are served in FIFO order.
    ///
    /// # Errors
    ///
    /// [`SendError`]; nothing was sent.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: if the future is dropped, nothing was sent.
    fn cast<'a>(
        &'a self,
        to: &'a NodeId,
        server: &'a ServerName,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), SendError>>;

    /// Queues a request immediately, and returns the future of its reply. As with [`Dispatch`], the reply shares its read
    /// buffer.
    ///
    /// Dropping the future cancels the call at the peer.
    ///
    /// # Panics
    ///
    /// Panics outside a tokio runtime.
    fn call(&self, to: &NodeId, server: &ServerName, body: Bytes, timeout: Duration) -> Call;

    /// Sends a request whose reply may open a byte stream, and returns the future of both. `timeout` applies to the reply, and
    /// the stream has its own [idle timeout](crate::ByteStream::set_idle_timeout). The server opens the stream with
    /// [`Responder::open`], or replies without one.
    ///
    /// A session has at most 256 streams. Beyond that, the caller gets [`CallError::Busy`] or the callee's
    /// [`Refusal::Overloaded`]. If the last slot is taken before the reply, the call ends as [`Refusal::NoReply`]. A node
    /// without stream support is not called, and the result is [`CallError::NoStreams`]. The default implementation always
    /// returns that.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime, as [`call`](Net::call) does.
    fn open(&self, to: &NodeId, server: &ServerName, body: Bytes, timeout: Duration) -> Opening {
        let _ = (server, body, timeout);
        Opening::unsupported(to)
    }

    /// Queues one message for several nodes without copying it, and returns a result for each.
    fn abcast(
        &self,
        to: &[NodeId],
        server: &ServerName,
        body: &Bytes,
    ) -> Vec<(NodeId, Result<(), SendError>)> {
        to.iter().map(|node| (node.clone(), self.try_cast(node, server, body.clone()))).collect()
    }

    /// Sends one request to several nodes without copying it, and returns an independent result for each. All requests are
    /// queued before this returns.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future cancels the pending calls.
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime, as [`call`](Net::call) does.
    fn multicall<'a>(
        &self,
        to: &[NodeId],
        server: &ServerName,
        body: &Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Vec<(NodeId, Result<Bytes, CallError>)>> {
        let calls: Vec<(NodeId, Call)> =
            to.iter().map(|node| (node.clone(), self.call(node, server, body.clone(), timeout))).collect();
        Box::pin(outcomes(calls))
    }

    /// Measures the round-trip time to the node `to`, without involving its [`Dispatch`].
    ///
    /// # Errors
    ///
    /// [`CallError`]
    fn ping<'a>(&'a self, to: &'a NodeId, timeout: Duration) -> BoxFuture<'a, Result<Duration, CallError>>;

    /// Keeps a session to this node from now on, and redials with backoff whenever it is lost. Calling it again for a
    /// known node changes that node's address.
    fn connect(&self, id: &NodeId, address: &Address);

    /// Ensures a session with the node at `address`, and returns that node. It fails if `expected` names a different node. An
    /// existing session is reused if its peer answers a probe. A lost session is redialed only if [`connect`](Net::connect) was
    /// also called.
    ///
    /// A dial to a node that is bound but not yet serving waits until it serves. It is limited by its own timeout and by the
    /// handshake timeout (`Config::handshake_time`).
    ///
    /// A new session belongs to the runtime that awaits this future, and ends with that runtime.
    ///
    /// # Errors
    ///
    /// [`ConnectError`]
    fn dial<'a>(
        &'a self,
        address: &'a Address,
        expected: Option<&'a NodeId>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Node, ConnectError>>;

    /// Stops maintaining a session to this node, and closes the current one. With `drain`, queued messages are sent first.
    /// Otherwise they are dropped and counted, and queued calls fail with [`CallError::NotConnected`]. A slow peer gets 30
    /// times `write_stall` to close with `drain`, and once that time without, so five minutes or
    /// ten seconds by default. Later messages wait for another session, or are dropped and counted with the link.
    fn disconnect(&self, id: &NodeId, drain: bool);

    /// Returns the connected and wanted peers, sorted by id.
    fn peers(&self) -> Vec<PeerStatus>;

    /// Whether calls reach this node through another, whatever [`peers`](Net::peers) says of its session. The default is `false`.
    fn is_relayed(&self, id: &NodeId) -> bool {
        let _ = id;
        false
    }

    /// Subscribes to future session events. The stream ends when the net shuts down.
    fn events(&self) -> PeerEvents;
}

/// Awaits concurrent calls, and collects their results.
pub(crate) async fn outcomes(calls: Vec<(NodeId, Call)>) -> Vec<(NodeId, Result<Bytes, CallError>)> {
    let mut outcomes = Vec::with_capacity(calls.len());
    for (node, call) in calls {
        outcomes.push((node, call.await));
    }
    outcomes
}

/// Receives incoming messages. Its methods run on a session's reader, on the task that closes a link, or on the sender's task
/// for local messages. They must forward the message and return, without blocking or decoding the body. They may use the
/// [`Net`], because none of its locks is held. A panic on a reader ends that session, which then reconnects. They run in the
/// message's [trace context](crate::trace).
///
/// A body shares its read buffer of up to about 200 kB, and keeps it allocated. Copy small bodies that you keep for long.
///
/// [`Routes`](crate::Routes) combines several by server name. `testing::dispatch` (feature `test-util`) checks an implementation.
pub trait Dispatch: Send + Sync + 'static {
    /// A message for a server.
    ///
    /// # Errors
    ///
    /// A [`Refusal`] drops the cast, and is counted and reported to the sender's node. The exception is
    /// [`Refusal::Overloaded`]: the cast is offered again until the server has capacity, while its sender waits for credit.
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal>;

    /// Accepts a prefix of a batch of casts for one server.
    ///
    /// The rest is offered again, as after [`Refusal::Overloaded`], both periodically and when
    /// [`wake_with_room`](Self::wake_with_room) fires. The default passes each to [`cast`](Self::cast). An implementation with
    /// mailboxes can enqueue the batch under one lock.
    fn casts(&self, from: &Arc<Peer>, server: &ServerName, bodies: &[Bytes]) -> Accepted {
        Accepted::of_each(server, bodies, |body| self.cast(from, server, body))
    }

    /// Registers a waker to fire once, when the server has capacity for the rejected cast `next`. It must fire immediately if
    /// there is capacity now, or the server has exited.
    ///
    /// The kernel always passes the same waker for a server. An implementation that deduplicates with [`Waker::will_wake`]
    /// therefore stores one per full server.
    ///
    /// The default never wakes. The cast is then offered again after a few milliseconds, which limits the throughput of a small
    /// mailbox.
    fn wake_with_room(&self, server: &ServerName, next: &Bytes, waker: &Waker) {
        let _ = (server, next, waker);
    }

    /// Returns whether the layer above considers a node down, so that calls do not wait for a session with it. It is consulted
    /// when there is no session, also on callers' tasks. `Kernel::fail_calls` fails the calls that
    /// are already waiting.
    ///
    /// The default returns `false`, so calls wait until their deadlines.
    fn is_down(&self, node: &NodeId) -> bool {
        let _ = node;
        false
    }

    /// Handles a request for a server. Dropping the responder answers `NoReply`.
    ///
    /// A call is ordered after the same peer's casts to that server. If these fill the mailbox, it is rejected as
    /// [`Refusal::Overloaded`] and, unlike a cast, not offered again.
    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder);
}

/// The length of the handled prefix of a batch of casts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Accepted {
    /// The number of casts accepted or permanently rejected.
    pub messages: usize,
    /// The number permanently rejected. They are counted, and reported to the sender's node.
    pub refused: usize,
}

impl Accepted {
    /// Passes each message to `cast` in turn, until one is rejected as [`Refusal::Overloaded`].
    pub fn of_each(
        server: &ServerName,
        bodies: &[Bytes],
        mut cast: impl FnMut(Bytes) -> Result<(), Refusal>,
    ) -> Self {
        let mut accepted = Self::default();
        for body in bodies {
            match cast(body.clone()) {
                Ok(()) => accepted.took(1),
                Err(Refusal::Overloaded) => break,
                Err(refusal) => accepted.refuse(server, &refusal),
            }
        }
        accepted
    }

    /// Records that the next casts were accepted.
    #[inline]
    pub fn took(&mut self, messages: usize) {
        self.messages += messages;
    }

    /// Records that the next cast was permanently rejected.
    pub fn refuse(&mut self, server: &ServerName, refusal: &Refusal) {
        tracing::debug!(target: "netkernel::net", server = server.to_string(), refusal = refusal.to_string(), "cast rejected");
        self.messages += 1;
        self.refused += 1;
    }
}

/// The other end of a session, as identified by its handshake.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Id, address and incarnation.
    pub node: Node,
    /// The role that it announced.
    pub role: Role,
}
