//! The send queue for one peer. Its lanes are control frames, priority messages, small messages, and large messages that are
//! sent in pieces.

use std::collections::VecDeque;
use std::time::Duration;

use netcore::{Queued, ServerName};
use tokio::time::Instant;

use super::bulk::{Bulk, PIECE_BYTES_MAX};
use super::calls::PendingCalls;
use super::message::{Control, MESSAGE_OVERHEAD_BYTES, Message, Piece};
use super::streams::Streams;
use crate::proto::due::Grants;
use crate::proto::hello::Receives;
use crate::proto::pace::{self, Pace};

/// The lanes of one link.
#[derive(Debug)]
pub(super) struct Queue {
    control: VecDeque<Control>,
    /// How many of them answer PINGs, and how many refuse calls: a flooding peer causes more of them than it reads.
    pongs: usize,
    refusals: usize,
    answers_max: usize,
    credit: Grants,
    /// The last milestone of the peer that was read here and is to be answered; it answers for all before it.
    milestone: Option<u64>,
    ahead: VecDeque<Message>,
    ahead_bytes: usize,
    small: VecDeque<Message>,
    small_bytes: usize,
    /// How many of the small messages are calls.
    calls: usize,
    bulk: Bulk,
    pub(super) streams: Streams,
    /// The next piece is a stream's, if any has one.
    is_streams_turn: bool,
    /// Of large messages and streams together.
    pace: Pace,
    /// From when the times of `pace` are counted.
    start: Instant,
    /// The last batch left bulk out, for the few small messages in it.
    left_bulk_out: bool,
    /// A refusal was dropped, so the peer does not learn the outcome of every call.
    dropped_refusal: bool,
}

/// One batch for a session's writer, in sending order.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    pub(crate) control: Vec<Control>,
    pub(crate) ahead: Vec<Message>,
    pub(crate) messages: VecDeque<Message>,
    pub(crate) bulk: Vec<Piece>,
    /// A PING of this number follows the bulk.
    pub(crate) milestone: Option<u64>,
}

impl Queue {
    /// An empty queue, in which so many answers to one kind of the peer's frames may wait.
    pub(super) fn new(answers_max: usize, now: Instant) -> Self {
        Self {
            control: VecDeque::new(),
            pongs: 0,
            refusals: 0,
            answers_max,
            credit: Grants::default(),
            milestone: None,
            ahead: VecDeque::new(),
            ahead_bytes: 0,
            small: VecDeque::new(),
            small_bytes: 0,
            calls: 0,
            bulk: Bulk::default(),
            streams: Streams::default(),
            is_streams_turn: false,
            pace: Pace::default(),
            start: now,
            left_bulk_out: false,
            dropped_refusal: false,
        }
    }

    /// Messages that wait, control frames not counted.
    pub(super) fn messages(&self) -> usize {
        self.ahead.len() + self.small.len() + self.bulk.messages()
    }

    /// Bytes that wait, control frames not counted.
    pub(super) fn bytes(&self) -> usize {
        self.ahead_bytes + self.small_bytes + self.bulk.bytes()
    }

    /// The queue depths of control frames, small messages and large messages.
    pub(super) fn depths(&self) -> (usize, Queued, Queued) {
        let (messages, bytes) = (self.ahead.len() + self.small.len(), self.ahead_bytes + self.small_bytes);
        let bulk = Queued::new(self.bulk.messages(), self.bulk.bytes());
        (self.control.len() + self.credit.len(), Queued::new(messages, bytes), bulk)
    }

    /// Whether a writer would take anything now. Bulk may have to wait until the peer has read more of it.
    pub(super) fn is_ready(&self) -> bool {
        !self.small.is_empty() || self.has_urgent() || (self.has_bulk() && self.pace.is_open())
    }

    fn has_bulk(&self) -> bool {
        !self.bulk.is_empty() || self.streams.have_bytes()
    }

    /// Whether anything waits that goes before all small messages.
    fn has_urgent(&self) -> bool {
        !self.control.is_empty()
            || !self.ahead.is_empty()
            || self.milestone.is_some()
            || !self.credit.is_empty()
            || self.streams.have_signals()
    }

    /// For how long bulk has waited for the peer to read what it was sent before.
    pub(super) fn held_up(&self, now: Instant) -> Duration {
        if self.has_bulk() { self.pace.held_up(self.since_start(now)) } else { Duration::ZERO }
    }

