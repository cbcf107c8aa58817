//! Local calls and casts as they wait in a mailbox, without an envelope.
//!
//! An envelope has room for the handler's future, so it is large. Allocators are slow when one thread frees what another has
//! allocated, and each of its cache lines would cross between cores. So the server's own thread seals these messages. A call
//! travels inside its reply slot, and consecutive casts of one type share a buffer.

use std::sync::Arc;

use tokio::time::Instant;

use crate::chain::Chain;
use crate::envelope::{CallOf, CastOf, Letter, seal_traced};
use crate::lock::Lock;
use crate::message::Request;
use crate::reply::ReplyTo;
use crate::server::{HandleCall, HandleCast};
use crate::slot::Slot;
use crate::stream::Place;
use crate::sync::Mutex;
use crate::taken::{Burst, UnsealedCall, UnsealedCasts};
use crate::trace::Traced;

/// A reply slot with its request, until the server takes that.
pub(crate) type CallSlot<M> = Slot<<M as Request>::Reply, Mutex<Option<Sent<M>>>>;

/// A request, and what its handler inherits.
pub(crate) struct Sent<M> {
    pub(crate) message: M,
    pub(crate) deadline: Option<Instant>,
    pub(crate) chain: Option<Arc<Chain>>,
    pub(crate) stream: Option<Place>,
    pub(crate) traced: Traced,
}

impl<S: HandleCall<M>, M: Request> UnsealedCall<S> for CallSlot<M> {
    fn seal(self: Arc<Self>) -> Letter<S> {
        let sent = self.request.locked().take().expect("a call is in one mailbox, once");
        let Sent { message, deadline, chain, stream, traced } = sent;
        let reply = ReplyTo::here(self, deadline, chain, stream);
        seal_traced::<S, _>(CallOf { message, reply }, traced)
    }
}

impl<S: HandleCast<M>, M: Send + 'static> UnsealedCasts<S> for Burst<(M, Traced)> {
    fn seal_next(&mut self) -> Letter<S> {
        let (message, traced) = self.pop().expect("the mailbox counts them");
        seal_traced::<S, _>(CastOf(message), traced)
    }
}
