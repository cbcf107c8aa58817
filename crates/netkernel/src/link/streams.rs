//! A link's byte streams. Their data alternates with the pieces of large messages.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use netcore::StreamError;
use netcore::internal::{Came, Entry, Part, STREAM_IDLE, Signal, Stream, StreamId, StreamKey};
use tokio::time::Instant;

use super::message::{Control, Piece};
use crate::proto::frame::{Flags, Kind};

/// The current session's streams, and earlier ones that the application has not released.
#[derive(Debug)]
pub(super) struct Streams {
    /// Counts the sessions: the peer may use a number of an earlier one.
    session: u64,
    streams: BTreeMap<StreamKey, Open>,
    /// Counts the places that are taken: for the peer's calls, and for this node's.
    places: [Arc<()>; 2],
    /// Those that have bytes to send.
    turns: VecDeque<StreamKey>,
    /// Pending control signals for them.
    signals: Vec<Control>,
    /// Pieces that wait for the application, of all streams.
    unread_pieces: usize,
    /// By how much their windows may grow, all together.
    spare_bytes: u64,
    /// Tasks to be woken when the link's lock is given back.
    woken: Vec<Waker>,
}

/// A stream in its place.
#[derive(Debug)]
struct Open {
    entry: Entry,
    /// Its share of `Streams::unread_pieces`.
    unread_pieces: usize,
    _place: Place,
}

/// Room for one stream. A call that may open one takes it, so that there is room when the reply does.
#[derive(Debug)]
pub(super) struct Place {
    _counted: Arc<()>,
}

impl Default for Streams {
    fn default() -> Self {
        Self {
            session: 0,
            streams: BTreeMap::new(),
            places: Default::default(),
            turns: VecDeque::new(),
            signals: Vec::new(),
            unread_pieces: 0,
            spare_bytes: SPARE_BYTES,
            woken: Vec::new(),
        }
    }
}

impl Streams {
    /// Reserves a stream slot for a local or remote call. Returns `None` if all are taken, or the peer is not reading its
    /// stream signals.
    pub(super) fn reserve(&self, is_ours: bool) -> Option<Place> {
        let places = &self.places[usize::from(is_ours)];
        let has_room = Arc::strong_count(places) <= STREAMS_MAX && self.signals.len() < SIGNALS_MAX;
        has_room.then(|| Place { _counted: Arc::clone(places) })
    }

    /// Whether the peer has this number in use.
    pub(super) fn has(&self, id: StreamId) -> bool {
        self.streams.contains_key(&self.key(id))
    }

    /// Opens a stream.
    pub(super) fn open(&mut self, id: StreamId, place: Place) -> StreamKey {
        let key = self.key(id);
        let stream = if id.is_ours { Stream::of_caller() } else { Stream::of_callee() };
        self.streams.insert(key, Open { entry: Entry::new(stream), unread_pieces: 0, _place: place });
        self.settle(key);
        key
    }

    /// Handles a stream that the peer opened and no caller wants.
    pub(super) fn refuse(&mut self, id: StreamId) {
        if !self.has(id) && self.signals.len() < SIGNALS_MAX {
            self.signals.push(Control::Stream(id, Signal::Abort(StreamError::Dropped)));
        }
    }

    /// Changes a stream for the application.
    pub(super) fn change(&mut self, key: StreamKey, change: &mut dyn FnMut(&mut Entry)) {
        if let Some(Open { entry, .. }) = self.streams.get_mut(&key) {
            change(entry);
            self.settle(key);
        }
    }

    /// Handles a frame for a stream. It is ignored if the stream has ended.
    pub(super) fn came(&mut self, id: StreamId, came: Came) {
        let key = self.key(id);
        let Some(Open { entry, .. }) = self.streams.get_mut(&key) else { return };
        entry.moved_at = Instant::now();
        match came {
            Came::Signal(signal) => entry.stream.told(signal),
            Came::Part(Part { body, is_last }) => {
                // A piece keeps all that was read along with it, unless it is copied.
                let is_crowded = self.unread_pieces >= UNREAD_PIECES_MAX;
                let body = if is_crowded { Bytes::copy_from_slice(&body) } else { body };
                entry.stream.came(body, is_last);
            }
        }
        self.settle(key);
    }

    /// Aborts released streams that have been idle for too long, since no task would time them out.
    pub(super) fn expire(&mut self, now: Instant) {
        let is_late = |entry: &Entry| {
            entry.stream.is_released() && now.saturating_duration_since(entry.moved_at) >= STREAM_IDLE
        };
        let late = self.streams.iter().filter(|(_, open)| is_late(&open.entry));
        for key in late.map(|(key, _)| *key).collect::<Vec<_>>() {
            self.change(key, &mut |entry| entry.stream.give_up());
        }
    }

