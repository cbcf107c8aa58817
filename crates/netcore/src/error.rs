//! Errors of messages and connections, and whether a failed message was executed.

use std::{fmt, io};

use bytes::Bytes;
use thiserror::Error;

use crate::node::{Address, Incarnation, NodeId};

/// The reason why a cast was not accepted. The message was not sent, and is returned. `Debug` shows only its size.
#[derive(Error)]
#[non_exhaustive]
pub enum SendError {
    /// The queue for the node, or the local server's mailbox, is full. Retry, or use `cast`, which waits.
    #[error("the queue to `{node}` is full")]
    Busy {
        /// The destination.
        node: NodeId,
        /// The message.
        body: Bytes,
    },
    /// The node is neither connected nor being connected to.
    #[error("no connection to `{node}`, and none was requested")]
    NotConnected {
        /// The destination.
        node: NodeId,
        /// The message.
        body: Bytes,
    },
    /// The message is over the limit for one message.
    #[error("a message of {bytes} bytes is over the limit of {max}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit: the lower of the two nodes' `message_bytes_max`.
        max: usize,
        /// The message.
        body: Bytes,
    },
    /// The local server rejected the message.
    #[error("rejected on this node: {refusal}")]
    Refused {
        /// The reason.
        refusal: Refusal,
        /// The message.
        body: Bytes,
    },
    /// This kernel is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown {
        /// The message.
        body: Bytes,
    },
}

impl SendError {
    /// Returns the unsent message.
    #[must_use]
    pub fn into_body(self) -> Bytes {
        match self {
            Self::Busy { body, .. }
            | Self::NotConnected { body, .. }
            | Self::TooLarge { body, .. }
            | Self::Refused { body, .. }
            | Self::ShuttingDown { body } => body,
        }
    }
}

impl fmt::Debug for SendError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Busy { node, body } => with_size(formatter, "Busy", body).field("node", node).finish(),
            Self::NotConnected { node, body } => {
                with_size(formatter, "NotConnected", body).field("node", node).finish()
            }
            Self::TooLarge { max, body, .. } => {
                with_size(formatter, "TooLarge", body).field("max", max).finish()
            }
            Self::Refused { refusal, body } => {
                with_size(formatter, "Refused", body).field("refusal", refusal).finish()
            }
            Self::ShuttingDown { body } => with_size(formatter, "ShuttingDown", body).finish(),
        }
    }
}

fn with_size<'a, 'b>(
    formatter: &'a mut fmt::Formatter<'b>,
    name: &str,
    body: &Bytes,
) -> fmt::DebugStruct<'a, 'b> {
    let mut shown = formatter.debug_struct(name);
    shown.field("bytes", &body.len());
    shown
}

/// The reason why a call got no reply.
///
/// The error does not return the request. To retry, keep a clone, which shares its bytes.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CallError {
    /// The deadline passed. A late reply is dropped.
    #[error("no reply before the deadline ({stage})")]
    Timeout {
        /// How far the call had progressed.
        stage: Stage,
    },
    /// The session ended after the call was written to it, or the node was found to be down
    /// (`Kernel::fail_calls`): the peer may or may not have executed it.
    #[error("the link went down during the call")]
    LinkDown,
    /// There is no session with the node, and the call did not wait: no connection is being attempted, or the node is down.
    #[error("no connection to `{node}`")]
    NotConnected {
        /// The destination.
        node: NodeId,
    },
    /// The queue for the node is full, or the call requests a stream and 256 are already open or pending.
    #[error("the queue to `{node}` is full, or all its streams are in use")]
    Busy {
        /// The destination.
        node: NodeId,
    },
    /// The request is over the limit for one message.
    #[error("a message of {bytes} bytes is over the limit of {max}")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit: the lower of the two nodes' `message_bytes_max`.
        max: usize,
    },
    /// The peer rejected the call, or did not reply.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// This kernel is shutting down; nothing was sent.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// The call requests a byte stream ([`Net::open`](crate::Net::open)), and the node's release does not support streams.
    /// Nothing was sent.
    #[error("`{node}` runs a release without byte streams")]
    NoStreams {
        /// The destination.
        node: NodeId,
    },
}

