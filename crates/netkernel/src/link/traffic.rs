//! Casts, calls, pings and control frames over a link, in both directions.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netcore::internal::{
    CallId, Came, Carrier, Entry, Inbound, Outcome, Reply, ReplySink, ReplySlot, StreamId, StreamKey,
    deadline_after,
};
use netcore::{ByteStream, CallError, Refusal, SendError, ServerName, Stage};
use tokio::time::Instant;

use super::Link;
use super::calls::Ended;
use super::message::Control;
use super::outbox::Outbox;
use super::waiters::Ticket;
use crate::proto::credit::Grant;

/// Whether a call of the peer begins.
pub(crate) enum Begun {
    Now(Arc<Inbound>),
    /// The limit of executing calls is reached.
    TooMany,
    /// This end has sent its last frame: no answer could follow.
    TooLate,
    /// One of this id is being executed, or its stream is open: the peer broke the protocol.
    Twice,
}

impl Link {
    /// Queues a cast, or returns its body.
    pub(crate) fn try_cast(&self, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        self.queue_cast(server, body, None)
    }

    /// Queues a small priority cast, or returns its body.
    pub(crate) fn try_cast_ahead(&self, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        let mut state = self.state();
        let queued = state.outbox.cast_ahead(server, body);
        self.unlock(state);
        queued
    }

    fn queue_cast(
        &self,
        server: &ServerName,
        body: Bytes,
        ticket: Option<&mut Option<Ticket>>,
    ) -> Result<(), SendError> {
        let mut state = self.state();
        let queued = state.outbox.cast(server, body, ticket);
        if queued.is_ok() {
            self.unlock(state);
        }
        queued
    }

    /// Queues a cast, waiting so long for room.
    pub(crate) async fn cast(
        &self,
        server: &ServerName,
        mut body: Bytes,
        timeout: Duration,
    ) -> Result<(), SendError> {
        let mut place = WaitingCast { link: self, server, ticket: None };
        let mut deadline = None;
        loop {
            body = match self.queue_cast(server, body, Some(&mut place.ticket)) {
                Err(SendError::Busy { body, .. }) => body,
                done => return done,
            };
            let deadline = *deadline.get_or_insert_with(|| deadline_after(timeout));
            let Some(ticket) = &place.ticket else { continue };
            if tokio::time::timeout_at(deadline, ticket.wake.notified()).await.is_err() {
                return Err(SendError::Busy { node: self.id.clone(), body });
            }
        }
    }

    /// Queues a call whose outcome goes into the slot. Says whether it waits for a session.
    pub(crate) fn call(
        &self,
        id: CallId,
        server: &ServerName,
        body: Bytes,
        answer: (ReplySlot, Instant),
        takes_stream: bool,
    ) -> Result<bool, CallError> {
        let mut state = self.state();
        if state.is_given_up() {
            return Err(CallError::NotConnected { node: self.id.clone() });
        }
        let queued = state.outbox.call(id, server, body, answer, takes_stream);
        let waits = !state.outbox.has_session();
        self.unlock(state);
        queued.map(|()| waits)
    }

    /// The caller no longer waits.
    pub(crate) fn abandon(&self, id: CallId) -> Stage {
        let mut state = self.state();
        let stage = state.outbox.abandon(id);
        self.unlock(state);
        stage.unwrap_or(Stage::Sent)
    }

    /// Sends a PING, whose answer fills the slot. A `probe` ignores the call limit.
    pub(crate) fn ping(&self, id: CallId, slot: ReplySlot, probe: bool) -> Result<(), CallError> {
        let mut state = self.state();
        if state.pair.kernel().is_none() {
            return Err(CallError::NotConnected { node: self.id.clone() });
        }
        if !probe && state.outbox.calls.is_full() {
            return Err(CallError::Busy { node: self.id.clone() });
        }
        state.outbox.calls.insert_ping(id, slot);
        state.outbox.control(Control::Ping(id.0));
        self.unlock(state);
        Ok(())
    }

