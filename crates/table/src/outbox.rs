//! Sends the casts and replies of a table's driver, which never waits. A task sends each message that cannot go immediately.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netcore::{Net, NodeId, Responder, SendError};
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::parts::{KEPT_BYTES_MAX, Parts};
use crate::proto::Message;
use crate::raw::Raw;
use crate::wire::{Cast, enclose};

pub(crate) struct Outbox {
    raw: Arc<Raw>,
    /// Messages that are sent in parts, or wait for capacity in the queue to their node.
    late: JoinSet<()>,
    /// The remaining budget for delayed messages, in KiB.
    room: Arc<Semaphore>,
}

/// A node that waits for a reply. It may be this node.
pub(crate) struct Caller {
    pub(crate) node: NodeId,
    pub(crate) responder: Responder,
}

impl Outbox {
    pub(crate) fn new(raw: Arc<Raw>) -> Self {
        Self { raw, late: JoinSet::new(), room: Arc::new(Semaphore::new(KEPT_BYTES_MAX >> 10)) }
    }

    /// A message that cannot be sent is dropped. Anti-entropy repairs the replicas when the nodes reconnect.
    pub(crate) fn cast(&mut self, to: NodeId, message: Message) {
        let Some(net) = self.raw.system.net() else { return };
        let (table, server, mut body) = (&self.raw.name, self.raw.server(), enclose(&Cast(message)));
        if Parts::fits(&body) {
            body = match net.try_cast(&to, &server, body) {
                Ok(()) => return,
                // One batch of large values fills the queue. The machine does not retry, so a write would have an unknown
                // outcome.
                Err(SendError::Busy { body, .. }) => body,
                Err(SendError::TooLarge { bytes, max, .. }) => {
                    return tracing::error!(table, node = %to, bytes, max, "a message about a table is too large");
                }
                Err(error) => {
                    return tracing::debug!(
                        table,
                        error = error.to_string(),
                        "a message about a table is lost"
                    );
                }
            };
        }
        self.send_later(Arc::clone(net), to, body, None);
    }

    /// If a reply cannot be sent, its call fails without a reply.
    pub(crate) fn reply(&mut self, Caller { node, responder }: Caller, value: &impl Serialize) {
        let body = enclose(value);
        match self.raw.system.net().filter(|_| !Parts::fits(&body) && node != *self.raw.system.node()) {
            Some(net) => self.send_later(Arc::clone(net), node, body, Some(responder)),
            None => responder.reply(body),
        }
    }

    /// Sends a reply, or without a responder a cast.
    fn send_later(&mut self, net: Arc<dyn Net>, to: NodeId, body: Bytes, responder: Option<Responder>) {
        while self.late.try_join_next().is_some() {}
        let (table, bytes) = (&self.raw.name, body.len());
        if bytes >= KEPT_BYTES_MAX {
            return tracing::error!(table, node = %to, bytes, "a key has too many concurrent values to be sent");
        }
        let kib = u32::try_from(bytes / 1_024 + 1).unwrap_or(u32::MAX);
        let Ok(room) = Arc::clone(&self.room).try_acquire_many_owned(kib) else {
            return tracing::debug!(table, node = %to, "send queue full: a message is lost");
        };
        let (raw, server) = (Arc::clone(&self.raw), self.raw.server());
        let within = responder.as_ref().map_or(LATE_MAX, Responder::remaining);
        self.late.spawn(async move {
            let _room = room;
            match (
                raw.parts.send_ahead(&*net, (&to, &server), body, Instant::now() + within).await,
                responder,
            ) {
                (Ok(body), Some(responder)) => responder.reply(body),
                (Ok(body), None) => drop(net.cast(&to, &server, body, LATE_MAX).await),
                (Err(error), _) => {
                    tracing::debug!(table = raw.name, error = error.to_string(), "a large message is lost");
                }
            }
        });
    }
}

/// No request waits longer for an answer.
const LATE_MAX: Duration = Duration::from_secs(4);
