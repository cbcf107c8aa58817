//! The sending side of a link: admission, overflow, and the calls that wait for replies.

use std::sync::Arc;

use bytes::Bytes;
use netcore::internal::{CallId, ReplySlot, StreamId, StreamKey};
use netcore::{CallError, NodeId, Refusal, SendError, ServerName, Stage};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::calls::{Ended, PendingCalls};
use super::counters::Counters;
use super::message::{Control, Message, Subject};
use super::queue::{Queue, SMALL_BYTES_MAX};
use super::streams::Place;
use super::waiters::{Ticket, Waiters};
use crate::config::{Limits, OfflinePolicy};
use crate::log::Dropped;
use crate::proto::credit::{Credit, Grant, Load};
use crate::proto::hello::Receives;

/// The sending side of a link, for as long as the link exists.
pub(super) struct Outbox {
    peer: NodeId,
    limits: Arc<Limits>,
    counters: Arc<Counters>,
    pub(super) queue: Queue,
    pub(super) calls: PendingCalls,
    /// The casts that the peer's servers have not yet accepted.
    credit: Credit,
    pub(super) waiters: Waiters,
    /// The largest message that this node sends and the peer takes, as the last session with it said.
    message_bytes_max: usize,
    /// Whether the peer opens streams, as the last session with it said.
    has_streams: bool,
    session: SessionState,
    /// The queue may contain cancelled calls.
    holds_abandoned: bool,
    /// The reason why the link accepts no more messages.
    closed: Option<Closed>,
    /// Drops not yet logged. A log subscriber may query this link, so `Link::unlock` logs them without the lock.
    pub(super) dropped: Vec<Dropped>,
}

/// Whether a session exists for the queued messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SessionState {
    /// There is none: messages wait, within limits of their own.
    None,
    Up,
    /// It sends what was queued before it began to close. Later messages wait for the next.
    Closing,
}

/// The reason why a link accepts no more messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Closed {
    /// The kernel shuts down.
    ShuttingDown,
    /// The link is no longer used.
    Forgotten,
}

impl Outbox {
    pub(super) fn new(peer: &NodeId, limits: &Arc<Limits>, counters: &Arc<Counters>) -> Self {
        Self {
            peer: peer.clone(),
            limits: Arc::clone(limits),
            counters: Arc::clone(counters),
            queue: Queue::new(limits.control_frames_max, Instant::now()),
            calls: PendingCalls::new(limits.calls_max),
            credit: Credit::default(),
            waiters: Waiters::default(),
            message_bytes_max: limits.message_bytes_max,
            has_streams: true,
            session: SessionState::None,
            holds_abandoned: false,
            closed: None,
            dropped: Vec::new(),
        }
    }

    /// Queues a cast, or returns its body. If a `ticket` slot is given, it registers the cast as a waiter.
    pub(super) fn cast(
        &mut self,
        server: &ServerName,
        body: Bytes,
        ticket: Option<&mut Option<Ticket>>,
    ) -> Result<(), SendError> {
        let body = self.check(body)?;
        let waits = ticket.as_ref().is_some_and(|ticket| ticket.is_some());
        let is_next = waits || !self.waiters.are_before(server);
        if !(is_next && self.admits_cast(server, body.len())) {
            if let Some(ticket) = ticket {
                let queue_is_full = self.credit.is_open(server) && self.room_bytes() == Some(0);
                *ticket = Some(self.waiters.wait(server, body.len(), ticket.take(), queue_is_full));
            }
            return Err(SendError::Busy { node: self.peer.clone(), body });
        }
        if let Some(ticket) = ticket {
            *ticket = None;
        }
        self.push(Subject::Cast { server: server.clone() }, body);
        Ok(())
    }

    /// Queues a small priority cast, or returns its body.
    pub(super) fn cast_ahead(&mut self, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        let is_small = body.len() <= SMALL_BYTES_MAX.min(self.message_bytes_max);
        if self.session != SessionState::Up || self.closed.is_some() || !is_small {
            return self.cast(server, body, None);
        }
        if !self.queue.has_room_ahead(body.len()) {
            return Err(SendError::Busy { node: self.peer.clone(), body });
        }
        self.credit.overspend(server, body.len());
        self.queue.push_ahead(Message::new(Subject::Cast { server: server.clone() }, body, None));
        Ok(())
    }

