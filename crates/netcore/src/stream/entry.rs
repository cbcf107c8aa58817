//! A stream and the tasks that wait for it.

use std::task::Waker;

use tokio::time::Instant;

use crate::error::StreamError;
use crate::proto::stream::Stream;

/// One end of a stream, as a link keeps it.
#[derive(Debug)]
pub struct Entry {
    /// The state of the protocol.
    pub stream: Stream,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// When something was last sent or came.
    #[doc(hidden)]
    pub moved_at: Instant,
    /// It is among those that wait for a turn to send.
    pub has_turn: bool,
}

/// What a task finds that asks a stream for something.
#[derive(Debug)]
pub(super) enum Polled<T> {
    Ready(Result<T, StreamError>),
    /// The task will be woken. Nothing has moved since this time.
    Pending {
        since: Instant,
    },
}

impl Entry {
    /// An end for which no task waits yet.
    pub fn new(stream: Stream) -> Self {
        Self { stream, reader: None, writer: None, moved_at: Instant::now(), has_turn: false }
    }

    pub(super) fn poll_read(&mut self, waker: &Waker) -> Polled<bytes::Bytes> {
        let read = self.stream.read();
        self.wait(read, waker, |entry| &mut entry.reader)
    }

    pub(super) fn poll_write(&mut self, waker: &Waker) -> Polled<()> {
        let may_write = self.stream.may_write();
        self.wait(may_write, waker, |entry| &mut entry.writer)
    }

    fn wait<T>(
        &mut self,
        found: Option<Result<T, StreamError>>,
        waker: &Waker,
        place: fn(&mut Self) -> &mut Option<Waker>,
    ) -> Polled<T> {
        match found {
            Some(found) => Polled::Ready(found),
            None => {
                *place(self) = Some(waker.clone());
                Polled::Pending { since: self.moved_at }
            }
        }
    }

    /// Adds the tasks that have something to do to those that are to be woken.
    pub fn wake(&mut self, woken: &mut Vec<Waker>) {
        if self.stream.is_readable() {
            woken.extend(self.reader.take());
        }
        if self.stream.wants_bytes() {
            woken.extend(self.writer.take());
        }
    }
}
