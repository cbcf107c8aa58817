//! The inputs of a table's driver, and where their answers go.

use std::sync::Arc;

use bytes::Bytes;
use netcore::{NodeId, Refusal};
use tokio::sync::{OwnedSemaphorePermit, oneshot};

use crate::health::Health;
use crate::outbox::Caller;
use crate::proto::{Failure, Request, Stage};
use crate::raw::Outcome;

/// An input of the driver. A message has the generation of the table that it was addressed to.
pub(crate) enum Event {
    /// A request of this node's program.
    Request(Request, Stage, oneshot::Sender<Outcome>),
    /// Another node's machine has sent a message.
    Cast { from: NodeId, generation: u64, body: Bytes, _room: OwnedSemaphorePermit },
    /// A call from another node, or from this one.
    Call { caller: Caller, generation: u64, body: Bytes, _room: Option<OwnedSemaphorePermit> },
    /// A local query for the state of this node's replicas.
    Status(oneshot::Sender<Health>),
}

impl Event {
    /// Whether it was sent to a table that has been dropped since.
    pub(super) fn is_before(&self, current: u64) -> bool {
        matches!(self, Self::Cast { generation, .. } | Self::Call { generation, .. } if *generation < current)
    }

    /// Answers that nothing was executed.
    pub(crate) fn reject(self) {
        match self {
            Self::Request(_, _, reply) => drop(reply.send(Err(Failure::Starting))),
            Self::Call { caller, .. } => caller.responder.refuse(Refusal::NoProc),
            Self::Cast { .. } | Self::Status(_) => {}
        }
    }
}

/// Where the answer to a request goes.
pub(super) enum Reply {
    Local(oneshot::Sender<Outcome>),
    Remote(Caller),
}

/// A request that the machine is answering.
pub(crate) struct Pending {
    pub(super) reply: Reply,
    /// Its reference count is the number of pending requests.
    pub(super) _one: Arc<()>,
}

impl Pending {
    /// Exact for a local caller. A remote caller may have stopped waiting without its cancellation having arrived.
    pub(super) fn is_awaited(&self) -> bool {
        match &self.reply {
            Reply::Local(reply) => !reply.is_closed(),
            Reply::Remote(caller) => {
                !caller.responder.is_cancelled() && !caller.responder.remaining().is_zero()
            }
        }
    }
}
