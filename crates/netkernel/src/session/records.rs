//! Records in: from the bytes of a connection to opened plaintext.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use netcore::HandshakeError;
use netcore::internal::Patience;
use thiserror::Error;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::Instant;

use super::REST_AFTER;
use crate::link::Heard;
use crate::security::{Open, RecordError};

/// Reads records and opens them in place.
pub(crate) struct RecordReader {
    read: Box<dyn AsyncRead + Send + Unpin>,
    open: Box<dyn Open>,
    buffer: BytesMut,
    /// How much room to make for the next read: grows while reads fill it, shrinks while they do not.
    want_bytes: usize,
    /// The buffer has more room than an idle session keeps.
    roomy: bool,
    /// The bytes read since the last yield.
    turn_bytes: usize,
    /// The next record, if it was peeked at.
    peeked: Option<(Bytes, usize)>,
    patience: Patience,
    /// When the last byte was read.
    pub(super) read_at: Instant,
    pub(crate) heard: Arc<Heard>,
}

/// Why there is no next record.
#[derive(Debug, Error)]
pub(crate) enum ReadError {
    #[error("the connection ended")]
    Ended,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Record(#[from] RecordError),
}

impl From<ReadError> for HandshakeError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Ended => Self::Closed,
            ReadError::Io(error) => Self::Io(error),
            ReadError::Record(_) => Self::Damaged,
        }
    }
}

impl RecordReader {
    pub(crate) fn new(read: Box<dyn AsyncRead + Send + Unpin>, open: Box<dyn Open>) -> Self {
        Self {
            read,
            open,
            buffer: BytesMut::new(),
            want_bytes: READ_BYTES_MIN,
            roomy: false,
            turn_bytes: 0,
            peeked: None,
            patience: Patience::default(),
            read_at: Instant::now(),
            heard: Arc::new(Heard::new()),
        }
    }

    /// Waits for the next record, and leaves it to `next`.
    pub(crate) async fn peek(&mut self) -> Result<(), ReadError> {
        self.peeked = Some(self.next().await?);
        Ok(())
    }

    /// The next record's plaintext and its size on the wire. Cancel safe: what was read stays in the buffer.
    pub(crate) async fn next(&mut self) -> Result<(Bytes, usize), ReadError> {
        if let Some(record) = self.peeked.take() {
            return Ok(record);
        }
        loop {
            if let Some(record) = self.buffered()? {
                return Ok(record);
            }
            if self.turn_bytes >= TURN_BYTES {
                self.turn_bytes = 0;
                tokio::task::yield_now().await;
            }
            // With little traffic, use up the existing buffer before allocating more.
            if self.want_bytes > READ_BYTES_MIN || self.room_bytes() < ROOM_BYTES_MIN {
                self.buffer.reserve(self.want_bytes);
            }
            let room_bytes = self.room_bytes().min(self.want_bytes);
            let bytes = self.read_some().await?;
            if bytes == 0 {
                return Err(ReadError::Ended);
            }
            self.turn_bytes += bytes;
            self.read_at = Instant::now();
            self.heard.at(self.read_at);
            self.want_bytes = if bytes >= room_bytes {
                (self.want_bytes * 2).min(READ_BYTES_MAX)
            } else {
                (self.want_bytes / 2).max(READ_BYTES_MIN).max(bytes)
            };
            self.roomy |= self.want_bytes > READ_BYTES_MIN;
        }
    }

    fn room_bytes(&self) -> usize {
        self.buffer.capacity() - self.buffer.len()
    }

    /// Reads the available bytes. The buffer is released while the connection is idle.
    async fn read_some(&mut self) -> io::Result<usize> {
        if self.roomy {
            let read = self.read.read_buf(&mut self.buffer);
            if let Some(read) = self.patience.within(REST_AFTER, read).await {
                return read;
            }
            let begun = std::mem::take(&mut self.buffer);
            (self.want_bytes, self.roomy) = (READ_BYTES_MIN, false);
            self.buffer.reserve(begun.len() + self.want_bytes);
            self.buffer.extend_from_slice(&begun);
        }
        self.read.read_buf(&mut self.buffer).await
    }

    fn buffered(&mut self) -> Result<Option<(Bytes, usize)>, RecordError> {
        let Some(&header) = self.buffer.first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let bytes = usize::from(u16::from_be_bytes(header));
        if bytes < self.open.overhead_bytes() {
            return Err(RecordError);
        }
        if self.buffer.len() < HEADER_BYTES + bytes {
            return Ok(None);
        }
        self.buffer.advance(HEADER_BYTES);
        let mut record = self.buffer.split_to(bytes);
        let plain_bytes = self.open.open(header, &mut record)?;
        record.truncate(plain_bytes);
        Ok(Some((record.freeze(), HEADER_BYTES + bytes)))
    }
}

/// The length before each record.
pub(super) const HEADER_BYTES: usize = 2;
const READ_BYTES_MIN: usize = 1_024;
const READ_BYTES_MAX: usize = 128 * 1_024;
/// Room for a record of one small message.
const ROOM_BYTES_MIN: usize = 512;
/// After this many bytes the reader yields, so that the tasks that it woke can run.
const TURN_BYTES: usize = 64 * 1_024;
