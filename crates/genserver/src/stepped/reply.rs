//! The reply to a call that the owner of a server has staged.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use netcore::NodeId;

use super::Tagged;
use crate::error::{CallError, Stage};
use crate::remote::refusal;
use crate::routes::ReplyType;
use crate::signature::{Mismatch, Signature};

/// The encoded reply to a [staged call](super::Stepped::stage_call). It is ready when the handler has answered.
#[derive(Debug)]
#[must_use = "dropping it notifies the handler that the call was cancelled"]
pub struct SteppedReply {
    pub(super) call: netcore::Call,
    pub(super) node: NodeId,
    pub(super) reply_type: ReplyType,
    pub(super) signature: Signature,
    pub(super) translated: Option<Box<Tagged>>,
}

impl SteppedReply {
    /// For a call in JSON, the message that was staged, as [`Stepped::translate`](super::Stepped::translate) returns it. `None` from the second time on.
    pub fn take_translated(&mut self) -> Option<Tagged> {
        self.translated.take().map(|translated| *translated)
    }

    /// The signature of the reply to a [signed call](super::Stepped::stage_signed_call), once it was ready. Empty for JSON, and for a bare reply.
    #[must_use]
    pub fn signature(&self) -> &Signature {
        &self.signature
    }

    /// Checks the `body` that it has returned, for a layer that can still undo the call.
    ///
    /// # Errors
    ///
    /// A caller whose type is `expected` may be unable to read it. For example, it has an appended variant.
    pub fn check(&self, body: &[u8], expected: &Signature) -> Result<(), Mismatch> {
        // A type reads its own values, even if it does not write what it asks for.
        if self.signature.is_empty() || *(self.reply_type.signature)() == *expected.as_bytes() {
            return Ok(());
        }
        values::signature::reply::check_value(body, self.signature.as_bytes(), expected.as_bytes())
    }

    /// Whether the handler's reply has the type `Result`.
    #[must_use]
    pub fn is_result(&self) -> bool {
        self.reply_type.is_result
    }
}

impl Future for SteppedReply {
    type Output = Result<Bytes, CallError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        // A reply that exists must show, even if the task has used up its budget.
        let reply = Pin::new(&mut tokio::task::unconstrained(&mut self.call)).poll(context);
        let reply = ready!(reply).map_err(|error| match error {
            netcore::CallError::Refused(refusal) => refusal::error(refusal, &self.node, ""),
            _ => CallError::Timeout { stage: Stage::Handling },
        })?;
        let (signature, body) = values::signature::reply::unframe(reply);
        self.signature = signature;
        Poll::Ready(Ok(body))
    }
}
