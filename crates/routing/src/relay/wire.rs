//! The messages between origin, relay and target, and what their failures mean to the origin.
//!
//! A request is a [`Hop`], followed by the layer's own bytes. A reply is the layer's own.

use bytes::Bytes;
use control::server::MESSAGE_BYTES_MAX;
use netkernel::{CallError, Executed, Node, NodeId, Refusal, Role, ServerName, Stage};
use serde::{Deserialize, Serialize};

/// The header of a relayed message. Without a layer it is a probe, which the target answers itself.
#[derive(Debug, Serialize, Deserialize)]
pub enum Hop {
    /// From the origin to the relay.
    Forward { to: NodeId, layer: Option<Layer> },
    /// From the relay to the target. The relay takes the origin and its role from their session, never from a message.
    Deliver { origin: Node, role: Role, layer: Option<Layer> },
}

/// The layers whose messages are relayed. Each retries what was not executed, and tolerates a message that arrives late.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Layer {
    Keyed,
    Durable,
    Locks,
}

impl Layer {
    /// Whether the layer resends this message when its outcome is unknown. A user's keyed call must not run twice.
    pub(super) fn resends(self, body: &[u8]) -> bool {
        self != Self::Keyed || keyed::is_between_keepers(body)
    }
}

/// The servers' names. They are spelt out, because a node also relays for features that it was built without.
#[derive(Clone)]
pub struct Names {
    pub relay: ServerName,
    /// In the order of [`Layer`].
    pub(super) layers: [ServerName; 3],
}

impl Default for Names {
    fn default() -> Self {
        let name = |layer: &str| ServerName::system(layer).expect("a well-formed name");
        Self { relay: name(&format!("relay{PROTOCOL}")), layers: ["keyed", "durable", "locks"].map(name) }
    }
}

impl Names {
    pub(super) fn layer(&self, server: &ServerName) -> Option<Layer> {
        let index = self.layers.iter().position(|name| name == server)?;
        Some([Layer::Keyed, Layer::Durable, Layer::Locks][index])
    }

    pub fn server(&self, layer: Layer) -> &ServerName {
        &self.layers[layer as usize]
    }
}

impl Hop {
    pub fn encode(&self, body: &[u8]) -> Bytes {
        let header = postcard::to_vec(self).expect("a header has only names and numbers");
        [&header, body].concat().into()
    }

    pub(super) fn decode(message: &Bytes) -> Option<(Self, Bytes)> {
        let (hop, body) = postcard::take_from_bytes(message).ok()?;
        Some((hop, message.slice_ref(body)))
    }
}

/// The answer of a relay or target that has not passed a message on.
pub const NO_ROUTE: Refusal = Refusal::NoProc;

/// What the target answers if the layer has not replied.
pub(super) fn refusal_at_target(error: CallError) -> Refusal {
    match error {
        // Layers take it for a fact about the target, such as that it has no keys. It must not be mistaken for `NO_ROUTE`.
        CallError::Refused(Refusal::NoProc) => coded(NO_SERVER, Executed::No),
        error => refusal_at_relay(error),
    }
}

/// What the relay answers if the target has not replied.
pub(super) fn refusal_at_relay(error: CallError) -> Refusal {
    match error {
        CallError::Refused(refusal) => refusal,
        CallError::Busy { .. } => Refusal::Overloaded,
        error if error.executed() == Executed::No => NO_ROUTE,
        CallError::Timeout { .. } => coded(TIMED_OUT, Executed::Maybe),
        _ => coded(LINK_DOWN, Executed::Maybe),
    }
}

/// The error as a direct call to `to` would have had it.
pub fn error_at_origin(error: CallError, to: NodeId) -> CallError {
    match error {
        CallError::Refused(Refusal::NoProc) | CallError::NotConnected { .. } => {
            CallError::NotConnected { node: to }
        }
        CallError::Busy { .. } => CallError::Busy { node: to },
        CallError::Refused(Refusal::Layer { code: NO_SERVER, .. }) => Refusal::NoProc.into(),
        CallError::Refused(Refusal::Layer { code: TIMED_OUT, .. }) => {
            CallError::Timeout { stage: Stage::Sent }
        }
        CallError::Refused(Refusal::Layer { code: LINK_DOWN, .. }) => CallError::LinkDown,
        error => error,
    }
}

fn coded(code: u8, executed: Executed) -> Refusal {
    Refusal::Layer { code, executed, detail: Bytes::new() }
}

/// The version of [`Hop`]. It is part of the server's name, so a node without it answers [`NO_ROUTE`].
const PROTOCOL: u16 = 1;
/// Leaves room for the longest header, which has an id and a host name.
pub(super) const BODY_BYTES_MAX: usize = MESSAGE_BYTES_MAX - 1_024;
/// The layers count their own codes from 1.
const NO_SERVER: u8 = 255;
const TIMED_OUT: u8 = 254;
const LINK_DOWN: u8 = 253;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_origin_learns_whether_a_failed_call_may_have_been_executed() {
        let node = NodeId::new("target").unwrap();
        let at_origin = |refusal: Refusal| error_at_origin(refusal.into(), node.clone());
        let no_route = CallError::NotConnected { node: node.clone() };
        for error in [
            CallError::Timeout { stage: Stage::Queued },
            CallError::Timeout { stage: Stage::Sent },
            CallError::LinkDown,
            no_route.clone(),
            CallError::Busy { node: node.clone() },
            CallError::TooLarge { bytes: 2, max: 1 },
            CallError::ShuttingDown,
        ] {
            assert_eq!(at_origin(refusal_at_relay(error.clone())).executed(), error.executed(), "{error}");
        }
        for refusal in [Refusal::NoProc, Refusal::NoReply, Refusal::Overloaded, coded(3, Executed::Yes)] {
            let passed = refusal_at_relay(refusal_at_target(refusal.clone().into()).into());
            assert_eq!(at_origin(passed), refusal.into());
        }
        // The relay or the target has not passed it on.
        assert_eq!(at_origin(refusal_at_relay(Refusal::NoProc.into())), no_route);
    }
}
