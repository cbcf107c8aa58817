//! Incoming messages from other nodes.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use genserver::Broadcast;
use netcore::{Dispatch, Peer, Refusal, Responder, Role, ServerName};

use crate::gateway;
use crate::proto::News;
use crate::shared::Shared;
use crate::wire::{Message, Reply, encode};

/// This layer's dispatcher. Its reference is weak, because the system owns the network, which owns the dispatcher.
pub(crate) struct Inbox(pub(crate) Weak<Shared>);

impl Dispatch for Inbox {
    /// Every request has a reply, so casts are rejected.
    fn cast(&self, _from: &Arc<Peer>, _server: &ServerName, _body: Bytes) -> Result<(), Refusal> {
        Err(Refusal::NoProc)
    }

    fn call(&self, from: &Arc<Peer>, _server: &ServerName, body: Bytes, responder: Responder) {
        let Some(shared) = self.0.upgrade() else { return responder.refuse(Refusal::Draining) };
        let reply = match postcard::from_bytes(&body) {
            Ok(Message::Client { group, request }) if from.role == Role::Client => {
                return gateway::serve(&shared, group, request, responder);
            }
            Ok(Message::Client { .. }) => return responder.refuse(Refusal::NotAllowed),
            _ if from.role != Role::Node => return responder.refuse(Refusal::NotAllowed),
            Ok(Message::News(news)) => receive(&shared, from, news, &responder),
            Ok(Message::Broadcast { group, message }) => {
                shared.deliver(&group, &Broadcast::from_bytes(message))
            }
            Err(error) => {
                tracing::warn!(peer = %from.node, error = error.to_string(), "a message about groups cannot be read");
                return responder.refuse(Refusal::NoProc);
            }
        };
        responder.reply(encode(&reply));
    }
}

fn receive(shared: &Shared, from: &Peer, news: News, responder: &Responder) -> Reply {
    let mut state = shared.state();
    // The session that carried the update has ended, and the node may be gone.
    if responder.is_cancelled() {
        return Reply::Has(0);
    }
    let received = state.machine.receive(&from.node.id, from.node.incarnation, news);
    state.announce(received.events);
    drop(state);
    if received.ignored > 0 {
        tracing::warn!(peer = %from.node, members = received.ignored, "a node's group members exceed the limit of its list");
    }
    Reply::Has(received.has)
}