    /// Queues a call whose outcome goes into the slot.
    pub(super) fn call(
        &mut self,
        id: CallId,
        server: &ServerName,
        body: Bytes,
        (slot, deadline): (ReplySlot, Instant),
        takes_stream: bool,
    ) -> Result<(), CallError> {
        let body = self.check(body).map_err(CallError::unsent)?;
        if takes_stream && self.has_session() && !self.has_streams {
            return Err(CallError::NoStreams { node: self.peer.clone() });
        }
        let place = if takes_stream { self.queue.streams.reserve(true) } else { None };
        let admitted = if self.has_session() {
            self.queue.bytes() + body.len() <= self.limits.queue_bytes_max
        } else {
            self.admits_offline(body.len())
        };
        let has_place = !takes_stream || place.is_some();
        if !(admitted && has_place && self.calls.insert(id, server, slot, place)) {
            return Err(CallError::Busy { node: self.peer.clone() });
        }
        self.push(Subject::Call { id, server: server.clone(), deadline, takes_stream }, body);
        Ok(())
    }

    /// Queues the reply to a call of the peer, and opens the stream that the call takes.
    pub(super) fn open(&mut self, id: CallId, body: Bytes, place: Place) -> Option<StreamKey> {
        let stream = StreamId { is_ours: false, call: id.0 };
        self.reply(id, Ok(body), true).then(|| self.queue.streams.open(stream, place))
    }

    /// Queues the reply to a peer's call. Returns `false` if it exceeds a limit. It is then dropped and counted, and the caller
    /// is notified.
    pub(super) fn reply(&mut self, id: CallId, outcome: Result<Bytes, Refusal>, opens_stream: bool) -> bool {
        let (refused, body) = match outcome {
            Ok(body) => (false, body),
            Err(refusal) => (true, refusal.to_bytes()),
        };
        let is_too_large = body.len() > self.message_bytes_max;
        if is_too_large || self.queue.bytes() + body.len() > self.limits.queue_bytes_max {
            self.dropped.push(Dropped::Reply { bytes: body.len(), too_large: is_too_large });
            self.counters.dropped_replies.add(1);
            self.control(Control::Refuse(id.0, Refusal::NoReply));
            return false;
        }
        self.push(Subject::Reply { id, refused, opens_stream }, body);
        true
    }

    /// Queues a control frame. Returns false and drops it if the peer is flooding us.
    pub(super) fn control(&mut self, control: Control) -> bool {
        let is_queued = self.queue.control(control);
        if !is_queued {
            self.counters.control_dropped.add(1);
        }
        is_queued
    }

    fn push(&mut self, subject: Subject, body: Bytes) {
        let offline_since = if self.has_session() { None } else { Some(Instant::now()) };
        self.queue.push(Message::new(subject, body, offline_since));
    }

    fn check(&self, body: Bytes) -> Result<Bytes, SendError> {
        match self.closed {
            Some(Closed::ShuttingDown) => Err(SendError::ShuttingDown { body }),
            Some(Closed::Forgotten) => Err(SendError::NotConnected { node: self.peer.clone(), body }),
            None if body.len() > self.message_bytes_max => {
                Err(SendError::TooLarge { bytes: body.len(), max: self.message_bytes_max, body })
            }
            None => Ok(body),
        }
    }

    /// Whether a cast of so many bytes may be queued; spends credit for it.
    fn admits_cast(&mut self, server: &ServerName, bytes: usize) -> bool {
        if let Some(room_bytes) = self.room_bytes() {
            return room_bytes > 0 && self.credit.spend(server, bytes);
        }
        // While a session is closing, unacknowledged casts count too.
        let is_open = self.session == SessionState::None || self.credit.is_open(server);
        let admits = is_open && self.admits_offline(bytes);
        if admits {
            self.credit.overspend(server, bytes);
        }
        admits
    }