impl CallError {
    /// Converts the reason why a cast would not be sent.
    #[must_use]
    pub fn unsent(error: SendError) -> Self {
        match error {
            SendError::Busy { node, .. } => Self::Busy { node },
            SendError::NotConnected { node, .. } => Self::NotConnected { node },
            SendError::TooLarge { bytes, max, .. } => Self::TooLarge { bytes, max },
            SendError::Refused { refusal, .. } => Self::Refused(refusal),
            SendError::ShuttingDown { .. } => Self::ShuttingDown,
        }
    }

    /// Returns whether the peer may have executed the call.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            Self::Timeout { stage: Stage::Sent } | Self::LinkDown => Executed::Maybe,
            Self::Refused(refusal) => refusal.executed(),
            Self::Timeout { stage: Stage::Queued }
            | Self::NotConnected { .. }
            | Self::Busy { .. }
            | Self::TooLarge { .. }
            | Self::NoStreams { .. }
            | Self::ShuttingDown => Executed::No,
        }
    }
}

/// Whether a failed call was executed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Executed {
    /// The call was not executed. A retry is safe.
    No,
    /// The outcome is unknown. Retry only idempotent requests.
    Maybe,
    /// The call was executed.
    Yes,
}

/// How far a call had progressed when it timed out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// Nothing had been written.
    Queued,
    /// It had been written to the session, in part or whole.
    Sent,
}

impl fmt::Display for Stage {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Queued => "it was still queued",
            Self::Sent => "it had been sent",
        })
    }
}

/// The reason why the receiver rejected a message or did not reply. `Debug` shows only the size of a layer's detail.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Refusal {
    /// No server has that name there.
    #[error("no server of that name on the node")]
    NoProc,
    /// The server's mailbox is full.
    #[error("the server's mailbox is full")]
    Overloaded,
    /// The server dropped the call without a reply.
    #[error("the server did not reply")]
    NoReply,
    /// The sender and the receiver are in different rings.
    #[error("the node belongs to another ring")]
    ForeignRing,
    /// The node or server is stopping.
    #[error("the node is draining")]
    Draining,
    /// The peer's role does not allow this message.
    #[error("not allowed for this role")]
    NotAllowed,
    /// An error code that the layer above defines.
    #[error("rejected with code {code}")]
    Layer {
        /// The layer's code.
        code: u8,
        /// Whether the message was executed.
        executed: Executed,
        /// Details in the layer's own encoding.
        detail: Bytes,
    },
}

impl fmt::Debug for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self {
            Self::NoProc => "NoProc",
            Self::Overloaded => "Overloaded",
            Self::NoReply => "NoReply",
            Self::ForeignRing => "ForeignRing",
            Self::Draining => "Draining",
            Self::NotAllowed => "NotAllowed",
            Self::Layer { code, executed, detail } => {
                let mut shown = with_size(formatter, "Layer", detail);
                return shown.field("code", code).field("executed", executed).finish();
            }
        };
        formatter.write_str(name)
    }
}

impl Refusal {
    /// Returns whether the message was executed.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            Self::NoReply => Executed::Maybe,
            Self::Layer { executed, .. } => *executed,
            _ => Executed::No,
        }
    }
}

/// The reason why a [`ByteStream`](crate::ByteStream) failed. tokio's traits wrap it in an [`io::Error`]: see [`of`](Self::of).
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum StreamError {
    /// The other end aborted the stream.
    #[error("the other end aborted the stream: {reason}")]
    Aborted {
        /// Its reason, without control characters.
        reason: String,
    },
    /// The other end dropped the stream before it had finished writing or reading.
    #[error("the other end dropped the stream")]
    Dropped,
    /// No byte moved within the idle timeout ([`set_idle_timeout`](crate::ByteStream::set_idle_timeout)).
    #[error("the stream was idle for too long")]
    Idle,
    /// The session with the node has ended, and its streams with it.
    #[error("the link went down while the stream was open")]
    LinkDown,
    /// One end exceeded its window, or sent data after its last byte.
    #[error("one end of the stream violated the protocol")]
    Protocol,
    /// The stream exceeded the limit for [collecting](crate::ByteStream::collect) it.
    #[error("the stream has more than {max} bytes")]
    TooLarge {
        /// The limit, in bytes.
        max: usize,
    },
    /// A write followed `shutdown`.
    #[error("this end of the stream was shut down")]
    Finished,
}

