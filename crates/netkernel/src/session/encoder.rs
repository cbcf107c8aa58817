//! Records out: frames gathered into as few records as they fit, sealed in place, written at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::BufMut;
use netcore::ServerName;
use netcore::internal::{Patience, Signal, encode_reason};
use thiserror::Error;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;

use super::records::HEADER_BYTES;
use crate::link::{Batch, Control, Message, Piece, side};
use crate::proto::frame::{self, Flags, Head, Kind};
use crate::proto::interning::{Interned, Lookup};
use crate::proto::varint;
use crate::security::{RecordError, Seal, SessionKeys};

/// Gathers frames and writes them as sealed records. After an error it is of no further use.
pub(crate) struct Encoder {
    write: Box<dyn AsyncWrite + Send + Unpin>,
    seal: Box<dyn Seal>,
    interned: Interned,
    /// The server of the last message: the next is likely for it, too.
    last: Option<(ServerName, u64)>,
    buffer: Vec<u8>,
    /// How many of the buffer's first bytes are not to be written.
    lead_bytes: usize,
    /// Where the record that is being filled begins.
    record: Option<usize>,
    keys: Option<Arc<SessionKeys>>,
    patience: Patience,
}

/// Why records could not be written.
#[derive(Debug, Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("writing to the connection timed out")]
    Stalled,
}

impl Encoder {
    pub(crate) fn new(
        write: Box<dyn AsyncWrite + Send + Unpin>,
        seal: Box<dyn Seal>,
        keys: Option<Arc<SessionKeys>>,
    ) -> Self {
        Self {
            write,
            seal,
            interned: Interned::default(),
            last: None,
            buffer: Vec::new(),
            lead_bytes: 0,
            record: None,
            keys,
            patience: Patience::default(),
        }
    }

    /// Appends what a batch holds, and says how many messages begin in it.
    pub(super) fn batch(&mut self, batch: &mut Batch, now: Instant) -> Result<usize, RecordError> {
        let whole = batch.ahead.len() + batch.messages.len();
        let begun = batch.bulk.iter().filter(|piece| piece.first.is_some()).count();
        if !batch.bulk.is_empty() {
            self.lead();
        }
        for control in batch.control.drain(..) {
            self.control(control)?;
        }
        for message in batch.ahead.drain(..) {
            self.message(&message, now)?;
        }
        for message in batch.messages.drain(..) {
            self.message(&message, now)?;
        }
        for piece in batch.bulk.drain(..) {
            self.piece(piece)?;
        }
        if let Some(milestone) = batch.milestone.take() {
            self.control(Control::Ping(milestone))?;
        }
        Ok(whole + begun)
    }

    /// Says that large bodies will be appended. Those begin at a page, nearly, and so does the buffer; a copy between two
    /// addresses of which the second lies some bytes after the first, multiples of a page aside, takes up to ten times as
    /// long on some processors (measured: 3 instead of 30 GB/s). So they are kept half a page apart.
    fn lead(&mut self) {
        if self.buffer.is_empty() {
            self.buffer.put_bytes(0, LEAD_BYTES);
            self.lead_bytes = LEAD_BYTES;
        }
    }

    fn control(&mut self, control: Control) -> Result<(), RecordError> {
        let (kind, id) = match control {
            Control::Ping(id) => (Kind::Ping, id),
            Control::Pong(id) => (Kind::Pong, id),
            Control::Cancel(id) => (Kind::Cancel, id),
            Control::Credit(grant) => {
                return self.frame(Kind::Credit, Flags::default(), 0, None, &grant.encode());
            }
            Control::Stream(id, signal) => {
                let (kind, body) = match signal {
                    Signal::Window(bytes) => {
                        let mut body = Vec::new();
                        varint::put(&mut body, bytes);
                        (Kind::Window, body)
                    }
                    Signal::Abort(reason) => (Kind::Abort, encode_reason(&reason)),
                };
                return self.frame(kind, side(id), id.call, None, &body);
            }
            Control::Keys => {
                let proofs = self.keys.as_ref().map_or_default(|keys| keys.proofs());
                return self.frame(Kind::Keys, Flags::default(), 0, None, &proofs);
            }
            Control::Refuse(id, refusal) => {
                let body = refusal.to_bytes();
                let head = Head { total_bytes: body.len() as u64, ..Head::default() };
                return self.frame(Kind::Reply, Flags::WHOLE.with(Flags::REFUSED), id, Some(&head), &body);
            }
        };
        self.frame(kind, Flags::default(), id, None, &[])
    }

