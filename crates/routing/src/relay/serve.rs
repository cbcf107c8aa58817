//! Passes another node's messages on: to their target as a relay, and to their layer as the target.

use std::sync::Arc;

use bytes::Bytes;
use netkernel::{Call, CallError, Dispatch, Net, Node, Peer, Refusal, Responder, Role, ServerName, host};
use tokio::sync::OwnedSemaphorePermit;

use super::Relay;
use super::wire::{self, Hop, Layer, NO_ROUTE};

/// The sender of each message has been admitted. `router` admits the origin again, and each layer checks its role.
impl Relay {
    pub(crate) fn serves(&self, server: &ServerName) -> bool {
        *server == self.names.relay
    }

    pub(crate) fn serve_call(
        &self,
        router: &dyn Dispatch,
        from: &Peer,
        message: &Bytes,
        responder: Responder,
    ) {
        let Some((hop, body)) = Hop::decode(message).filter(|_| !self.tasks.is_stopped()) else {
            return responder.refuse(NO_ROUTE);
        };
        let Ok(place) = Arc::clone(&self.calls).try_acquire_owned() else {
            return responder.refuse(Refusal::Overloaded);
        };
        match hop {
            // The origin must not wait here for a session, because another member may have one.
            Hop::Forward { to, .. } if !self.kernel.is_connected(&to) => responder.refuse(NO_ROUTE),
            Hop::Forward { to, layer } => {
                let request = delivery(from, layer).encode(&body);
                let call = self.kernel.call(&to, &self.names.relay, request, responder.remaining());
                self.answer((call, wire::refusal_at_relay), responder, place);
            }
            Hop::Deliver { origin, role, layer } => match (self.vouched(from, origin, role), layer) {
                (Err(refusal), _) => responder.refuse(refusal),
                (Ok(_), None) => responder.reply(Bytes::new()),
                (Ok(origin), Some(layer)) => {
                    let deliver = |inner| router.call(&origin, self.names.server(layer), body, inner);
                    let call = Call::local(responder.remaining(), deliver);
                    self.answer((call, wire::refusal_at_target), responder, place);
                }
            },
        }
    }

    /// Never answers `Overloaded`: the kernel would hold the cast, and reject the relayed calls behind it.
    pub(crate) fn serve_cast(
        &self,
        router: &dyn Dispatch,
        from: &Peer,
        message: &Bytes,
    ) -> Result<(), Refusal> {
        match Hop::decode(message) {
            Some((Hop::Forward { to, layer }, body)) if self.kernel.is_connected(&to) => {
                let cast = delivery(from, layer).encode(&body);
                self.kernel.try_cast_ahead(&to, &self.names.relay, cast).map_err(|_| NO_ROUTE)
            }
            Some((Hop::Deliver { origin, role, layer: Some(layer) }, body)) => {
                let origin = self.vouched(from, origin, role)?;
                router.cast(&origin, self.names.server(layer), body).map_err(|_| NO_ROUTE)
            }
            _ => Err(NO_ROUTE),
        }
    }

    /// Only a member may speak for another peer.
    fn vouched(&self, relay: &Peer, origin: Node, role: Role) -> Result<Arc<Peer>, Refusal> {
        if relay.role != Role::Node || origin.id == self.local {
            return Err(Refusal::NotAllowed);
        }
        Ok(Arc::new(Peer { node: origin, role }))
    }

    /// Answers with the outcome of a call. If the caller gives up, that call is cancelled too.
    fn answer(
        &self,
        (call, refusal): (Call, fn(CallError) -> Refusal),
        responder: Responder,
        place: OwnedSemaphorePermit,
    ) {
        self.tasks.spawn_request(async move {
            let _place = place;
            let outcome = host::select! {
                biased;
                outcome = call => outcome,
                () = responder.cancelled() => return,
            };
            match outcome {
                Ok(reply) => responder.reply(reply),
                Err(error) => responder.refuse(refusal(error)),
            }
        });
    }
}

fn delivery(from: &Peer, layer: Option<Layer>) -> Hop {
    Hop::Deliver { origin: from.node.clone(), role: from.role, layer }
}

/// A waiting call holds a task and no message. The messages are in the kernel's queues, which have their own limits.
pub(super) const CALLS_MAX: usize = 16_384;
