//! The messages to the store of a node, whether it runs or not.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use netkernel::{Dispatch, Peer, Refusal, Responder, Role, ServerName};

use super::{Phase, Shared};
use crate::format::{Answer, Greeting, ReplicaRequest, Request, Survivor};
use crate::replica;
use crate::status::Problem;

pub(super) struct Inbox(pub(super) Weak<Shared>);

impl Dispatch for Inbox {
    fn cast(&self, from: &Arc<Peer>, _server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        let heartbeat = postcard::take_from_bytes(&body).ok().filter(|_| from.role == Role::Node);
        let (heartbeat, trailer) = heartbeat.ok_or(Refusal::NoProc)?;
        if let Some(Phase::Running(node)) = self.0.upgrade().map(|shared| shared.phase()) {
            replica::hear(&node, &from.node.id, heartbeat, postcard::from_bytes(trailer).ok());
        }
        Ok(())
    }

    fn call(&self, from: &Arc<Peer>, _server: &ServerName, body: Bytes, responder: Responder) {
        let (Some(shared), Ok((request, rest))) = (self.0.upgrade(), postcard::take_from_bytes(&body)) else {
            return responder.refuse(Refusal::NoProc);
        };
        if !matches!(request, Request::Lead { .. } | Request::LeadAt { .. } | Request::Map)
            && from.role != Role::Node
        {
            return responder.refuse(Refusal::NotAllowed);
        }
        match (shared.phase(), request) {
            (Phase::Running(node), request) => node.handle(from, request, rest, responder),
            (_, Request::Hello(_)) => {
                Answer::done(&Greeting::Closed { has_files: shared.has_files() }).send(responder);
            }
            // A recovery need not wait for replicas that will never restart.
            (
                Phase::Failed(Problem::Damaged { .. }),
                Request::Replica { request: ReplicaRequest::Describe, .. },
            ) => {
                Answer::done(&None::<Survivor>).send(responder);
            }
            _ => Answer::Retry { leader: None, cause: shared.closed() }.send(responder),
        }
    }
}