    /// Appends a message that fits one frame.
    fn message(&mut self, message: &Message, now: Instant) -> Result<(), RecordError> {
        let (kind, id, flags, mut head) = message.head(now);
        if let Some(server) = message.server() {
            head.destination = self.destination(server)?;
        }
        self.frame(kind, Flags::WHOLE.with(flags), id, Some(&head), &message.body)
    }

    /// Appends a part of a large message, or of a stream.
    fn piece(&mut self, piece: Piece) -> Result<(), RecordError> {
        let Piece { kind, flags, first, id, body } = piece;
        let Some(first) = first else { return self.frame(kind, flags, id, None, &body) };
        let destination = first.server.map_or(Ok(0), |server| self.destination(&server))?;
        let head = Head { destination, ..first.head };
        self.frame(kind, flags, id, Some(&head), &body)
    }

    /// Appends a frame.
    pub(crate) fn frame(
        &mut self,
        kind: Kind,
        flags: Flags,
        id: u64,
        head: Option<&Head>,
        body: &[u8],
    ) -> Result<(), RecordError> {
        self.make_room(body.len() + frame::overhead_bytes_max(head))?;
        frame::put(&mut self.buffer, kind, flags, id, head, body);
        Ok(())
    }

    /// Appends bytes that are no frame, as a record of their own.
    pub(crate) fn plain(&mut self, bytes: &[u8]) -> Result<(), RecordError> {
        self.seal_record()?;
        self.make_room(bytes.len())?;
        self.buffer.put_slice(bytes);
        self.seal_record()
    }

    /// Seals and writes all that was appended, and says how many bytes that were. A connection that takes nothing for as long as
    /// `stall` is an error; one that takes little at a time is slow, not stalled. Not cancel safe.
    pub(crate) async fn write(&mut self, stall: Duration) -> Result<usize, WriteError> {
        self.seal_record()?;
        let (begin, mut done) = (self.lead_bytes, self.lead_bytes);
        while done < self.buffer.len() {
            let write = self.write.write(&self.buffer[done..]);
            match self.patience.within(stall, write).await {
                Some(Ok(0)) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                Some(written) => done += written?,
                None => return Err(WriteError::Stalled),
            }
        }
        self.patience.within(stall, self.write.flush()).await.ok_or(WriteError::Stalled)??;
        self.buffer.clear();
        self.lead_bytes = 0;
        Ok(done - begin)
    }

    /// Whether its buffer has grown beyond what an idle session keeps.
    pub(super) fn is_roomy(&self) -> bool {
        self.buffer.capacity() > BUFFER_BYTES_KEPT
    }

    /// Gives back what an idle session does not keep.
    pub(super) fn shrink(&mut self) {
        self.buffer.shrink_to(BUFFER_BYTES_KEPT);
    }

    /// Tells the transport that nothing follows.
    pub(super) async fn shutdown(&mut self) {
        // The peer has our GOAWAY already; a transport that cannot close its half tells it nothing new.
        let _closed = self.write.shutdown().await;
    }

    fn destination(&mut self, server: &ServerName) -> Result<u64, RecordError> {
        if let Some((last, id)) = &self.last
            && last == server
        {
            return Ok(*id);
        }
        let id = match self.interned.lookup(server) {
            Lookup::Known(id) => id,
            Lookup::New(id) => {
                self.frame(Kind::Define, Flags::default(), id, None, server.as_str().as_bytes())?;
                id
            }
        };
        self.last = Some((server.clone(), id));
        Ok(id)
    }

    /// Begins a record, or a next one if this many bytes do not fit the present one.
    fn make_room(&mut self, bytes: usize) -> Result<(), RecordError> {
        if let Some(start) = self.record {
            if self.buffer.len() - start - HEADER_BYTES + bytes <= PLAIN_BYTES_MAX {
                return Ok(());
            }
            self.seal_record()?;
        }
        self.record = Some(self.buffer.len());
        self.buffer.put_bytes(0, HEADER_BYTES);
        Ok(())
    }

    fn seal_record(&mut self) -> Result<(), RecordError> {
        let Some(start) = self.record.take() else { return Ok(()) };
        let plain = start + HEADER_BYTES;
        let sealed_bytes = self.buffer.len() - plain + self.seal.overhead_bytes();
        let header = u16::try_from(sealed_bytes).map_err(|_| RecordError)?.to_be_bytes();
        self.buffer[start..plain].copy_from_slice(&header);
        self.seal.seal(header, &mut self.buffer, plain)
    }
}

/// The most plaintext one record holds, so that its sealed length fits 16 bits.
const PLAIN_BYTES_MAX: usize = 65_000;
/// Half a page.
const LEAD_BYTES: usize = 2_048;
/// What an idle session keeps of its buffer.
const BUFFER_BYTES_KEPT: usize = 4 * 1_024;
