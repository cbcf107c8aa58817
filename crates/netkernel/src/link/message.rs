//! Messages and control frames that wait to be sent.

use bytes::Bytes;
use netcore::internal::{CallId, Signal, StreamId};
use netcore::trace::Trace;
use netcore::{Refusal, ServerName};
use tokio::time::Instant;

use crate::proto::credit::{CAST_OVERHEAD_BYTES, Grant};
use crate::proto::frame::{Flags, Head, Kind};

/// A message in the queue.
#[derive(Debug)]
pub(crate) struct Message {
    pub(super) subject: Subject,
    pub(crate) body: Bytes,
    trace: Trace,
    /// When it was queued, if there was no session that could take it.
    pub(super) offline_since: Option<Instant>,
}

/// What a message is about.
#[derive(Debug)]
pub(super) enum Subject {
    Cast { server: ServerName },
    Call { id: CallId, server: ServerName, deadline: Instant, takes_stream: bool },
    Reply { id: CallId, refused: bool, opens_stream: bool },
}

/// A control frame in the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Control {
    Ping(u64),
    Pong(u64),
    Cancel(u64),
    /// The kernel itself refuses a call, or its reply could not be sent.
    Refuse(u64, Refusal),
    /// Casts that a server here has taken.
    Credit(Grant),
    Stream(StreamId, Signal),
    /// Which cookies this node holds when it is written.
    Keys,
}

/// One frame of a large message, or of a stream.
#[derive(Debug)]
pub(crate) struct Piece {
    pub(crate) kind: Kind,
    pub(crate) flags: Flags,
    /// In a message's first piece only.
    pub(crate) first: Option<Envelope>,
    pub(crate) id: u64,
    pub(crate) body: Bytes,
}

/// What the first frame of a message says of it.
#[derive(Debug)]
pub(crate) struct Envelope {
    pub(crate) server: Option<ServerName>,
    pub(crate) head: Head,
}

impl Message {
    /// A message that is sent now, in the sender's trace. A reply needs none: its receiver knows what it asked for.
    pub(super) fn new(subject: Subject, body: Bytes, offline_since: Option<Instant>) -> Self {
        let trace = if let Subject::Reply { .. } = subject { Trace::default() } else { Trace::current() };
        Self { subject, body, trace, offline_since }
    }

    /// The server it is for; none if it is a reply.
    pub(crate) fn server(&self) -> Option<&ServerName> {
        match &self.subject {
            Subject::Cast { server } | Subject::Call { server, .. } => Some(server),
            Subject::Reply { .. } => None,
        }
    }

    pub(super) fn is_cast(&self) -> bool {
        matches!(self.subject, Subject::Cast { .. })
    }

    pub(super) fn is_reply(&self) -> bool {
        matches!(self.subject, Subject::Reply { .. })
    }

    /// The call that it asks for.
    pub(super) fn call_id(&self) -> Option<CallId> {
        match self.subject {
            Subject::Call { id, .. } => Some(id),
            _ => None,
        }
    }

    /// Whether it is a call that takes a stream.
    pub(super) fn takes_stream(&self) -> bool {
        matches!(self.subject, Subject::Call { takes_stream: true, .. })
    }

    pub(super) fn cost_bytes(&self) -> usize {
        self.body.len() + MESSAGE_OVERHEAD_BYTES
    }

    /// The kind, the number and the flags of its frames, and what its first frame says. Casts have no number of their own.
    pub(crate) fn head(&self, now: Instant) -> (Kind, u64, Flags, Head) {
        let (total_bytes, trace) = (self.body.len() as u64, self.trace.clone());
        let head = Head { destination: 0, ttl_ms: 0, total_bytes, trace };
        match &self.subject {
            Subject::Cast { .. } => (Kind::Cast, 0, Flags::default(), head),
            Subject::Call { id, deadline, takes_stream, .. } => {
                let left = deadline.saturating_duration_since(now).as_millis();
                // Rounded up, because 0 would mean that the deadline has passed.
                let ttl_ms = u64::try_from(left).unwrap_or(u64::MAX).saturating_add(1);
                let flags = if *takes_stream { Flags::STREAM } else { Flags::default() };
                (Kind::Call, id.0, flags, Head { ttl_ms, ..head })
            }
            Subject::Reply { id, refused, opens_stream } => {
                let flags = match (refused, opens_stream) {
                    (true, _) => Flags::REFUSED,
                    (_, true) => Flags::STREAM,
                    _ => Flags::default(),
                };
                (Kind::Reply, id.0, flags, head)
            }
        }
    }
}

/// What a queued message costs beyond its body.
pub(super) const MESSAGE_OVERHEAD_BYTES: usize = CAST_OVERHEAD_BYTES as usize;
