//! The application's handle to a byte stream.

mod entry;
mod pair;

use std::fmt;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use tokio::io::{AsyncBufRead, AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

pub use entry::Entry;
use entry::Polled;

use crate::call::WAIT_MAX;
use crate::error::StreamError;
use crate::patience::Patience;

/// Bytes in both directions between a caller and a server, from [`Net::open`](crate::Net::open) and
/// [`Responder::open`](crate::Responder::open).
///
/// Use it like a socket: write with `tokio::io::copy`, and close one direction with `shutdown`. Its errors are
/// [`StreamError`]s. A read returns end of file only if the other end shut down. A broken stream is an error.
///
/// A stream ends with its session, and is not resumed. It has backpressure: the window starts at 64 KiB, and grows to 4 MiB if
/// the reader keeps up. Small messages overtake it.
///
/// `shutdown` does not confirm delivery. For that, wait for the server's answer or its end of file.
///
/// Dropping the stream aborts it, and notifies the other end. Data written before a `shutdown` is still sent.
pub struct ByteStream {
    carrier: Arc<dyn Carrier>,
    key: StreamKey,
    /// Bytes taken from the link, and not yet read by the application.
    reading: Bytes,
    /// When the other end was last to learn that this one reads.
    read_at: Instant,
    idle: Duration,
    /// Of the reader and of the writer: since when it waits.
    waits_since: [Option<Instant>; 2],
    /// Their idle timers.
    patience: [Patience; 2],
}

/// The number of a stream within its session: that of the call which opened it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId {
    /// The call was made here.
    pub is_ours: bool,
    /// The call's id.
    pub call: u64,
}

/// Identifies a stream within its link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamKey {
    /// The number of the session.
    pub session: u64,
    /// The stream within that session.
    pub id: StreamId,
}

/// A stream's carrier: a link, or a local pipe.
pub trait Carrier: Send + Sync {
    /// Changes a stream, and does what follows from that.
    fn change(&self, key: StreamKey, change: &mut dyn FnMut(&mut Entry));
}

impl ByteStream {
    /// Both ends of a local stream.
    #[must_use]
    pub fn pair() -> (Self, Self) {
        pair::pair()
    }

    #[doc(hidden)]
    pub fn new(carrier: Arc<dyn Carrier>, key: StreamKey) -> Self {
        Self {
            carrier,
            key,
            reading: Bytes::new(),
            read_at: Instant::now(),
            idle: STREAM_IDLE,
            waits_since: [None; 2],
            patience: Default::default(),
        }
    }

    /// Sets how long a read or write may wait while no byte moves in either direction. Both ends then get
    /// [`StreamError::Idle`]. Default 30 s.
    pub fn set_idle_timeout(&mut self, idle: Duration) {
        self.idle = idle.min(WAIT_MAX);
    }

    /// Aborts the stream. The other end gets up to 1 KiB of the reason as [`StreamError::Aborted`].
    pub fn abort(self, reason: impl Into<String>) {
        self.fail(StreamError::Aborted { reason: reason.into() });
    }

    /// Aborts a local stream, whose other end gets exactly this error. A [`Net`](crate::Net) that copies a stream to a connection
    /// reports [`StreamError::LinkDown`] in this way.
    pub fn abort_with(self, error: StreamError) {
        self.fail(error);
    }

