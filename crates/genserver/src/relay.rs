//! Messages for servers that a higher layer places and locates, such as keyed servers.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use netcore::{NodeId, Refusal, Responder, ServerName};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;
use values::body::Purpose;
use values::cbor;
use values::signature::OfType;
use values::signature::read::Unread;

use crate::address::{Destination, Limit, LocalAddr, Server, reader};
use crate::chain::Chain;
use crate::error::{CallError, Stage};
use crate::mailbox::Rejected;
use crate::message::{Request, Wire};
use crate::process::{AnyProcess, CAST, Encoded};
use crate::remote::body::{self, Target};
use crate::remote::held::Held;
use crate::remote::refusal;
use crate::scope;
use crate::server::GenServer;
use crate::signature;
use crate::system::System;
use crate::trace::{self, Trace};

impl System {
    /// Encodes a message or a server's state in the wire format, for a higher layer that stores or moves it.
    ///
    /// # Errors
    ///
    /// [`CallError::Encode`], also if its type cannot read it back. The reason is logged.
    pub fn encode<M: Wire>(&self, message: &M) -> Result<Bytes, CallError> {
        self.encode_stored(message).map_err(|error| {
            tracing::warn!(tag = M::TAG, error = error.to_string(), "a value cannot be encoded");
            CallError::unencodable(M::TAG, M::VERSION, &error)
        })
    }

    /// Like [`encode`](Self::encode), with the reason of a failure.
    #[doc(hidden)]
    pub fn encode_stored<M: Wire>(&self, value: &M) -> Result<Bytes, cbor::Error> {
        body::encode_value(value, Purpose::Store, Some(self))
    }

    /// Like `encode_stored`, for a message whose receiver decodes it before it replies. That one may have another type.
    #[doc(hidden)]
    pub fn encode_call<M: Wire>(&self, message: &M) -> Result<Bytes, cbor::Error> {
        body::encode_value(message, Purpose::Commit, Some(self))
    }

    /// Decodes an `M` that [`encode`](Self::encode) produced on any node. Addresses in it belong to this system.
    ///
    /// # Errors
    ///
    /// [`CallError::Decode`]
    pub fn decode<M: Wire>(&self, encoded: &[u8]) -> Result<M, CallError> {
        let undecodable = |_| CallError::Decode { tag: M::TAG.to_owned(), version: M::VERSION };
        body::decode(self, encoded).map_err(undecodable)
    }

    /// Decodes the reply to a message that a [`Stepped`](crate::Stepped) server has handled, here or on another node.
    ///
    /// # Errors
    ///
    /// [`CallError::Reply`]
    pub fn decode_reply<M>(&self, encoded: &[u8]) -> Result<M::Reply, CallError>
    where
        M: Request<Reply: DeserializeOwned> + Wire,
    {
        body::decode_reply(self, encoded)
            .map_err(|_| CallError::Reply { tag: M::TAG.to_owned(), version: M::VERSION })
    }

    /// The timeout of a call made now: `timeout` or the system's default, limited by the running handler's deadline.
    #[must_use]
    pub fn time_allowed(&self, timeout: Option<Duration>) -> Duration {
        let deadline =
            timeout.map_or(Limit::Default, Limit::After).deadline(self.config(), scope::deadline());
        deadline.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()))
    }
}

/// A message that is encoded once, and tried on several nodes until one accepts it. All attempts share one deadline, like
/// that of a [`Call`](crate::Call). `R` is its reply.
///
/// A higher layer on the receiving node strips the prefix, and passes the rest to a server as [`Undecoded`].
pub struct Prepared<R> {
    system: System,
    body: Bytes,
    deadline: Option<Instant>,
    tag: &'static str,
    version: u16,
    read: Read<R>,
}

type Read<R> = fn(&System, &[u8]) -> Result<R, Unread>;

impl<R> Prepared<R> {
    /// Encodes a request after `prefix`. Without a `timeout`, the system's default applies.
    ///
    /// # Errors
    ///
    /// [`CallError::Encode`]
    pub fn call<M>(
        system: &System,
        prefix: &[u8],
        message: &M,
        timeout: Option<Duration>,
    ) -> Result<Self, CallError>
    where
        M: Request<Reply = R> + Wire,
        R: Serialize + DeserializeOwned,
    {
        Self::new(system, prefix, message, timeout, Some(reply_type::<M>()), reader::<M>())
    }

    fn new<M: Wire>(
        system: &System,
        prefix: &[u8],
        message: &M,
        timeout: Option<Duration>,
        reply: Option<OfType>,
        read: Read<R>,
    ) -> Result<Self, CallError> {
        let inherited = scope::inherited();
        let limit = timeout.map_or(Limit::Default, Limit::After);
        let deadline = limit.deadline(system.config(), inherited.deadline);
        let waiting = inherited.waiting.as_deref().unwrap_or_default();
        let (tag, version) = (M::TAG, M::VERSION);
        let body = body::encode_signed(Some(system), prefix, Target::Named, waiting, message, reply)
            .map_err(|error| CallError::unencodable(tag, version, &error))?;
        Ok(Self { system: system.clone(), body, deadline, tag, version, read })
    }

