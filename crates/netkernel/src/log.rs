//! Rate-limited logging of events that a peer can trigger at will. Each kind logs once every ten seconds, with the number of
//! suppressed events. Counters include them all.

use std::error::Error;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use netcore::NodeId;
use tokio::time::Instant;

use crate::proto::throttle::Throttle;

/// The log lines of one kind of event.
#[derive(Debug)]
pub(crate) struct LogLimit {
    start: Instant,
    throttle: Mutex<Throttle>,
}

impl LogLimit {
    /// One line every ten seconds: a flood of an hour fits some screens, and one is seen to begin.
    pub(crate) fn new() -> Self {
        Self::every(Duration::from_secs(10))
    }

    /// One line a pause.
    pub(crate) fn every(pause: Duration) -> Self {
        Self { start: Instant::now(), throttle: Mutex::new(Throttle::new(pause)) }
    }

    /// An event. `Some` if it may have a line: how many were left out before it.
    pub(crate) fn event(&self) -> Option<u64> {
        self.throttle.lock().unwrap_or_else(PoisonError::into_inner).event(self.start.elapsed())
    }
}

/// A message that was dropped because of its size, until its log line is written.
#[derive(Debug)]
pub(crate) enum Dropped {
    /// A reply. Without `too_large` the queue was full.
    Reply { bytes: usize, too_large: bool },
    /// One that waited for a session, and is larger than the peer takes.
    Waiting { bytes: usize, max: usize },
}

/// The limited log lines about all peers of one kernel.
#[derive(Debug)]
pub(crate) struct PeerLog {
    violations: LogLimit,
    replies: LogLimit,
    held: LogLimit,
    too_large: LogLimit,
}

impl PeerLog {
    pub(crate) fn new() -> Self {
        let [violations, replies, held, too_large] = [(); 4].map(|()| LogLimit::new());
        Self { violations, replies, held, too_large }
    }

    /// A session was closed because its peer broke the protocol.
    pub(crate) fn violation(&self, peer: &NodeId, violation: &dyn Error) {
        if let Some(more) = self.violations.event() {
            tracing::warn!(%peer, violation = violation.to_string(), more, "session closed: the peer violated the protocol");
        }
    }

    /// A message to the peer was dropped because of its size.
    pub(crate) fn dropped(&self, peer: &NodeId, dropped: &Dropped) {
        match *dropped {
            Dropped::Reply { bytes, too_large } => {
                if let Some(more) = self.replies.event() {
                    tracing::warn!(%peer, bytes, too_large, more, "reply dropped; its caller is notified");
                }
            }
            Dropped::Waiting { bytes, max } => {
                if let Some(more) = self.too_large.event() {
                    tracing::warn!(%peer, bytes, max, more, "a queued message is too large for the peer");
                }
            }
        }
    }

    /// A session ended before its peer's casts had room in their servers.
    pub(crate) fn held_lost(&self, peer: &NodeId, casts: usize) {
        if let Some(more) = self.held.event() {
            tracing::warn!(%peer, casts, more, "casts that were waiting for mailbox space were lost with their session");
        }
    }
}
