//! Messages to local servers. They go directly to the layer above, under the same rules as remote ones.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netcore::{Call, CallError, Dispatch, Peer, Refusal, SendError, ServerName};
use tokio::time::Instant;

use super::registry::Shared;
use crate::link::Retry;

impl Shared {
    pub(super) fn cast_here(&self, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        let (dispatch, body) = self.here(body)?;
        match dispatch.cast(&self.myself(), server, body.clone()) {
            Ok(()) => Ok(()),
            Err(Refusal::Overloaded) => Err(SendError::Busy { node: self.config.id.clone(), body }),
            Err(refusal) => Err(SendError::Refused { refusal, body }),
        }
    }

    /// The same, but retries while the server is full, like a remote cast.
    pub(super) async fn cast_here_by(
        &self,
        server: &ServerName,
        mut body: Bytes,
        deadline: Instant,
    ) -> Result<(), SendError> {
        let mut retry = Retry::new(&self.full_servers);
        loop {
            body = match self.cast_here(server, body) {
                Err(SendError::Busy { body, .. }) if Instant::now() < deadline => body,
                done => return done,
            };
            let dispatch = self.here(body.clone())?.0;
            retry.wait_for(&*dispatch, server, &body);
            let _elapsed = tokio::time::timeout_at(deadline, retry.is_due()).await;
            retry.offered(false);
        }
    }

    pub(super) fn call_here(
        &self,
        server: &ServerName,
        body: Bytes,
        (timeout, takes_stream): (Duration, bool),
    ) -> Call {
        match self.here(body) {
            Ok((dispatch, body)) => Call::here(timeout, takes_stream, |responder| {
                dispatch.call(&self.myself(), server, body, responder);
            }),
            Err(error) => Call::failed(CallError::unsent(error)),
        }
    }

    /// What takes a message of this node to itself, after the checks of every message.
    fn here(&self, body: Bytes) -> Result<(Arc<dyn Dispatch>, Bytes), SendError> {
        let body = self.check(body)?;
        match self.dispatch() {
            Some(dispatch) => Ok((dispatch, body)),
            None => Err(SendError::NotConnected { node: self.config.id.clone(), body }),
        }
    }

    /// This node as a peer of itself.
    fn myself(&self) -> Arc<Peer> {
        Arc::new(Peer { node: self.node(), role: self.config.role })
    }
}
