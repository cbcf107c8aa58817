//! One end of a byte stream: what may be sent, what may come, and how each of the two directions ends.
//!
//! ```text
//! caller                                       callee
//!   │── CALL, which takes a stream ─────────────▶│
//!   │◀──────────────── REPLY, which opens it ────│    sends nothing more of it yet
//!   │── WINDOW, DATA … ─────────────────────────▶│    now it may send as well
//!   │◀───────────────────────── DATA, WINDOW … ──│
//!   │── DATA, the last ─────────────────────────▶│    the other direction goes on
//!   │◀──────────────────────── DATA, the last ───│    over
//! ```
//!
//! ABORT, from either end, ends both directions at once, but for one that has come to its end.

use bytes::Bytes;

use super::chunks::Chunks;
use crate::error::StreamError;

/// One end. It is driven by the application, and by the frames of the other end.
#[derive(Debug)]
pub struct Stream {
    /// The other end has the stream, too. Nothing is sent before: control frames would overtake the reply that opens it.
    is_met: bool,
    outgoing: Chunks,
    outgoing_end: End,
    /// The remaining send window. The last piece may exceed it.
    credit: i64,
    incoming: Chunks,
    is_incoming_over: bool,
    /// The other end's credit.
    expected: i64,
    /// The receive window.
    window: u64,
    /// Bytes that were read here, and that the other end has no credit for yet.
    taken: u64,
    /// The other end must be notified that the application is still reading.
    reads_on: bool,
    /// Why the stream broke.
    fault: Option<StreamError>,
    /// The error to report to the other end.
    farewell: Option<StreamError>,
    /// The application has released the stream.
    is_released: bool,
}

/// The closing state of a direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum End {
    Open,
    /// The end is sent after the queued data.
    Asked,
    Sent,
}

/// Bytes for the other end.
#[derive(Debug)]
pub struct Part {
    /// It may be empty at the end.
    pub body: Bytes,
    /// This direction ends with it.
    pub is_last: bool,
}

/// A signal from the other end.
#[derive(Debug)]
pub enum Came {
    /// Data.
    Part(Part),
    /// Flow control, or an abort.
    Signal(Signal),
}

/// A signal to the other end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Signal {
    /// So many bytes more may be sent.
    Window(u64),
    /// Both directions have failed.
    Abort(StreamError),
}

impl Stream {
    /// The end of the caller, which has read the reply.
    pub fn of_caller() -> Self {
        // The first WINDOW tells the callee that the caller has the stream.
        Self { is_met: true, credit: WINDOW_BYTES as i64, expected: 0, window: 0, ..Self::of_callee() }
    }

    /// The end of the callee, which gives the reply.
    pub fn of_callee() -> Self {
        Self {
            is_met: false,
            outgoing: Chunks::default(),
            outgoing_end: End::Open,
            credit: 0,
            incoming: Chunks::default(),
            is_incoming_over: false,
            expected: WINDOW_BYTES as i64,
            window: WINDOW_BYTES,
            taken: 0,
            reads_on: false,
            fault: None,
            farewell: None,
            is_released: false,
        }
    }

    /// The next bytes that have come, empty at their end; `None` if none have.
    pub fn read(&mut self) -> Option<Result<Bytes, StreamError>> {
        if let Some(chunk) = self.incoming.pop(usize::MAX) {
            self.taken += chunk.len() as u64;
            return Some(Ok(chunk));
        }
        if self.is_incoming_over {
            return Some(Ok(Bytes::new()));
        }
        self.fault.clone().map(Err)
    }

    /// Records that the application is still reading, so that a waiting writer does not time out.
    pub fn reads_on(&mut self) {
        self.reads_on = true;
    }

    /// Whether `read` has something to say.
    pub fn is_readable(&self) -> bool {
        !self.incoming.is_empty() || self.is_incoming_over || self.fault.is_some()
    }

