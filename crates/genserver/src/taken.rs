//! Queued messages, their capacity accounting, and the server's side of the mailbox.

use std::any::Any;
use std::collections::VecDeque;
use std::sync::Arc;

use crate::envelope::Letter;

/// A queued entry.
pub(crate) struct Queued<S> {
    pub(crate) entry: Entry<S>,
    /// The capacity that it uses: one message, or a batch.
    pub(crate) room: Room,
}

pub(crate) enum Entry<S> {
    Sealed(Letter<S>),
    Call(Arc<dyn UnsealedCall<S>>),
    /// As many as its room says.
    Casts(Box<dyn UnsealedCasts<S>>),
}

/// A local call, which gets its envelope from the server.
pub(crate) trait UnsealedCall<S>: Send + Sync {
    fn seal(self: Arc<Self>) -> Letter<S>;
}

/// Local casts, which get their envelopes from the server.
pub(crate) trait UnsealedCasts<S>: Any + Send {
    fn seal_next(&mut self) -> Letter<S>;
}

/// Consecutive messages of one type. A single one needs no buffer.
pub(crate) struct Burst<M> {
    first: Option<M>,
    rest: VecDeque<M>,
}

impl<M> Burst<M> {
    pub(crate) fn of(message: M) -> Self {
        Self { first: Some(message), rest: VecDeque::new() }
    }

    pub(crate) fn push(&mut self, message: M) {
        self.rest.push_back(message);
    }

    pub(crate) fn pop(&mut self) -> Option<M> {
        self.first.take().or_else(|| self.rest.pop_front())
    }
}

impl<S: 'static> Queued<S> {
    pub(crate) fn is_burst(&self) -> bool {
        matches!(self.entry, Entry::Casts(_)) && self.room.messages > 1
    }

    /// Splits off the first of several local casts.
    fn split(&mut self) -> Option<Letter<S>> {
        match &mut self.entry {
            Entry::Casts(casts) if self.room.messages > 1 => {
                self.room.messages -= 1;
                Some(casts.seal_next())
            }
            _ => None,
        }
    }

    /// The letter of an entry that cannot be split.
    fn seal(self) -> Letter<S> {
        match self.entry {
            Entry::Sealed(letter) => letter,
            Entry::Call(call) => call.seal(),
            Entry::Casts(mut casts) => casts.seal_next(),
        }
    }
}

/// A number of messages, and of bytes they hold on to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Room {
    pub(crate) messages: usize,
    /// Below zero by less than one message.
    pub(crate) bytes: i64,
}

impl Room {
    /// Takes room for one message, if there is any. One that holds `bytes` is accepted while any are left, so that no
    /// message is too large for an empty mailbox.
    pub(crate) fn take(&mut self, bytes: i64) -> bool {
        let any = self.has_any(bytes);
        if any {
            self.messages -= 1;
            self.bytes -= bytes;
        }
        any
    }

    pub(crate) fn has_any(&self, bytes: i64) -> bool {
        self.messages > 0 && (bytes == 0 || self.bytes > 0)
    }
}

/// External requests to the server.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Signals {
    pub(crate) paused: bool,
    pub(crate) stop: Option<Urgency>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Urgency {
    Graceful,
    Now,
}

impl Signals {
    /// Whether the server may start ordinary messages. A stopping server drains, even if paused.
    pub(crate) fn may_take(self, ready: bool) -> bool {
        (ready && !self.paused) || self.stop.is_some()
    }
}

/// The server's side: messages taken from the mailbox and not yet started.
pub(crate) struct Taken<S> {
    pub(crate) system: VecDeque<Letter<S>>,
    pub(crate) batch: VecDeque<Queued<S>>,
    /// Several had come since it last looked.
    pub(crate) crowded: bool,
    pub(crate) begun: Room,
    /// The capacity that the current letter still holds.
    rest: Room,
    pub(crate) signals: Signals,
}

impl<S: 'static> Taken<S> {
    pub(crate) fn new() -> Self {
        Self {
            system: VecDeque::new(),
            batch: VecDeque::new(),
            crowded: false,
            begun: Room::default(),
            rest: Room::default(),
            signals: Signals::default(),
        }
    }

    /// The next message. System messages come first.
    pub(crate) fn pop(&mut self, ready: bool) -> Option<Letter<S>> {
        if let Some(letter) = self.system.pop_front() {
            return Some(letter);
        }
        if !self.signals.may_take(ready) {
            return None;
        }
        let split = self.batch.front_mut()?.split();
        self.begun.messages += 1;
        if split.is_some() {
            return split;
        }
        let queued = self.batch.pop_front()?;
        let room = queued.room;
        if room.messages > 1 {
            // They are kept together, and so are their bytes.
            self.rest = Room { messages: room.messages - 1, ..room };
        } else {
            self.begun.bytes += room.bytes;
        }
        Some(queued.seal())
    }

    /// Takes back the letter that was popped last, if it holds more messages: they are next.
    pub(crate) fn put_back(&mut self, letter: Letter<S>) {
        let room = std::mem::take(&mut self.rest);
        if room.messages > 0 {
            self.batch.push_front(Queued { entry: Entry::Sealed(letter), room });
        }
    }

    /// Whether to look into the mailbox before going on.
    pub(crate) fn is_due(&self, ready: bool) -> bool {
        !self.is_ready(ready) || self.begun.messages >= RELEASE_EVERY
    }

    pub(crate) fn is_ready(&self, ready: bool) -> bool {
        !self.system.is_empty() || (!self.batch.is_empty() && self.signals.may_take(ready))
    }

    /// Whether an ordinary message has not begun.
    pub(crate) fn has_messages(&self) -> bool {
        !self.batch.is_empty() || self.rest.messages > 0
    }

    /// Everything not begun, to be refused.
    ///
    /// Iterator adapters would be compiled for each type of server, at about 100 functions.
    pub(crate) fn drain(&mut self) -> Vec<Letter<S>> {
        let mut letters = Vec::new();
        while let Some(letter) = self.system.pop_front() {
            letters.push(letter);
        }
        while let Some(mut queued) = self.batch.pop_front() {
            while let Some(letter) = queued.split() {
                letters.push(letter);
            }
            letters.push(queued.seal());
        }
        letters
    }
}

/// How many messages may begin before their room is given back: rare enough to keep the server off the lock, often
/// enough that senders hardly wait for it.
const RELEASE_EVERY: usize = 64;