    /// Cancels a PING.
    pub(crate) fn abandon_ping(&self, id: CallId) -> Stage {
        let mut state = self.state();
        state.outbox.calls.remove(id);
        if state.outbox.queue.take_back(id.0) { Stage::Queued } else { Stage::Sent }
    }

    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.state().round_trip.set(round_trip);
    }

    /// Drops what has waited too long for a session.
    pub(crate) fn expire(&self) {
        let mut state = self.state();
        state.outbox.expire();
        self.unlock(state);
    }

    /// Queues a control frame. Returns false and drops it if the peer is flooding us.
    pub(crate) fn control(&self, control: Control) -> bool {
        let mut state = self.state();
        let is_queued = state.outbox.control(control);
        self.unlock(state);
        is_queued
    }

    /// Handles a reply to a local call. A late reply is dropped, with its stream.
    pub(crate) fn replied(&self, id: CallId, outcome: Result<Bytes, Refusal>) {
        self.end_call(id, false, outcome.map(Reply::from).map_err(CallError::from));
    }

    /// The same, for one that opens a stream.
    pub(crate) fn replied_with_stream(self: &Arc<Self>, id: CallId, body: Bytes) {
        let mut state = self.state();
        let Outbox { calls, queue, .. } = &mut state.outbox;
        let stream = StreamId { is_ours: true, call: id.0 };
        let key = calls.take_place(id).map(|place| queue.streams.open(stream, place));
        if key.is_none() {
            queue.streams.refuse(stream);
        }
        self.unlock(state);
        let stream = key.map(|key| Box::new(ByteStream::new(Arc::clone(self) as _, key)));
        self.end_call(id, false, Ok(Reply { body, stream }));
    }

    /// Handles a frame for a stream.
    pub(crate) fn stream_came(&self, id: StreamId, came: Came) {
        let mut state = self.state();
        state.outbox.queue.streams.came(id, came);
        self.unlock(state);
    }

    /// Handles the answer to an awaited PING.
    pub(crate) fn ponged(&self, id: CallId) {
        self.end_call(id, true, Ok(Bytes::new().into()));
    }

    fn end_call(&self, id: CallId, is_ping: bool, outcome: Outcome) {
        let ended = self.state().outbox.calls.end(id, is_ping, outcome);
        ended.into_iter().for_each(Ended::tell);
    }

    /// The peer has read as far as a milestone in the bulk.
    pub(crate) fn milestone_read(&self, ping: u64) {
        let mut state = self.state();
        state.outbox.queue.milestone_read(ping, Instant::now());
        self.unlock(state);
    }

    /// The peer's servers have taken casts.
    pub(crate) fn granted(&self, grant: &Grant) {
        let mut state = self.state();
        let refused = state.outbox.granted(grant);
        self.unlock(state);
        if refused > 0 {
            self.counters.casts_refused_by_peer.add(refused);
            tracing::debug!(peer = %self.id, server = grant.server.to_string(), refused, "the peer rejected casts");
        }
    }

    /// A call of the peer begins.
    pub(crate) fn begin_inbound(
        self: &Arc<Self>,
        id: CallId,
        deadline: Instant,
        takes_stream: bool,
    ) -> Begun {
        let mut state = self.state();
        if state.has_said_goaway() {
            return Begun::TooLate;
        }
        let streams = &state.outbox.queue.streams;
        if state.inbound.contains_key(&id) || streams.has(StreamId { is_ours: false, call: id.0 }) {
            return Begun::Twice;
        }
        let place = if takes_stream { streams.reserve(false) } else { None };
        if state.inbound.len() >= self.limits.calls_max || (takes_stream && place.is_none()) {
            return Begun::TooMany;
        }
        let inbound = Inbound::new(id, deadline, takes_stream, Arc::clone(self) as _);
        state.inbound.insert(id, (Arc::clone(&inbound), place));
        Begun::Now(inbound)
    }

    /// The peer no longer waits for a call.
    pub(crate) fn cancel_inbound(&self, id: CallId) {
        let inbound = self.state().inbound.remove(&id);
        if let Some((inbound, _place)) = inbound {
            inbound.cancel();
        }
    }
}

impl ReplySink for Link {
    /// The reply to a call whose session is lost is dropped: its caller knows.
    fn reply(&self, id: CallId, outcome: Result<Bytes, Refusal>) {
        let mut state = self.state();
        if state.inbound.remove(&id).is_some() {
            state.outbox.reply(id, outcome, false);
            self.unlock(state);
        }
    }

    fn open(self: Arc<Self>, id: CallId, body: Bytes) -> Option<ByteStream> {
        let mut state = self.state();
        let (_, place) = state.inbound.remove(&id)?;
        let key = state.outbox.open(id, body, place?);
        self.unlock(state);
        key.map(|key| ByteStream::new(self, key))
    }
}

impl Carrier for Link {
    fn change(&self, key: StreamKey, change: &mut dyn FnMut(&mut Entry)) {
        let mut state = self.state();
        state.outbox.queue.streams.change(key, change);
        self.unlock(state);
    }
}

/// A cast that waits for room. Dropped, it waits no more, and the casts behind it may go.
struct WaitingCast<'a> {
    link: &'a Link,
    server: &'a ServerName,
    ticket: Option<Ticket>,
}

impl Drop for WaitingCast<'_> {
    fn drop(&mut self) {
        let Some(ticket) = &self.ticket else { return };
        let mut state = self.link.state();
        if !state.outbox.waiters.leave(self.server, ticket) {
            self.link.unlock(state);
        }
    }
}