    /// Whether bytes may be written; `None` while too many wait.
    pub fn may_write(&self) -> Option<Result<(), StreamError>> {
        match &self.fault {
            Some(fault) => Some(Err(fault.clone())),
            None if self.outgoing_end != End::Open => Some(Err(StreamError::Finished)),
            None => (self.outgoing.bytes() < OUTGOING_BYTES_MAX).then_some(Ok(())),
        }
    }

    /// Whether so little waits that it is worth while to write more.
    pub fn wants_bytes(&self) -> bool {
        self.fault.is_some() || self.outgoing.bytes() <= OUTGOING_BYTES_MAX / 2
    }

    /// Sends bytes after those that wait, if the stream still takes any.
    pub fn write(&mut self, chunk: Bytes) {
        if self.fault.is_none() && self.outgoing_end == End::Open {
            self.outgoing.push(chunk);
        }
    }

    /// Nothing more will be written.
    pub fn finish(&mut self) -> Result<(), StreamError> {
        if self.outgoing_end == End::Open {
            self.fault.clone().map_or(Ok(()), Err)?;
            self.outgoing_end = End::Asked;
        }
        Ok(())
    }

    /// Ends both directions, unless they have ended, and tells the other end why.
    pub fn abort(&mut self, reason: StreamError) {
        if self.fail(reason.clone()) {
            self.farewell = Some(reason);
        }
    }

    /// Releases the stream. Data that was completely written is still sent.
    pub fn release(&mut self) {
        self.is_released = true;
        self.incoming.clear();
        if self.outgoing_end != End::Asked {
            self.abort(StreamError::Dropped);
        }
    }

    /// Whether the application has released the stream.
    #[inline]
    pub fn is_released(&self) -> bool {
        self.is_released
    }

    /// The other end does not read what is left to send, or has not even begun.
    pub fn give_up(&mut self) {
        self.abort(StreamError::Idle);
        if !self.is_met {
            self.farewell = None;
        }
    }

    /// The session has ended.
    pub fn lost(&mut self) {
        self.fail(StreamError::LinkDown);
        self.farewell = None;
    }

    /// Whether nothing is left to do for a stream that was let go of.
    #[inline]
    pub fn is_over(&self) -> bool {
        let is_sent = self.fault.is_some() || self.outgoing_end == End::Sent;
        self.is_released && self.farewell.is_none() && is_sent
    }

    /// Whether there is a part to send.
    #[inline]
    pub fn has_part(&self) -> bool {
        let is_due = if self.outgoing.is_empty() { self.outgoing_end == End::Asked } else { self.credit > 0 };
        self.is_met && self.fault.is_none() && is_due
    }

    /// The next bytes for the other end, so many at most.
    pub fn part(&mut self, bytes_max: usize) -> Option<Part> {
        if !self.has_part() {
            return None;
        }
        let body = self.outgoing.pop(bytes_max).unwrap_or_default();
        self.credit -= body.len() as i64;
        let is_last = self.outgoing_end == End::Asked && self.outgoing.is_empty();
        if is_last {
            self.outgoing_end = End::Sent;
            if self.is_released {
                self.abort(StreamError::Dropped);
            }
        }
        Some(Part { body, is_last })
    }

    /// The next signal for the other end. If the application keeps up, the window grows out of `spare_bytes`.
    pub fn signal(&mut self, spare_bytes: &mut u64) -> Option<Signal> {
        if !self.is_met {
            return None;
        }
        if let Some(reason) = self.farewell.take() {
            return Some(Signal::Abort(reason));
        }
        if self.fault.is_some() || self.is_incoming_over || self.is_released {
            return None;
        }
        let (keeps_up, reads_on) = (self.taken >= self.window / 2, std::mem::take(&mut self.reads_on));
        if !(keeps_up || reads_on) {
            return None;
        }
        let mut bytes = std::mem::take(&mut self.taken);
        if self.window == 0 {
            self.window = WINDOW_BYTES;
            bytes = WINDOW_BYTES;
        } else if keeps_up
            && self.incoming.is_empty()
            && self.window < WINDOW_BYTES_MAX
            && *spare_bytes >= self.window
        {
            *spare_bytes -= self.window;
            bytes += self.window;
            self.window *= 2;
        }
        self.expected += bytes as i64;
        Some(Signal::Window(bytes))
    }