    /// Whether a session accepts newly queued messages.
    pub(super) fn has_session(&self) -> bool {
        self.session == SessionState::Up
    }

    /// The bytes that may be queued before casts wait. `None` without an open session, when other limits apply.
    fn room_bytes(&self) -> Option<u64> {
        let room = || self.limits.queue_bytes_soft.saturating_sub(self.queue.bytes()) as u64;
        self.has_session().then(room)
    }

    /// Whether another message fits in the offline queue, after applying the overflow policy. The policy frees room only for
    /// this message, even if the queue is still over its limit from the last session.
    fn admits_offline(&mut self, bytes: usize) -> bool {
        let Limits { offline_messages_max, offline_bytes_max, offline_policy, .. } = *self.limits;
        let (mut messages_max, mut bytes_max) = (offline_messages_max, offline_bytes_max);
        if offline_policy == OfflinePolicy::DropOldest {
            messages_max = messages_max.max(self.queue.messages());
            bytes_max = bytes_max.max(self.queue.bytes());
        }
        loop {
            if self.queue.messages() < messages_max && self.queue.bytes() + bytes <= bytes_max {
                return true;
            }
            if self.drop_abandoned() {
                continue;
            }
            if offline_policy == OfflinePolicy::FailNew {
                return false;
            }
            let Some(oldest) = self.queue.remove_oldest_cast() else { return false };
            self.refund(&[oldest]);
            self.counters.dropped_full.add(1);
        }
    }

    /// Cancels a call, which may still be in the queue.
    pub(super) fn abandon(&mut self, id: CallId) -> Option<Stage> {
        let stage = self.calls.remove(id)?;
        match stage {
            Stage::Sent => drop(self.control(Control::Cancel(id.0))),
            Stage::Queued => self.holds_abandoned = true,
        }
        Some(stage)
    }

    /// Fails all calls, because the peer is down. If it is alive after all, it receives the cancellations. PINGs stay, because
    /// their answers would show that.
    pub(super) fn fail_calls(&mut self) -> Vec<Ended> {
        self.holds_abandoned = true;
        let mut failed = self.calls.fail(false, &CallError::NotConnected { node: self.peer.clone() });
        for id in self.calls.sent() {
            failed.extend(self.calls.end(id, false, Err(CallError::LinkDown)));
            self.control(Control::Cancel(id.0));
        }
        failed
    }

    /// Fails the calls to some system servers that have not been sent.
    pub(super) fn fail_queued_calls(&mut self, servers: &[ServerName]) -> Vec<Ended> {
        let mut failed = Vec::new();
        for id in self.calls.queued_for(servers) {
            self.holds_abandoned = true;
            failed.extend(self.calls.end(
                id,
                false,
                Err(CallError::NotConnected { node: self.peer.clone() }),
            ));
        }
        failed
    }

    /// Drops calls whose callers have left. True if there were any.
    fn drop_abandoned(&mut self) -> bool {
        if !std::mem::take(&mut self.holds_abandoned) {
            return false;
        }
        let calls = &self.calls;
        let dropped = self.queue.remove(|message| message.call_id().is_some_and(|id| !calls.awaits(id)));
        self.counters.dropped_expired.add(dropped.len() as u64);
        !dropped.is_empty()
    }

    /// Drops messages that have waited too long for a session, if there is none.
    pub(super) fn expire(&mut self) {
        if self.session != SessionState::None {
            return;
        }
        let (calls, age, now) = (&self.calls, self.limits.offline_age_max, Instant::now());
        let dropped = self.queue.remove(|message| match &message.subject {
            Subject::Call { id, deadline, .. } => *deadline <= now || !calls.awaits(*id),
            _ => message.offline_since.is_some_and(|since| now.saturating_duration_since(since) > age),
        });
        self.refund(&dropped);
        self.counters.dropped_expired.add(dropped.len() as u64);
    }

