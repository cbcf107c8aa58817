//! Casts and calls over any byte stream. A frame is its length, and then postcard.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use netcore::host::catch_panic;
use netcore::{
    Call, CallError, Dispatch, DownReason, Peer, Refusal, ReplySender, SendError, ServerName, Stage,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{RETRY, lock};

#[derive(Serialize, Deserialize)]
pub(super) enum Frame {
    Cast { server: ServerName, body: Bytes },
    // Without a server it is a ping.
    Call { id: u64, server: Option<ServerName>, body: Bytes, timeout: Duration },
    Reply { id: u64, outcome: Result<Bytes, Bytes> },
    Cancel { id: u64 },
}

pub(super) struct Session {
    pub(super) peer: Arc<Peer>,
    queue: mpsc::Sender<Frame>,
    pending: Mutex<BTreeMap<u64, ReplySender>>,
    next_id: AtomicU64,
    closing: CancellationToken,
    aborted: CancellationToken,
}

impl Session {
    pub(super) fn new(peer: Arc<Peer>) -> (Arc<Self>, mpsc::Receiver<Frame>) {
        let (queue, frames) = mpsc::channel(QUEUED_MAX);
        let session = Self {
            peer,
            queue,
            pending: Mutex::default(),
            next_id: AtomicU64::new(0),
            closing: CancellationToken::new(),
            aborted: CancellationToken::new(),
        };
        (Arc::new(session), frames)
    }

    pub(super) fn cast(&self, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        self.send(Frame::Cast { server: server.clone(), body: body.clone() }, body)
    }

    pub(super) fn call(self: &Arc<Self>, server: Option<ServerName>, body: Bytes, timeout: Duration) -> Call {
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let session = Arc::clone(self);
        let (sender, call) = Call::channel(timeout, move || {
            lock(&session.pending).remove(&id);
            // If the queue is full, the deadline ends the call at the peer.
            let _full = session.queue.try_send(Frame::Cancel { id });
            Stage::Sent
        });
        lock(&self.pending).insert(id, sender);
        match self.send(Frame::Call { id, server, body: body.clone(), timeout }, body) {
            Ok(()) => call,
            Err(error) => Call::failed(CallError::unsent(error)),
        }
    }

    fn send(&self, frame: Frame, body: Bytes) -> Result<(), SendError> {
        let node = self.peer.node.id.clone();
        self.queue.try_send(frame).map_err(|error| match error {
            TrySendError::Full(_) => SendError::Busy { node, body },
            TrySendError::Closed(_) => SendError::NotConnected { node, body },
        })
    }

    pub(super) fn is_open(&self) -> bool {
        !self.closing.is_cancelled()
    }

    pub(super) fn close(&self, drain: bool) {
        self.closing.cancel();
        if !drain {
            self.aborted.cancel();
        }
    }

    /// Runs until either end closes the session.
    pub(super) async fn run(
        &self,
        pipe: impl AsyncRead + AsyncWrite,
        frames: mpsc::Receiver<Frame>,
        dispatch: &dyn Dispatch,
    ) -> DownReason {
        let (read, write) = tokio::io::split(pipe);
        let reading = pin!(self.read(read, dispatch));
        let drained_too_long = async {
            self.closing.cancelled().await;
            sleep(DRAIN_MAX).await;
        };
        let reason = tokio::select! {
            biased;
            () = self.aborted.cancelled() => DownReason::Disconnected,
            () = drained_too_long => DownReason::Stalled,
            // After a failed write, the peer's last frames are still read.
            Ok(()) = self.write(write, frames) => DownReason::Disconnected,
            _ended = catch_panic("a dispatch", reading) => DownReason::LinkLost,
        };
        // Their calls fail with `LinkDown`.
        lock(&self.pending).clear();
        reason
    }

    async fn write(
        &self,
        mut pipe: impl AsyncWrite + Unpin,
        mut frames: mpsc::Receiver<Frame>,
    ) -> io::Result<()> {
        while let Some(Some(frame)) = self.closing.run_until_cancelled(frames.recv()).await {
            write_frame(&mut pipe, &frame).await?;
        }
        frames.close();
        while let Some(frame) = frames.recv().await {
            write_frame(&mut pipe, &frame).await?;
        }
        Ok(())
    }

    async fn read(&self, mut pipe: impl AsyncRead + Unpin, dispatch: &dyn Dispatch) -> io::Result<()> {
        // Dropping a task cancels its call.
        let mut tasks = JoinSet::new();
        let mut executing: BTreeMap<u64, AbortHandle> = BTreeMap::new();
        loop {
            match read_frame(&mut pipe).await? {
                Frame::Cast { server, body } => {
                    // A full server holds up the whole pipe. netkernel avoids that with credit for each server.
                    while dispatch.cast(&self.peer, &server, body.clone()) == Err(Refusal::Overloaded) {
                        sleep(RETRY).await;
                    }
                }
                Frame::Call { id, server, body, timeout } => {
                    let call = Call::local(timeout, |responder| match server {
                        Some(server) => dispatch.call(&self.peer, &server, body, responder),
                        None => responder.reply(body),
                    });
                    executing.insert(id, tasks.spawn(answer(id, call, self.queue.clone())));
                }
                Frame::Reply { id, outcome } => {
                    if let Some(sender) = lock(&self.pending).remove(&id) {
                        sender.send(outcome.map_err(|refusal| Refusal::from_bytes(refusal).into()));
                    }
                }
                Frame::Cancel { id } => {
                    if let Some(task) = executing.remove(&id) {
                        task.abort();
                    }
                }
            }
            if tasks.len() >= EXECUTING_MAX {
                tasks.join_next().await;
                executing.retain(|_, task| !task.is_finished());
            }
        }
    }
}

async fn answer(id: u64, call: Call, queue: mpsc::Sender<Frame>) {
    let outcome = match call.await {
        Ok(body) if body.len() <= BODY_BYTES_MAX => Ok(body),
        Ok(_too_large) => Err(Refusal::NoReply.to_bytes()),
        Err(CallError::Refused(refusal)) => Err(refusal.to_bytes()),
        Err(_timed_out_at_both_ends) => return,
    };
    let _closed = queue.send(Frame::Reply { id, outcome }).await;
}

async fn write_frame(pipe: &mut (impl AsyncWrite + Unpin), frame: &Frame) -> io::Result<()> {
    let bytes = postcard::to_vec(frame).map_err(io::Error::other)?;
    pipe.write_u32(u32::try_from(bytes.len()).map_err(io::Error::other)?).await?;
    pipe.write_all(&bytes).await?;
    pipe.flush().await
}

async fn read_frame(pipe: &mut (impl AsyncRead + Unpin)) -> io::Result<Frame> {
    let length = pipe.read_u32().await? as usize;
    if length > FRAME_BYTES_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut bytes = vec![0; length];
    pipe.read_exact(&mut bytes).await?;
    postcard::from_bytes(&bytes).map_err(io::Error::other)
}

pub(super) const BODY_BYTES_MAX: usize = 4 << 20;
const FRAME_BYTES_MAX: usize = BODY_BYTES_MAX + 1_024;
/// Beyond this, senders get `Busy`.
const QUEUED_MAX: usize = 256;
/// Beyond this, the pipe is not read until a call has ended.
const EXECUTING_MAX: usize = 1_024;
const DRAIN_MAX: Duration = Duration::from_secs(5);