    /// How many pieces wait for the application.
    #[inline]
    pub fn unread_pieces(&self) -> usize {
        self.incoming.pieces()
    }

    /// By how much the window has grown.
    #[inline]
    pub fn grown_bytes(&self) -> u64 {
        self.window.saturating_sub(WINDOW_BYTES)
    }

    /// The other end has sent bytes. One that sends more than it may, or anything after its last, has its stream aborted.
    pub fn came(&mut self, body: Bytes, is_last: bool) {
        self.is_met = true;
        if self.fault.is_some() {
            return;
        }
        if self.is_incoming_over || (self.expected <= 0 && !body.is_empty()) {
            return self.abort(StreamError::Protocol);
        }
        self.expected -= body.len() as i64;
        self.is_incoming_over = is_last;
        if !self.is_released {
            self.incoming.push(body);
        }
    }

    /// Handles a signal from the other end.
    pub fn told(&mut self, signal: Signal) {
        self.is_met = true;
        match signal {
            Signal::Window(bytes) => {
                self.credit = self.credit.saturating_add(i64::try_from(bytes).unwrap_or(i64::MAX));
            }
            Signal::Abort(reason) => {
                self.fail(reason);
                self.farewell = None;
            }
        }
    }

    /// Ends what has not ended. False if nothing was left to end.
    fn fail(&mut self, fault: StreamError) -> bool {
        let is_complete = self.outgoing_end == End::Sent && self.is_incoming_over;
        if self.fault.is_some() || is_complete {
            return false;
        }
        self.outgoing.clear();
        if !self.is_incoming_over {
            self.incoming.clear();
        }
        self.fault = Some(fault);
        true
    }

    /// The bytes that it keeps.
    pub fn held_bytes(&self) -> usize {
        self.incoming.bytes() + self.outgoing.bytes()
    }
}

/// The body of an ABORT: a code, and for that of an application its words.
pub fn encode_reason(reason: &StreamError) -> Vec<u8> {
    match reason {
        StreamError::Aborted { reason } => {
            let words = reason.as_bytes();
            [&[ABORTED], &words[..words.len().min(REASON_BYTES_MAX)]].concat()
        }
        StreamError::Idle => vec![IDLE],
        StreamError::Protocol => vec![PROTOCOL],
        _ => vec![DROPPED],
    }
}

/// Why the other end aborted a stream. A code of a later version reads as `Dropped`.
pub fn decode_reason(body: &[u8]) -> StreamError {
    match body {
        [ABORTED, words @ ..] => {
            let words = &words[..words.len().min(REASON_BYTES_MAX)];
            let reason = String::from_utf8_lossy(words).replace(char::is_control, " ");
            StreamError::Aborted { reason }
        }
        [IDLE, ..] => StreamError::Idle,
        [PROTOCOL, ..] => StreamError::Protocol,
        _ => StreamError::Dropped,
    }
}

const ABORTED: u8 = 0;
const DROPPED: u8 = 1;
const IDLE: u8 = 2;
const PROTOCOL: u8 = 3;
/// Longer reasons are cut.
const REASON_BYTES_MAX: usize = 1_024;

/// The initial receive window of a stream. Both ends of a session rely on it.
const WINDOW_BYTES: u64 = 64 * 1_024;
/// Fills a link of 40 ms and 800 Mbit/s.
const WINDOW_BYTES_MAX: u64 = 4 << 20;
/// The output buffer's size: two batches of a session's writer.
const OUTGOING_BYTES_MAX: usize = 256 * 1_024;
