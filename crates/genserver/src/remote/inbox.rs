//! Dispatches remote messages without waiting and without decoding them.

use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;
use netcore::{Accepted, Dispatch, Peer, Refusal, Responder, ServerName};

use super::body::{self, Header, HeaderError, Target};
use super::held::{self, Held};
use super::refusal;
use crate::chain::Chain;
use crate::process::{AnyProcess, Encoded, Together};
use crate::remote::monitors::ServerKey;
use crate::system::{System, WeakSystem};

/// A system's entrance. Holds the system weakly: the network, which holds this, belongs to the system.
pub(crate) struct Inbox(pub(crate) WeakSystem);

/// The recipient of a remote message.
enum Recipient {
    Server(Arc<dyn AnyProcess>),
    /// The monitors of the system itself.
    System,
}

impl Inbox {
    fn recipient(system: &System, server: &ServerName, header: &Header<'_>) -> Result<Recipient, Refusal> {
        let direct = server == system.direct();
        let found = match header.target {
            Target::Named if direct => return Ok(Recipient::System),
            Target::Named => system.find_name(server.as_str()),
            Target::Number { incarnation, .. } if incarnation != system.incarnation() => {
                return Err(refusal::node_down(incarnation));
            }
            Target::Number { incarnation, number } => system.find(&ServerKey::Number { incarnation, number }),
        };
        found.map(Recipient::Server).ok_or(Refusal::NoProc)
    }

    /// Delivers the leading messages of one kind for one server. Returns their number, or why the first was rejected. `None` if
    /// they cannot be batched.
    fn some(&self, server: &ServerName, bodies: &[Bytes]) -> Option<Result<usize, Refusal>> {
        let (header, message) = body::split(&bodies[0]).ok()?;
        let start = bodies[0].len() - message.len() - header.signatures.len();
        let count = held::alike(bodies, start);
        if count < 2 {
            return None;
        }
        let system = self.0.upgrade()?;
        Some(match Self::recipient(&system, server, &header) {
            Ok(Recipient::System) => return None,
            Ok(Recipient::Server(server)) => {
                let (tag, version) = (header.tag, header.version);
                server.take_casts(Together { tag, version, bodies: &bodies[..count], start })
            }
            Err(refusal) => Err(refusal),
        })
    }
}

impl Dispatch for Inbox {
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        let system = self.0.upgrade().ok_or(Refusal::Draining)?;
        let (header, message) = body::split(&body).map_err(|error| malformed(from, error))?;
        match Self::recipient(&system, server, &header)? {
            Recipient::System => system.monitors().take_cast(&system, &from.node.id, &header, message),
            Recipient::Server(server) => {
                server.take_cast(Encoded::of(&header, Held::after(&header, &body, message)))
            }
        }
    }

    fn casts(&self, from: &Arc<Peer>, server: &ServerName, bodies: &[Bytes]) -> Accepted {
        let mut accepted = Accepted::default();
        while let Some(left @ [first, ..]) = bodies.get(accepted.messages..) {
            match self.some(server, left) {
                Some(Ok(taken)) => accepted.took(taken),
                Some(Err(Refusal::Overloaded)) => break,
                Some(Err(refusal)) => accepted.refuse(server, &refusal),
                None => match self.cast(from, server, first.clone()) {
                    Ok(()) => accepted.took(1),
                    Err(Refusal::Overloaded) => break,
                    Err(refusal) => accepted.refuse(server, &refusal),
                },
            }
        }
        accepted
    }

    fn wake_with_room(&self, server: &ServerName, next: &Bytes, waker: &Waker) {
        let system = self.0.upgrade();
        let recipient = system.as_ref().zip(body::split(next).ok());
        match recipient.map(|(system, (header, _))| Self::recipient(system, server, &header)) {
            Some(Ok(Recipient::Server(server))) => server.wake_with_room(waker),
            // The server is gone, so a retry will be rejected.
            _ => waker.wake_by_ref(),
        }
    }

    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder) {
        let Some(system) = self.0.upgrade() else { return responder.refuse(Refusal::Draining) };
        let (header, message) = match body::split(&body) {
            Ok(split) => split,
            Err(error) => return responder.refuse(malformed(from, error)),
        };
        match Self::recipient(&system, server, &header) {
            Ok(Recipient::System) => {
                system.monitors().take_call(&system, &from.node.id, &header, message, responder);
            }
            Ok(Recipient::Server(server)) => {
                let chain = Chain::of(&body, header.chain);
                server.take_call(
                    Encoded::of(&header, Held::after(&header, &body, message)),
                    chain,
                    responder,
                );
            }
            Err(refusal) => responder.refuse(refusal),
        }
    }
}

fn malformed(from: &Peer, error: HeaderError) -> Refusal {
    tracing::warn!(peer = %from.node, error = error.to_string(), "a message cannot be read");
    refusal::undecodable("", 0)
}
