//! Large messages: one queue for each server, served in turn, a piece at a time.

use std::collections::VecDeque;

use netcore::ServerName;
use tokio::time::Instant;

use super::message::{Envelope, MESSAGE_OVERHEAD_BYTES, Message, Piece};
use crate::proto::frame::{Flags, Kind};
use crate::proto::hello::Receives;

/// Messages that are sent in pieces between the others.
#[derive(Debug, Default)]
pub(super) struct Bulk {
    queues: VecDeque<ServerQueue>,
    messages: usize,
    bytes: usize,
    /// Bytes sent since a queue was last put behind the others.
    turn_bytes: usize,
    /// Casts that were begun: each gets a number.
    casts: u64,
    /// Messages begun and not ended, and their bytes, each counted whole: the peer holds no more than it said.
    unfinished: Unfinished,
    unfinished_max: Unfinished,
}

#[derive(Debug, Clone, Copy, Default)]
struct Unfinished {
    messages: u64,
    bytes: u64,
}

/// The messages for one server, in order; or one reply, which keeps no order with others.
#[derive(Debug)]
struct ServerQueue {
    server: Option<ServerName>,
    messages: VecDeque<Message>,
    /// How far the first message has been sent, and under which number.
    begun: Option<Begun>,
    /// The peer had no room for the first message. No other message starts before it, or smaller ones could starve it.
    is_next: bool,
}

#[derive(Debug)]
struct Begun {
    sent_bytes: usize,
    id: u64,
}

impl Bulk {
    /// Starts a session with the peer's reassembly limits.
    pub(super) fn session_begins(&mut self, receives: Receives) {
        let Receives { unfinished_messages: messages, unfinished_bytes: bytes, .. } = receives;
        self.unfinished_max = Unfinished { messages, bytes };
    }

    /// Ends a session. Partly sent messages restart from the beginning, because the peer cannot have delivered them.
    pub(super) fn session_lost(&mut self) {
        self.unfinished = Unfinished::default();
        for queue in &mut self.queues {
            (queue.begun, queue.is_next) = (None, false);
        }
    }

    pub(super) fn messages(&self) -> usize {
        self.messages
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.messages == 0
    }

    /// Whether large messages for a server are queued. A small one must then wait behind them, to preserve order.
    pub(super) fn serves(&self, server: &ServerName) -> bool {
        self.queues.iter().any(|queue| queue.server.as_ref() == Some(server))
    }

    pub(super) fn push(&mut self, message: Message) {
        self.messages += 1;
        self.bytes += message.cost_bytes();
        let server = message.server();
        let queue = server
            .and_then(|server| self.queues.iter_mut().find(|queue| queue.server.as_ref() == Some(server)));
        match queue {
            Some(queue) => queue.messages.push_back(message),
            None => self.queues.push_back(ServerQueue {
                server: server.cloned(),
                messages: VecDeque::from([message]),
                begun: None,
                is_next: false,
            }),
        }
    }

    /// The next piece, of at most so many bytes; `None` if nothing waits. A message that is not `wanted` is dropped.
    ///
    /// Skip a queue whose first message the peer has no room for. The loop ends, because the queue of an unfinished message is
    /// never skipped.
    pub(super) fn piece(
        &mut self,
        bytes_max: usize,
        now: Instant,
        mut wanted: impl FnMut(&Message) -> bool,
    ) -> Option<Piece> {
        let bytes_max = bytes_max.min(PIECE_BYTES_MAX);
        let mut next_waits = self.queues.iter().any(|queue| queue.is_next);
        loop {
            let mut queue = self.queues.pop_front()?;
            if queue.begun.is_none() {
                let may_begin = queue.is_next || !next_waits;
                let bytes = queue.messages.front().map_or(0, |message| message.body.len());
                if bytes > bytes_max && !(may_begin && self.has_room(bytes)) {
                    queue.is_next |= may_begin;
                    next_waits = true;
                    self.queues.push_back(queue);
                    continue;
                }
                next_waits &= !std::mem::take(&mut queue.is_next);
                if !queue.messages.front().is_some_and(&mut wanted) {
                    self.finish(queue, bytes_max);
                    continue;
                }
                self.casts += 1;
                self.unfinished.messages += 1;
                self.unfinished.bytes += bytes as u64;
            }
            let piece = queue.piece(self.casts | CAST_IDS, bytes_max, now)?;
            self.turn_bytes += piece.body.len() + MESSAGE_OVERHEAD_BYTES;
            if piece.flags.contains(Flags::LAST) {
                self.finish(queue, bytes_max);
            } else {
                self.put_back(queue, bytes_max);
            }
            return Some(piece);
        }
    }