    /// Returns the next chunk without copying it, or `None` at the end of the stream.
    ///
    /// # Errors
    ///
    /// Fails if the stream is broken.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: if the future is dropped, nothing was read.
    pub async fn read_chunk(&mut self) -> Result<Option<Bytes>, StreamError> {
        let chunk = poll_fn(|context| self.poll_chunk(context)).await?;
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    /// Writes bytes without copying them, once the window has capacity.
    ///
    /// # Errors
    ///
    /// Fails if the stream is broken.
    ///
    /// # Cancel safety
    ///
    /// This method is cancel safe: if the future is dropped, nothing was written.
    pub async fn write_chunk(&mut self, chunk: Bytes) -> Result<(), StreamError> {
        poll_fn(|context| self.poll_writable(context)).await?;
        self.change(|entry| entry.stream.write(chunk));
        Ok(())
    }

    /// Reads to the end of the stream, up to a byte limit.
    ///
    /// # Errors
    ///
    /// Returns [`StreamError::TooLarge`] and aborts the stream if it exceeds the limit. Also fails if the stream is broken.
    ///
    /// # Cancel safety
    ///
    /// This method is not cancel safe: dropping the future loses the bytes read so far.
    pub async fn collect(&mut self, bytes_max: usize) -> Result<Bytes, StreamError> {
        let mut all = BytesMut::new();
        while let Some(chunk) = self.read_chunk().await? {
            if all.len() + chunk.len() > bytes_max {
                let reason = format!("more than the limit of {bytes_max} bytes");
                self.fail(StreamError::Aborted { reason });
                return Err(StreamError::TooLarge { max: bytes_max });
            }
            all.extend_from_slice(&chunk);
        }
        Ok(all.freeze())
    }

    /// The next bytes, empty at the end.
    fn poll_chunk(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, StreamError>> {
        if !self.reading.is_empty() {
            return Poll::Ready(Ok(std::mem::take(&mut self.reading)));
        }
        let read = self.change(|entry| entry.poll_read(context.waker()));
        if matches!(&read, Polled::Ready(Ok(chunk)) if !chunk.is_empty()) {
            self.reads_on();
        }
        self.wait(READS, read, context)
    }

    /// Records a read. A slow reader signals its progress early, because half a window could take longer than the writer's
    /// timeout.
    fn reads_on(&mut self) {
        let now = Instant::now();
        if now.saturating_duration_since(self.read_at) >= READS_ON {
            self.read_at = now;
            self.change(|entry| entry.stream.reads_on());
        }
    }

    /// Waits until more may be written.
    fn poll_writable(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        let may_write = self.change(|entry| entry.poll_write(context.waker()));
        self.wait(WRITES, may_write, context)
    }

    /// Returns a ready result, or waits up to the idle timeout.
    fn wait<T>(
        &mut self,
        side: usize,
        found: Polled<T>,
        context: &mut Context<'_>,
    ) -> Poll<Result<T, StreamError>> {
        let moved_at = match found {
            Polled::Ready(found) => {
                self.waits_since[side] = None;
                // The other wait may have been cancelled long ago, and the new data has had no time to move.
                if let Some(since) = &mut self.waits_since[1 - side] {
                    *since = Instant::now();
                }
                return Poll::Ready(found);
            }
            Polled::Pending { since } => since,
        };
        // A pause before the wait does not count: the other end may have been waiting for this one.
        let waits_since = *self.waits_since[side].get_or_insert_with(Instant::now);
        let until = moved_at.max(waits_since) + self.idle;
        ready!(self.patience[side].poll(until, context));
        self.fail(StreamError::Idle);
        Poll::Ready(Err(StreamError::Idle))
    }

    fn fail(&self, reason: StreamError) {
        self.change(|entry| entry.stream.abort(reason));
    }

    fn change<T>(&self, change: impl FnOnce(&mut Entry) -> T) -> T {
        let (mut change, mut changed) = (Some(change), None);
        self.carrier.change(self.key, &mut |entry| changed = change.take().map(|change| change(entry)));
        changed.expect("a link keeps a stream for as long as the application does")
    }
}

impl AsyncBufRead for ByteStream {
    fn poll_fill_buf(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<&[u8]>> {
        let stream = self.get_mut();
        if stream.reading.is_empty() {
            stream.reading = ready!(stream.poll_chunk(context))?;
        }
        Poll::Ready(Ok(&stream.reading))
    }

    fn consume(mut self: Pin<&mut Self>, bytes: usize) {
        self.reading.advance(bytes);
        if bytes > 0 {
            self.reads_on();
        }
    }
}

impl AsyncRead for ByteStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = ready!(self.as_mut().poll_fill_buf(context))?;
        let bytes = read.len().min(buffer.remaining());
        buffer.put_slice(&read[..bytes]);
        self.consume(bytes);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ByteStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        let stream = self.get_mut();
        ready!(stream.poll_writable(context))?;
        // Copied without the link's lock.
        let chunk = Bytes::copy_from_slice(&buffer[..buffer.len().min(WRITE_BYTES_MAX)]);
        let bytes = chunk.len();
        stream.change(|entry| entry.stream.write(chunk));
        Poll::Ready(Ok(bytes))
    }

    /// Written data is sent without a flush.
    fn poll_flush(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.change(|entry| entry.stream.finish()).map_err(io::Error::from))
    }
}

impl Drop for ByteStream {
    fn drop(&mut self) {
        self.change(|entry| entry.stream.release());
    }
}

impl fmt::Debug for ByteStream {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("ByteStream").field("idle", &self.idle).finish_non_exhaustive()
    }
}

/// As long as a busy disk may take, or a server to answer.
pub const STREAM_IDLE: Duration = Duration::from_secs(30);
/// The minimum interval between a reader's keep-alives.
const READS_ON: Duration = Duration::from_secs(1);
/// The maximum bytes copied per write.
const WRITE_BYTES_MAX: usize = 64 * 1_024;
const READS: usize = 0;
const WRITES: usize = 1;