    /// Whether the peer has yet to read bulk before what is sent now.
    pub(super) fn is_behind_bulk(&self) -> bool {
        self.pace.is_under_way()
    }

    /// The peer has read as far as a milestone.
    pub(super) fn milestone_read(&mut self, ping: u64, now: Instant) {
        self.pace.read(ping, self.since_start(now));
    }

    /// The peer still reads but no longer sends. Milestones get no answer, so bulk data waits for none.
    pub(super) fn peer_has_ended(&mut self) {
        self.pace.answers_end();
    }

    fn since_start(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.start)
    }

    /// Whether a message of this many bytes may go ahead of all others.
    pub(super) fn has_room_ahead(&self, bytes: usize) -> bool {
        self.ahead_bytes + bytes + MESSAGE_OVERHEAD_BYTES <= AHEAD_BYTES_MAX
    }

    /// Queues a cast ahead of all other messages.
    pub(super) fn push_ahead(&mut self, message: Message) {
        self.ahead_bytes += message.cost_bytes();
        self.ahead.push_back(message);
    }

    /// Queues a message.
    pub(super) fn push(&mut self, message: Message) {
        let behind_bulk =
            !self.bulk.is_empty() && message.server().is_some_and(|server| self.bulk.serves(server));
        if message.body.len() > SMALL_BYTES_MAX || behind_bulk {
            let is_before = |small: &Message| small.server().is_some() && small.server() == message.server();
            // The next batch does not hold all small messages: this one would overtake those for its server.
            if !behind_bulk && self.small_bytes > SMALL_SHARE_BYTES && self.small.iter().any(is_before) {
                let (before, others): (VecDeque<_>, _) =
                    std::mem::take(&mut self.small).into_iter().partition(is_before);
                self.small = others;
                before.into_iter().for_each(|small| self.bulk.push(small));
                self.recount();
            }
            self.bulk.push(message);
            return;
        }
        self.small_bytes += message.cost_bytes();
        self.calls += usize::from(message.call_id().is_some());
        self.small.push_back(message);
    }

    /// Queues a control frame. Returns `false` and drops it if the peer is flooding this node with requests. Other control
    /// frames are bounded by this node's own requests, and credit by one frame per server.
    pub(super) fn control(&mut self, control: Control) -> bool {
        let waiting = match control {
            Control::Pong(ping) if pace::is_milestone(ping) => {
                self.milestone = Some(ping);
                return true;
            }
            Control::Credit(grant) => {
                self.credit.add(grant);
                return true;
            }
            // The one that waits will say the same.
            Control::Keys if self.control.contains(&control) => return true,
            Control::Pong(_) => Some(&mut self.pongs),
            Control::Refuse(..) => Some(&mut self.refusals),
            Control::Ping(_) | Control::Cancel(_) | Control::Stream(..) | Control::Keys => None,
        };
        if let Some(waiting) = waiting {
            if *waiting >= self.answers_max {
                self.dropped_refusal |= matches!(control, Control::Refuse(..));
                return false;
            }
            *waiting += 1;
        }
        self.control.push_back(control);
        true
    }

    /// Whether this PING waits to be sent.
    pub(super) fn holds_ping(&self, ping: u64) -> bool {
        self.control.iter().any(|control| *control == Control::Ping(ping))
    }

    /// Cancels a PING. Returns `false` if it was already sent.
    pub(super) fn take_back(&mut self, ping: u64) -> bool {
        let waits = self.control.iter().position(|control| *control == Control::Ping(ping));
        waits.and_then(|at| self.control.remove(at)).is_some()
    }

    /// Whether credit for so many servers waits that the peer cannot be reading it.
    pub(super) fn is_crowded_with_credit(&self) -> bool {
        self.credit.len() > CREDITED_MAX
    }

    /// A session starts, with its peer's receive limits.
    pub(super) fn session_begins(&mut self, receives: Receives) {
        self.bulk.session_begins(receives);
        self.pace = Pace::default();
        self.all_mut().for_each(|message| message.offline_since = None);
    }

    /// Handles the end of the session. Its control frames and replies are dropped, and the number of dropped messages is
    /// returned. The rest waits for the next session.
    pub(super) fn session_lost(&mut self, now: Instant, calls: &mut PendingCalls) -> usize {
        self.clear_control();
        self.pace = Pace::default();
        self.streams.session_lost();
        self.bulk.session_lost();
        let replies = self.remove(Message::is_reply);
        for message in self.all_mut() {
            message.offline_since.get_or_insert(now);
            if let Some(id) = message.call_id() {
                calls.set_sent(id, false);
            }
        }
        replies.len()
    }

    fn clear_control(&mut self) {
        self.control.clear();
        (self.pongs, self.refusals, self.milestone) = (0, 0, None);
        self.dropped_refusal = false;
        self.credit = Grants::default();
    }

    /// Whether anything waits that was queued before the session began to close.
    pub(super) fn holds_older(&self) -> bool {
        let is_older = |message: &Message| message.offline_since.is_none();
        // Each lane is in order.
        self.ahead.front().is_some_and(is_older)
            || self.small.front().is_some_and(is_older)
            || self.bulk.firsts().any(is_older)
    }

    /// Removes and returns the messages that `drops` selects, except a large one that is partly sent.
    pub(super) fn remove(&mut self, mut drops: impl FnMut(&Message) -> bool) -> Vec<Message> {
        let mut dropped = self.bulk.remove(&mut drops);
        for lane in [&mut self.ahead, &mut self.small] {
            let (out, kept): (VecDeque<_>, VecDeque<_>) =
                std::mem::take(lane).into_iter().partition(&mut drops);
            *lane = kept;
            dropped.extend(out);
        }
        self.recount();
        dropped
    }

    /// Removes everything, and gives the messages.
    pub(super) fn clear(&mut self) -> Vec<Message> {
        self.clear_control();
        self.streams.session_lost();
        self.bulk.session_lost();
        self.remove(|_| true)
    }

    /// Removes the cast that has waited longest for a session, and gives it.
    pub(super) fn remove_oldest_cast(&mut self) -> Option<Message> {
        let small = self.small.iter().position(Message::is_cast);
        let since = small.and_then(|at| self.small[at].offline_since);
        let oldest_bulk = self.bulk.oldest_cast();
        if small.is_none() || oldest_bulk.is_some_and(|bulk| since.is_some_and(|since| bulk < since)) {
            let mut found = false;
            let is_oldest = |message: &Message| {
                let is_it = !found && message.is_cast() && message.offline_since == oldest_bulk;
                found |= is_it;
                is_it
            };
            return oldest_bulk.and_then(|_| self.bulk.remove(is_oldest).pop());
        }
        let message = self.small.remove(small?)?;
        self.small_bytes -= message.cost_bytes();
        Some(message)
    }

    fn recount(&mut self) {
        self.ahead_bytes = self.ahead.iter().map(Message::cost_bytes).sum();
        self.small_bytes = self.small.iter().map(Message::cost_bytes).sum();
        self.calls = self.small.iter().filter_map(Message::call_id).count();
    }

    /// The casts that wait: their servers and their bodies' bytes.
    pub(super) fn casts(&self) -> impl Iterator<Item = (&ServerName, usize)> {
        let messages = self.ahead.iter().chain(&self.small).chain(self.bulk.iter());
        let casts = messages.filter(|message| message.is_cast());
        casts.filter_map(|message| Some((message.server()?, message.body.len())))
    }

    fn all_mut(&mut self) -> impl Iterator<Item = &mut Message> {
        self.ahead.iter_mut().chain(&mut self.small).chain(self.bulk.iter_mut())
    }

    /// Moves about [`BATCH_BYTES`] into an empty `batch`: all control frames and priority messages, then small messages and
    /// bulk in a ratio of three to one, within the bulk window. Every other batch with few small messages omits bulk, so that
    /// they need not wait for its encryption. Cancelled calls are skipped.
    pub(super) fn take(&mut self, batch: &mut Batch, calls: &mut PendingCalls, now: Instant) {
        let bulk_waits = self.has_bulk() && self.pace.is_open();
        let has_small = !self.small.is_empty() || self.has_urgent();
        let leaves_bulk_out =
            bulk_waits && !self.left_bulk_out && has_small && self.small_bytes < ALONE_BYTES_MAX;
        self.left_bulk_out = leaves_bulk_out;
        let share = if bulk_waits { SMALL_SHARE_BYTES } else { BATCH_BYTES };
        let left = BATCH_BYTES.saturating_sub(self.take_small(batch, share, calls));
        if bulk_waits && !leaves_bulk_out {
            self.take_bulk(batch, left, calls, now);
        }
    }

    /// Takes the last frames of a closing session: refusals and small replies. Returns whether the peer then knows the outcome
    /// of all its completed calls.
    pub(super) fn take_replies(&mut self, batch: &mut Batch) -> bool {
        self.take_control(batch);
        batch
            .messages
            .extend(self.remove(|message| message.is_reply() && message.body.len() <= SMALL_BYTES_MAX));
        !self.dropped_refusal && self.bulk.is_empty()
    }

    fn take_control(&mut self, batch: &mut Batch) {
        batch.control.extend(self.milestone.take().map(Control::Pong));
        batch.control.extend(self.control.drain(..));
        (self.pongs, self.refusals) = (0, 0);
        batch.control.extend(self.credit.take().map(Control::Credit));
        batch.control.extend(self.streams.take_signals());
    }

    /// Moves what goes ahead and so many bytes of small messages, and says how many bytes of these.
    fn take_small(&mut self, batch: &mut Batch, share: usize, calls: &mut PendingCalls) -> usize {
        if self.has_urgent() {
            self.take_control(batch);
            batch.ahead.extend(self.ahead.drain(..));
            self.ahead_bytes = 0;
        }
        let mut taken = 0;
        if self.small_bytes <= share {
            taken = std::mem::take(&mut self.small_bytes);
            std::mem::swap(&mut batch.messages, &mut self.small);
        } else {
            while taken < share {
                let Some(message) = self.small.pop_front() else { break };
                taken += message.cost_bytes();
                batch.messages.push_back(message);
            }
            self.small_bytes -= taken;
        }
        if self.calls > 0 {
            batch.messages.retain(|message| {
                let Some(id) = message.call_id() else { return true };
                self.calls -= 1;
                calls.set_sent(id, true)
            });
        }
        taken
    }

    /// Moves so many bytes of bulk, as far as the next milestone.
    fn take_bulk(&mut self, batch: &mut Batch, mut left: usize, calls: &mut PendingCalls, now: Instant) {
        let elapsed = self.since_start(now);
        let mut record_bytes = 0;
        loop {
            let Some(piece) = self.next_piece(record_bytes, calls, now) else { break };
            let bytes = piece.body.len() + FRAME_BYTES;
            record_bytes = if record_bytes + bytes > PIECE_BYTES_MAX { bytes } else { record_bytes + bytes };
            left = left.saturating_sub(piece.body.len());
            batch.milestone = self.pace.wrote(piece.body.len(), elapsed);
            batch.bulk.push(piece);
            // The remaining space is too small for another record.
            if left < SMALL_BYTES_MAX || batch.milestone.is_some() || !self.pace.is_open() {
                break;
            }
        }
    }

    /// The next piece: of a stream and of a large message in turn. That of a stream fills the record, of which so many bytes are
    /// taken.
    fn next_piece(&mut self, record_bytes: usize, calls: &mut PendingCalls, now: Instant) -> Option<Piece> {
        let bytes_max = self.pace.piece_bytes().min(PIECE_BYTES_MAX);
        let left = PIECE_BYTES_MAX.saturating_sub(record_bytes);
        let fills = if left < SMALL_BYTES_MAX { bytes_max } else { bytes_max.min(left) };
        self.is_streams_turn = !self.is_streams_turn;
        let stream = if self.is_streams_turn { self.streams.piece(fills, now) } else { None };
        let wanted = |message: &Message| message.call_id().is_none_or(|id| calls.set_sent(id, true));
        let piece = stream.or_else(|| self.bulk.piece(bytes_max, now, wanted));
        piece.or_else(|| self.streams.piece(fills, now))
    }
}

/// An upper bound on a frame's overhead.
const FRAME_BYTES: usize = 32;
/// The batch size: three full records, which the socket accepts at once (`transport::tcp`). More would delay control frames, and
/// less costs system calls.
const BATCH_BYTES: usize = 192 * 1_024;
/// The share of small messages in a batch while bulk data waits.
const SMALL_SHARE_BYTES: usize = BATCH_BYTES / 4 * 3;
/// So many bytes of small messages may be worth a write of their own while bulk waits.
const ALONE_BYTES_MAX: usize = 16 * 1_024;
/// Servers that credit may wait for: as many as a session remembers names.
const CREDITED_MAX: usize = 4_096;
/// The priority lane's capacity: a few hundred small messages.
const AHEAD_BYTES_MAX: usize = 64 * 1_024;
/// A larger message goes in pieces, so that the lanes can take turns.
pub(super) const SMALL_BYTES_MAX: usize = 16 * 1_024;

#[cfg(test)]
#[path = "../../tests/unit/queue.rs"]
mod tests;