    /// Applies the peer's credit grant. Returns how many casts it permanently rejected.
    pub(super) fn granted(&mut self, grant: &Grant) -> u64 {
        let given = self.credit.refund(&grant.server, grant.load);
        // As many as were sent, whatever the peer says.
        grant.refused.min(given.messages)
    }

    /// Takes back the credit of casts that will not be sent.
    fn refund(&mut self, dropped: &[Message]) {
        for message in dropped.iter().filter(|message| message.is_cast()) {
            if let Some(server) = message.server() {
                self.credit.refund(server, Load::cast(message.body.len()));
            }
        }
    }

    /// The used part of the peer's windows.
    pub(super) fn unacknowledged(&self) -> Load {
        self.credit.outstanding()
    }

    /// A session begins that takes all that waits, but for what its peer does not take.
    pub(super) fn session_begins(&mut self, receives: Receives, has_streams: bool) -> Vec<Ended> {
        self.expire();
        self.session = SessionState::Up;
        self.queue.session_begins(receives);
        let mut ended = self.limit_messages(receives);
        self.has_streams = has_streams;
        if !has_streams {
            for id in self.queue.remove(Message::takes_stream).iter().filter_map(Message::call_id) {
                ended.extend(self.calls.end(
                    id,
                    false,
                    Err(CallError::NoStreams { node: self.peer.clone() }),
                ));
            }
        }
        ended
    }

    /// Drops messages that are too large for the peer.
    fn limit_messages(&mut self, receives: Receives) -> Vec<Ended> {
        let max = self.limits.message_bytes_max.min(receives.message_bytes_max());
        if std::mem::replace(&mut self.message_bytes_max, max) <= max {
            return Vec::new();
        }
        let dropped = self.queue.remove(|message| message.body.len() > max);
        self.refund(&dropped);
        dropped.iter().filter_map(|message| self.too_large(message, max)).collect()
    }

    fn too_large(&mut self, message: &Message, max: usize) -> Option<Ended> {
        let bytes = message.body.len();
        self.dropped.push(Dropped::Waiting { bytes, max });
        match message.call_id() {
            Some(id) => self.calls.end(id, false, Err(CallError::TooLarge { bytes, max })).ok(),
            None => {
                self.counters.dropped_too_large.add(1);
                None
            }
        }
    }

    /// The session starts closing. New messages wait for the next.
    pub(super) fn session_closes(&mut self) {
        self.session = SessionState::Closing;
    }

    /// Handles the end of the session. Sent calls fail, and unsent messages wait for the next session. If it broke, unconfirmed
    /// casts may be lost.
    pub(super) fn session_lost(&mut self, broke: bool, unanswered: &CallError) -> Vec<Ended> {
        self.session = SessionState::None;
        let replies = self.queue.session_lost(Instant::now(), &mut self.calls);
        self.counters.dropped_lost.add(replies as u64);
        let written = self.credit.outstanding().messages.saturating_sub(self.queue.casts().count() as u64);
        if broke {
            self.counters.casts_unconfirmed.add(written);
        }
        self.credit.clear();
        for (server, bytes) in self.queue.casts() {
            self.credit.overspend(server, bytes);
        }
        self.calls.fail(true, unanswered)
    }

    /// Drops and counts all queued messages. Returns the failed unsent calls, and the number of messages.
    pub(super) fn clear(&mut self) -> (Vec<Ended>, usize) {
        let dropped = self.queue.clear();
        self.refund(&dropped);
        self.counters.dropped_closed.add(dropped.len() as u64);
        let error = match self.closed {
            Some(Closed::ShuttingDown) => CallError::ShuttingDown,
            _ => CallError::NotConnected { node: self.peer.clone() },
        };
        (self.calls.fail(false, &error), dropped.len())
    }

    /// Closes the outbox. The first reason wins.
    pub(super) fn close(&mut self, closed: Closed) {
        self.closed.get_or_insert(closed);
    }

    /// The casts that wait for room and may have some now.
    pub(super) fn wake_waiters(&mut self) -> Vec<Arc<Notify>> {
        let room_bytes = if self.closed.is_some() { None } else { self.room_bytes() };
        self.waiters.wake(&self.credit, room_bytes)
    }
}
