//! A call between two nodes of a [`LocalMesh`](super::LocalMesh), which ends with their connection.

use std::sync::Arc;

use tokio::time::Instant;

use crate::call::{CallId, Inbound, ReplyHere, ReplySink, ReplySlot};
use crate::error::CallError;

/// A call in flight, with its caller and its callee.
#[derive(Clone)]
pub(super) struct UnderWay {
    pub(super) inbound: Arc<Inbound>,
    caller: Arc<ReplyHere>,
}

impl UnderWay {
    pub(super) fn new(slot: ReplySlot, deadline: Instant, takes_stream: bool) -> Self {
        let caller = Arc::new(ReplyHere::new(slot));
        let sink = Arc::clone(&caller) as Arc<dyn ReplySink>;
        Self { inbound: Inbound::new(CallId(0), deadline, takes_stream, sink), caller }
    }

    /// Whether it has an outcome, or nobody waits for one.
    pub(super) fn is_over(&self) -> bool {
        self.caller.is_over()
    }

    /// The connection it was made by has ended.
    pub(super) fn link_down(&self) {
        self.caller.end(Err(CallError::LinkDown));
        self.inbound.cancel();
    }
}
