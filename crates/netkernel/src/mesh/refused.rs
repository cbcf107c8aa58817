//! Rejected connections: counters and rate-limited logging.

use std::fmt;

use netcore::{Address, HandshakeError, NodeId};

use crate::log::LogLimit;
use crate::metrics::{Counter, Labels};

/// Why an accepted connection did not become a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum RefusedReason {
    /// The cookies differ, or a first message was modified in transit.
    Authentication,
    /// The cookies match, but a record was corrupted or modified in transit.
    Damaged,
    /// The dialer speaks another version of the protocol, or uses another security mode.
    Version,
    /// Its data is of another protocol, or cannot be decoded.
    Malformed,
    /// The handshake timed out.
    Timeout,
    /// The connection closed or broke during the handshake.
    Closed,
    /// A live node has the dialer's id, or the dialer is this node.
    Duplicate,
    /// Too many handshakes were in progress.
    Crowded,
    /// This node is shutting down, is at its session limit, or already has or is opening a session with the dialer.
    Unavailable,
    /// The dialer's first message was a replay.
    Replayed,
    /// This node or the dialer rejected a certificate.
    Tls,
}

impl RefusedReason {
    const ALL: [Self; 11] = [
        Self::Authentication,
        Self::Damaged,
        Self::Version,
        Self::Malformed,
        Self::Timeout,
        Self::Closed,
        Self::Duplicate,
        Self::Crowded,
        Self::Unavailable,
        Self::Replayed,
        Self::Tls,
    ];

    fn of(error: &HandshakeError) -> Self {
        match error {
            HandshakeError::Authentication => Self::Authentication,
            HandshakeError::Damaged => Self::Damaged,
            HandshakeError::Version { .. } | HandshakeError::Mode { .. } => Self::Version,
            HandshakeError::NotClusterluck | HandshakeError::Malformed => Self::Malformed,
            HandshakeError::Timeout => Self::Timeout,
            HandshakeError::DuplicateNode { .. } | HandshakeError::DuplicatePeer | HandshakeError::Myself => {
                Self::Duplicate
            }
            HandshakeError::Unavailable => Self::Unavailable,
            HandshakeError::Replayed => Self::Replayed,
            HandshakeError::Tls { .. } => Self::Tls,
            _closed_or_broken => Self::Closed,
        }
    }

    /// The reason in one word, as metrics and logs show it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Authentication => "authentication",
            Self::Damaged => "damaged",
            Self::Version => "version",
            Self::Malformed => "malformed",
            Self::Timeout => "timeout",
            Self::Closed => "closed",
            Self::Duplicate => "duplicate",
            Self::Crowded => "crowded",
            Self::Unavailable => "unavailable",
            Self::Replayed => "replayed",
            Self::Tls => "tls",
        }
    }
}

impl fmt::Display for RefusedReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.as_str())
    }
}

/// Counts of one kernel, by reason, and what of them has been logged.
pub(super) struct Refused {
    node: NodeId,
    reasons: [Reason; RefusedReason::ALL.len()],
}

struct Reason {
    count: Counter,
    log: LogLimit,
}

impl Refused {
    pub(super) fn new(node: &NodeId) -> Self {
        let labels = Labels::of_node(node);
        let reason = |reason: RefusedReason| Reason {
            count: labels.counter("netkernel_handshakes_refused_total", &[("reason", reason.as_str())]),
            log: LogLimit::new(),
        };
        Self { node: node.clone(), reasons: RefusedReason::ALL.map(reason) }
    }

    /// The number of rejected connections, by reason. Zero counts are omitted.
    pub(super) fn counts(&self) -> Vec<(RefusedReason, u64)> {
        let all = RefusedReason::ALL.into_iter().zip(&self.reasons);
        all.map(|(reason, of)| (reason, of.count.value())).filter(|(_, count)| *count > 0).collect()
    }

    /// A handshake failed.
    pub(super) fn failed(&self, remote: &Address, error: &HandshakeError) {
        self.note(RefusedReason::of(error), remote, error);
    }

    /// A connection was not looked at, or was dropped for a newer one.
    pub(super) fn crowded(&self, remote: &Address) {
        self.note(RefusedReason::Crowded, remote, &"too many handshakes are in progress");
    }

    fn note(&self, reason: RefusedReason, remote: &Address, error: &dyn fmt::Display) {
        let Reason { count, log } = &self.reasons[reason as usize];
        count.add(1);
        let Some(more) = log.event() else { return };
        let node = &self.node;
        if reason == RefusedReason::Closed {
            // What it missed here is known at its end alone.
            tracing::debug!(%node, %remote, reason = reason.to_string(), error = error.to_string(), more, "the peer abandoned a connection during the handshake");
        } else {
            tracing::info!(%node, %remote, reason = reason.to_string(), error = error.to_string(), more, "connection refused");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_found_at_its_place() {
        for (index, reason) in RefusedReason::ALL.into_iter().enumerate() {
            assert_eq!(reason as usize, index);
        }
    }
}