    /// Whether the peer has room for one more message in pieces; it always has for one that is alone.
    fn has_room(&self, bytes: usize) -> bool {
        let (begun, max) = (self.unfinished, self.unfinished_max);
        let within = begun.messages < max.messages && begun.bytes.saturating_add(bytes as u64) <= max.bytes;
        within || begun.messages == 0
    }

    /// Removes the first message of a queue, and puts the rest back.
    fn finish(&mut self, mut queue: ServerQueue, bytes_max: usize) {
        let begun = queue.begun.take().is_some();
        if let Some(message) = queue.messages.pop_front() {
            self.messages -= 1;
            self.bytes -= message.cost_bytes();
            if begun {
                self.unfinished.messages -= 1;
                self.unfinished.bytes -= message.body.len() as u64;
            }
        }
        queue.is_next = false;
        if !queue.messages.is_empty() {
            self.put_back(queue, bytes_max);
        }
    }

    /// Puts a queue behind the others once it has sent a piece's worth of bytes: small messages have a turn together.
    fn put_back(&mut self, queue: ServerQueue, bytes_max: usize) {
        if self.turn_bytes < bytes_max {
            self.queues.push_front(queue);
        } else {
            self.turn_bytes = 0;
            self.queues.push_back(queue);
        }
    }

    /// Removes and returns the messages that `drops` selects, except one that is partly sent.
    pub(super) fn remove(&mut self, mut drops: impl FnMut(&Message) -> bool) -> Vec<Message> {
        let mut dropped = Vec::new();
        for queue in &mut self.queues {
            let (mut has_begun, mut kept) = (queue.begun.is_some(), VecDeque::new());
            for message in queue.messages.drain(..) {
                if std::mem::take(&mut has_begun) || !drops(&message) {
                    kept.push_back(message);
                } else {
                    queue.is_next &= !kept.is_empty();
                    dropped.push(message);
                }
            }
            queue.messages = kept;
        }
        self.queues.retain(|queue| !queue.messages.is_empty());
        self.messages -= dropped.len();
        self.bytes -= dropped.iter().map(Message::cost_bytes).sum::<usize>();
        dropped
    }

    /// When the oldest unstarted cast was queued, if there is one.
    pub(super) fn oldest_cast(&self) -> Option<Instant> {
        let waits = |queue: &ServerQueue| {
            let begun = usize::from(queue.begun.is_some());
            queue.messages.iter().skip(begun).find(|message| message.is_cast())?.offline_since
        };
        self.queues.iter().filter_map(waits).min()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Message> {
        self.queues.iter().flat_map(|queue| &queue.messages)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Message> {
        self.queues.iter_mut().flat_map(|queue| &mut queue.messages)
    }

    /// The first message of each queue.
    pub(super) fn firsts(&self) -> impl Iterator<Item = &Message> {
        self.queues.iter().filter_map(|queue| queue.messages.front())
    }
}

impl ServerQueue {
    /// The next piece of the first message.
    fn piece(&mut self, cast_id: u64, bytes_max: usize, now: Instant) -> Option<Piece> {
        let message = self.messages.front()?;
        let (kind, id, mut flags, head) = message.head(now);
        let id = if message.is_cast() { cast_id } else { id };
        let is_first = self.begun.is_none();
        let begun = self.begun.get_or_insert(Begun { sent_bytes: 0, id });
        let start = begun.sent_bytes;
        begun.sent_bytes = message.body.len().min(start + bytes_max);
        if begun.sent_bytes == message.body.len() {
            flags = flags.with(Flags::LAST);
        }
        if is_first {
            flags = flags.with(Flags::FIRST);
        } else if message.is_reply() {
            flags = flags.with(Flags::REPLY);
        }
        let first = is_first.then(|| Envelope { server: message.server().cloned(), head });
        let kind = if is_first { kind } else { Kind::Chunk };
        Some(Piece { kind, flags, first, id: begun.id, body: message.body.slice(start..begun.sent_bytes) })
    }
}

/// What one frame carries of a large message: a record, less the longest head. Multiples of a page would make the peer copy each piece
/// to where it came from, a few bytes and some pages aside, which is up to ten times as slow on some processors.
pub(super) const PIECE_BYTES_MAX: usize = 64_380;
/// Casts sent in pieces are numbered from here, calls from below, so the two do not meet at the receiver.
const CAST_IDS: u64 = 1 << 63;