    /// Whether any has bytes to send.
    pub(super) fn have_bytes(&self) -> bool {
        !self.turns.is_empty()
    }

    /// The next piece, of at most so many bytes.
    pub(super) fn piece(&mut self, bytes_max: usize, now: Instant) -> Option<Piece> {
        loop {
            let key = self.turns.pop_front()?;
            let Some(Open { entry, .. }) = self.streams.get_mut(&key) else { continue };
            entry.has_turn = false;
            let Some(part) = entry.stream.part(bytes_max) else { continue };
            entry.moved_at = now;
            self.settle(key);
            let last = if part.is_last { Flags::LAST } else { Flags::default() };
            let flags = last.with(side(key.id));
            return Some(Piece { kind: Kind::Data, flags, first: None, id: key.id.call, body: part.body });
        }
    }

    pub(super) fn have_signals(&self) -> bool {
        !self.signals.is_empty()
    }

    pub(super) fn take_signals(&mut self) -> impl Iterator<Item = Control> {
        self.signals.drain(..)
    }

    pub(super) fn take_woken(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.woken)
    }

    /// The session has ended, and all streams with it.
    pub(super) fn session_lost(&mut self) {
        let keys: Vec<_> = self.streams.keys().copied().filter(|key| key.session == self.session).collect();
        for key in keys {
            self.change(key, &mut |entry| entry.stream.lost());
        }
        self.session += 1;
        self.turns.clear();
        self.signals.clear();
    }

    fn key(&self, id: StreamId) -> StreamKey {
        StreamKey { session: self.session, id }
    }

    /// Does what follows from a change of a stream.
    fn settle(&mut self, key: StreamKey) {
        let Some(Open { entry, unread_pieces, .. }) = self.streams.get_mut(&key) else { return };
        self.unread_pieces -= *unread_pieces;
        *unread_pieces = entry.stream.unread_pieces();
        self.unread_pieces += *unread_pieces;
        while let Some(signal) = entry.stream.signal(&mut self.spare_bytes) {
            self.signals.push(Control::Stream(key.id, signal));
        }
        entry.wake(&mut self.woken);
        if entry.stream.has_part() && !entry.has_turn {
            entry.has_turn = true;
            self.turns.push_back(key);
        }
        if entry.stream.is_over() {
            self.spare_bytes += entry.stream.grown_bytes();
            self.streams.remove(&key);
        }
    }
}

/// Which end allocated a frame's id.
pub(crate) fn side(id: StreamId) -> Flags {
    if id.is_ours { Flags::default() } else { Flags::REPLY }
}

/// The limit per calling node, including pending calls. Each stream may buffer 64 KiB of unread data.
const STREAMS_MAX: usize = 256;
/// What they may keep beyond that, all together.
const SPARE_BYTES: u64 = 16 << 20;
/// This many pieces may each pin a read buffer of up to 256 KiB. Further ones are copied.
const UNREAD_PIECES_MAX: usize = 64;
/// Far more than a peer that reads leaves waiting.
const SIGNALS_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    /// What was read from a connection at once, of which a piece is a small part.
    struct ReadBuffer {
        _counted: Arc<()>,
    }

    impl AsRef<[u8]> for ReadBuffer {
        fn as_ref(&self) -> &[u8] {
            &[0; 16 * 1_024]
        }
    }

    #[tokio::test]
    async fn what_nobody_reads_keeps_few_read_buffers() {
        let (mut streams, buffers) = (Streams::default(), Arc::new(()));
        let ids = (0..STREAMS_MAX as u64).map(|call| StreamId { is_ours: false, call });
        let keys: Vec<_> = ids.clone().map(|id| streams.open(id, streams.reserve(false).unwrap())).collect();
        for _round in 0..4 {
            for id in ids.clone() {
                let body = Bytes::from_owner(ReadBuffer { _counted: Arc::clone(&buffers) });
                streams.came(id, Came::Part(Part { body, is_last: false }));
            }
        }
        assert_eq!(Arc::strong_count(&buffers) - 1, UNREAD_PIECES_MAX);
        let mut read_bytes = 0;
        for key in keys {
            streams.change(key, &mut |entry| {
                while let Some(Ok(chunk)) = entry.stream.read() {
                    read_bytes += chunk.len();
                }
                entry.stream.release();
            });
        }
        assert_eq!((read_bytes, streams.unread_pieces), (STREAMS_MAX * 64 * 1_024, 0));
    }
}
