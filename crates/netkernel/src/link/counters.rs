//! A link's counters.

use std::sync::atomic::{AtomicU64, Ordering};

use netcore::{Dropped, Traffic};

use crate::metrics::{Counter, Labels};

/// Counts since the link was first made.
pub(crate) struct Counters {
    pub(crate) messages_sent: Counter,
    pub(crate) messages_received: Counter,
    pub(crate) bytes_sent: Counter,
    pub(crate) bytes_received: Counter,
    pub(crate) casts_refused: Counter,
    pub(crate) casts_refused_by_peer: Counter,
    pub(crate) casts_unconfirmed: Counter,
    pub(crate) dropped_full: Counter,
    pub(crate) dropped_expired: Counter,
    pub(crate) dropped_lost: Counter,
    pub(crate) dropped_closed: Counter,
    pub(crate) dropped_replies: Counter,
    pub(crate) dropped_too_large: Counter,
    pub(crate) control_dropped: Counter,
    pub(crate) sessions: Counter,
    pub(crate) reconnects: Counter,
    /// Of the messages dropped, those that were reported as an event.
    reported: AtomicU64,
}

impl Counters {
    pub(super) fn new(labels: Labels<'_>) -> Self {
        let counter = |name| labels.counter(name, &[]);
        let dropped = |reason| labels.counter("netkernel_messages_dropped_total", &[("reason", reason)]);
        Self {
            messages_sent: counter("netkernel_messages_sent_total"),
            messages_received: counter("netkernel_messages_received_total"),
            bytes_sent: counter("netkernel_bytes_sent_total"),
            bytes_received: counter("netkernel_bytes_received_total"),
            casts_refused: counter("netkernel_casts_refused_total"),
            casts_refused_by_peer: counter("netkernel_casts_refused_by_peer_total"),
            casts_unconfirmed: counter("netkernel_casts_unconfirmed_total"),
            dropped_full: dropped("queue_full"),
            dropped_expired: dropped("expired"),
            dropped_lost: dropped("link_lost"),
            dropped_closed: dropped("closed"),
            dropped_replies: dropped("reply"),
            dropped_too_large: dropped("too_large"),
            control_dropped: counter("netkernel_control_frames_dropped_total"),
            sessions: counter("netkernel_sessions_total"),
            reconnects: counter("netkernel_reconnects_total"),
            reported: AtomicU64::new(0),
        }
    }

    /// The number of messages dropped since the last call.
    pub(crate) fn newly_dropped(&self) -> u64 {
        let dropped = self.traffic().messages_dropped;
        dropped.saturating_sub(self.reported.fetch_max(dropped, Ordering::Relaxed))
    }

    pub(super) fn traffic(&self) -> Traffic {
        let read = Counter::value;
        let mut dropped = Dropped::default();
        dropped.queue_full = read(&self.dropped_full);
        dropped.expired = read(&self.dropped_expired);
        dropped.link_lost = read(&self.dropped_lost);
        dropped.closed = read(&self.dropped_closed);
        dropped.replies = read(&self.dropped_replies);
        dropped.too_large = read(&self.dropped_too_large);
        dropped.control_frames = read(&self.control_dropped);
        let mut traffic = Traffic::default();
        traffic.messages_sent = read(&self.messages_sent);
        traffic.messages_received = read(&self.messages_received);
        traffic.bytes_sent = read(&self.bytes_sent);
        traffic.bytes_received = read(&self.bytes_received);
        traffic.casts_refused = read(&self.casts_refused);
        traffic.casts_refused_by_peer = read(&self.casts_refused_by_peer);
        traffic.casts_unconfirmed = read(&self.casts_unconfirmed);
        traffic.messages_dropped = dropped.messages();
        traffic.sessions = read(&self.sessions);
        traffic.reconnects = read(&self.reconnects);
        traffic.dropped = dropped;
        traffic
    }
}