impl StreamError {
    /// Extracts the stream error from an I/O error.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

impl From<StreamError> for io::Error {
    fn from(error: StreamError) -> Self {
        let kind = match error {
            StreamError::Aborted { .. } | StreamError::Dropped => io::ErrorKind::ConnectionReset,
            StreamError::Idle => io::ErrorKind::TimedOut,
            StreamError::LinkDown => io::ErrorKind::ConnectionAborted,
            StreamError::Protocol | StreamError::TooLarge { .. } => io::ErrorKind::InvalidData,
            StreamError::Finished => io::ErrorKind::BrokenPipe,
        };
        Self::new(kind, error)
    }
}

/// Why a session could not be established.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// Nothing answered at the address.
    #[error("cannot reach {address}")]
    Unreachable {
        /// The address tried.
        address: Address,
        /// The operating system's error.
        source: io::Error,
    },
    /// Something answered, but the handshake failed.
    #[error("handshake with {address} failed")]
    Handshake {
        /// The address tried.
        address: Address,
        /// The handshake's error.
        source: HandshakeError,
    },
    /// A different node answered at the address.
    #[error("{address} is `{found}`, not `{expected}`")]
    WrongNode {
        /// The address tried.
        address: Address,
        /// The expected node.
        expected: NodeId,
        /// The node that answered.
        found: NodeId,
    },
    /// The address is this node's own.
    #[error("{address} is this node itself")]
    Myself {
        /// The address tried.
        address: Address,
    },
    /// The deadline passed.
    #[error("no session with {address} before the deadline")]
    Timeout {
        /// The address tried.
        address: Address,
    },
    /// This kernel is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
}

/// Why a handshake failed. No state changed on either side.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum HandshakeError {
    /// The peer closed the connection during the handshake. It does not use this protocol, or has too many pending handshakes.
    /// A wrong cookie is reported as [`Authentication`](HandshakeError::Authentication) instead.
    #[error("the peer closed the connection during the handshake without an answer")]
    Closed,
    /// The connection failed.
    #[error("the connection failed")]
    Io(#[from] io::Error),
    /// The peer's first bytes do not belong to this protocol.
    #[error("the peer does not speak this protocol")]
    NotClusterluck,
    /// The peer uses a different protocol version. Versions are never negotiated down.
    #[error("version mismatch: the peer speaks version {version} of the protocol, this node version {ours}")]
    Version {
        /// The peer's protocol version.
        version: u8,
        /// This node's.
        ours: u8,
    },
    /// The peer uses a different security mode. Modes are never negotiated down.
    #[error("the peer uses {}, this node {}: all nodes of a cluster must use the same security mode", security(*theirs), security(*ours))]
    Mode {
        /// The peer's security mode.
        theirs: u8,
        /// This node's.
        ours: u8,
    },
    /// Either end rejected a certificate, or the TLS handshake failed for another reason.
    #[error("TLS failed: {reason}")]
    Tls {
        /// The fault, and the end that detected it.
        reason: String,
    },
    /// The first or second message failed authentication: the cookies differ, or it was modified in transit.
    #[error("authentication failed: the cookies differ")]
    Authentication,
    /// The cookies match, but a later record was corrupted or modified in transit.
    #[error("a handshake record was damaged or forged")]
    Damaged,
    /// A message is longer than the protocol allows, or cannot be decoded.
    #[error("the peer sent a malformed handshake")]
    Malformed,
    /// The handshake timed out.
    #[error("the handshake timed out")]
    Timeout,
    /// Two live nodes use one id: the peer keeps the one that already answers.
    #[error("another live node has this id (incarnation {incarnation})")]
    DuplicateNode {
        /// The incumbent's incarnation.
        incarnation: Incarnation,
    },
    /// Another live node with the peer's id already has a session with this node, and keeps it.
    #[error("the peer has the id of another live node that is connected here")]
    DuplicatePeer,
    /// The peer is this node.
    #[error("the peer is this node itself")]
    Myself,
    /// The peer is shutting down, is at its session limit, or already has a session with this node. It is also returned
    /// if this kernel does not serve yet.
    #[error("the peer is not accepting new sessions")]
    Unavailable,
    /// The dialer's first message was a replay.
    #[error("the first handshake message was replayed")]
    Replayed,
}

/// The name of a security mode.
fn security(mode: u8) -> &'static str {
    match mode {
        0 => "no encryption",
        1 => "the cookie without TLS",
        2 => "TLS",
        _ => "an unknown security mode",
    }
}