    /// The time until its deadline.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.deadline.map_or(Duration::MAX, |at| at.saturating_duration_since(Instant::now()))
    }

    /// Sends it to the layer of that name on a node, and waits for the reply.
    ///
    /// # Errors
    ///
    /// [`CallError`]. If it was not [executed](CallError::executed), the message may be retried.
    ///
    /// # Cancel safety
    ///
    /// As for a [`Call`](crate::Call).
    pub async fn send(&self, node: &NodeId, layer: &ServerName) -> Result<R, CallError>
    where
        R: DeserializeOwned,
    {
        let remaining = self.remaining();
        if remaining.is_zero() {
            return Err(CallError::Timeout { stage: Stage::Queued });
        }
        let Some(net) = self.system.net() else {
            return Err(CallError::NotConnected { node: node.clone() });
        };
        let call = trace::send(|| net.call(node, layer, self.body.clone(), remaining));
        let outcome = call.await;
        let reply = outcome.map_err(|error| self.error(node, layer, error))?;
        (self.read)(&self.system, &reply).map_err(|error| {
            let (tag, version) = (self.tag, self.version);
            tracing::warn!(tag, error = error.text(), "a reply cannot be decoded");
            CallError::Reply { tag: tag.to_owned(), version }
        })
    }

    #[cold]
    fn error(&self, node: &NodeId, layer: &ServerName, error: netcore::CallError) -> CallError {
        let server = Server::Name(layer.clone());
        let destination = Destination { system: self.system.clone(), node: node.clone(), server };
        let error = destination.call_error(error);
        if matches!(error, CallError::Timeout { .. }) {
            scope::waited_in_vain(&destination);
        }
        error
    }
}

fn reply_type<M: Request<Reply: DeserializeOwned>>() -> OfType {
    values::signature::of_type::<M::Reply>
}

impl Prepared<()> {
    /// Encodes a cast after `prefix`. The reply says that a server has accepted it.
    ///
    /// # Errors
    ///
    /// [`CallError::Encode`]
    pub fn cast<M: Wire>(
        system: &System,
        prefix: &[u8],
        message: &M,
        timeout: Option<Duration>,
    ) -> Result<Self, CallError> {
        Self::new(system, prefix, message, timeout, None, signature::reply::decode)
    }
}

impl<R> fmt::Debug for Prepared<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Prepared").field("tag", &self.tag).finish_non_exhaustive()
    }
}

/// A [`Prepared`] message on the receiving node, for a higher layer to [deliver](Self::deliver) to a server.
///
/// If it is dropped, its sender gets [`NoReply`](CallError::NoReply).
pub struct Undecoded {
    body: Bytes,
    responder: Responder,
    kind: Kind,
    /// It may wait for its server.
    trace: Trace,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Call,
    Cast,
}

impl Undecoded {
    /// Wraps a received call, without its prefix.
    #[must_use]
    pub fn call(body: Bytes, responder: Responder) -> Self {
        Self { body, responder, kind: Kind::Call, trace: trace::capture() }
    }

    /// Wraps a received cast, without its prefix.
    #[must_use]
    pub fn cast(body: Bytes, responder: Responder) -> Self {
        Self { body, responder, kind: Kind::Cast, trace: trace::capture() }
    }

    /// Puts the message into the server's mailbox, or reports the failure to its sender.
    ///
    /// # Errors
    ///
    /// Returns the message if the server has exited or is stopping, so that another server can handle it.
    pub fn deliver<S: GenServer>(self, server: &LocalAddr<S>) -> Result<(), Self> {
        let Self { body, responder, kind, trace } = self;
        let Ok((header, message)) = body::split(&body) else {
            responder.refuse(refusal::undecodable("", 0));
            return Ok(());
        };
        let process = server.process();
        let encoded = Encoded::of(&header, Held::after(&header, &body, message));
        if kind == Kind::Cast
            && let Err(refusal) = process.check_cast(&encoded)
        {
            process.start_timer(CAST, true).end(Some("decode"));
            responder.refuse(refusal);
            return Ok(());
        }
        let outcome = trace.within(|| match kind {
            Kind::Call => process.call(encoded, Chain::of(&body, header.chain), responder),
            Kind::Cast => match process.routes.cast_letter(header.tag, header.version) {
                Some(letter) => match process.cast(letter, encoded.body) {
                    Ok(()) => {
                        process.start_timer(CAST, true).end(None);
                        responder.reply(Bytes::new());
                        Ok(())
                    }
                    Err(Rejected::Full) => {
                        process.start_timer(CAST, true).end(Some(CallError::Overloaded.name()));
                        Err((responder, Rejected::Full))
                    }
                    Err(rejected) => Err((responder, rejected)),
                },
                None => {
                    responder.refuse(refusal::unsupported(header.tag, header.version));
                    Ok(())
                }
            },
        });
        match outcome {
            Ok(()) => Ok(()),
            Err((responder, Rejected::Full)) => {
                responder.refuse(Refusal::Overloaded);
                Ok(())
            }
            Err((responder, Rejected::Draining | Rejected::Exited(_))) => {
                Err(Self { body, responder, kind, trace })
            }
        }
    }

    /// Redirects the sender to another node: it gets [`NotOwner`](CallError::NotOwner).
    pub fn not_owner(self, owner: &NodeId) {
        self.responder.refuse(refusal::not_owner(owner));
    }

    /// Rejects the message, and reports the reason to the sender.
    pub fn refuse(self, refusal: Refusal) {
        self.responder.refuse(refusal);
    }

    /// Reports to the sender that the server exited during startup.
    pub fn failed(self, exit: &crate::Exit) {
        self.responder.refuse(refusal::exited(exit, Stage::Queued));
    }

    /// Decodes the first field of a message of type `M`, for a layer that checks messages before they are delivered. `M` must be
    /// a type that postcard can carry.
    #[must_use]
    pub fn first_field<M: Wire, T: DeserializeOwned>(&self) -> Option<T> {
        let (header, message) = body::split(&self.body).ok()?;
        let first = (header.tag == M::TAG).then(|| postcard::take_from_bytes(message).ok());
        first.flatten().map(|(first, _)| first)
    }

    /// Its size in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.body.len()
    }
}

impl fmt::Debug for Undecoded {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Undecoded").field("kind", &self.kind).finish_non_exhaustive()
    }
}
