//! Several layers on one network.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::task::Waker;

use bytes::Bytes;

use crate::call::Responder;
use crate::error::Refusal;
use crate::net::{Accepted, Dispatch, Peer};
use crate::node::{NodeId, ServerName};

/// A [`Dispatch`] that forwards each message to another, chosen by the server's name.
///
/// A name without a route goes to the fallback. Without a fallback, it is rejected as [`Refusal::NoProc`]. A node
/// [is down](Dispatch::is_down) if any of the dispatches says so.
///
/// ```
/// # use std::sync::Arc;
/// # use netcore::{Routes, ServerName, testing::Recorder};
/// # let (membership, actors) = (Arc::new(Recorder::default()), Arc::new(Recorder::default()));
/// let routes = Routes::new().route(ServerName::system("gossip")?, membership).fallback(actors);
/// # Ok::<(), netcore::NameError>(())
/// ```
#[derive(Clone, Default)]
#[must_use]
pub struct Routes {
    named: BTreeMap<ServerName, Arc<dyn Dispatch>>,
    fallback: Option<Arc<dyn Dispatch>>,
}

impl Routes {
    /// No routes: every message is rejected.
    pub fn new() -> Self {
        Self::default()
    }

    /// Forwards the messages for `name`. It replaces an earlier route for that name.
    pub fn route(mut self, name: ServerName, to: Arc<dyn Dispatch>) -> Self {
        self.named.insert(name, to);
        self
    }

    /// Forwards the messages for all other names. It replaces an earlier fallback.
    pub fn fallback(mut self, to: Arc<dyn Dispatch>) -> Self {
        self.fallback = Some(to);
        self
    }

    fn find(&self, server: &ServerName) -> Option<&Arc<dyn Dispatch>> {
        self.named.get(server).or(self.fallback.as_ref())
    }
}

impl Dispatch for Routes {
    fn cast(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes) -> Result<(), Refusal> {
        self.find(server).ok_or(Refusal::NoProc)?.cast(from, server, body)
    }

    fn casts(&self, from: &Arc<Peer>, server: &ServerName, bodies: &[Bytes]) -> Accepted {
        match self.find(server) {
            Some(to) => to.casts(from, server, bodies),
            None => Accepted::of_each(server, bodies, |_body| Err(Refusal::NoProc)),
        }
    }

    fn wake_with_room(&self, server: &ServerName, next: &Bytes, waker: &Waker) {
        match self.find(server) {
            Some(to) => to.wake_with_room(server, next, waker),
            None => waker.wake_by_ref(),
        }
    }

    fn is_down(&self, node: &NodeId) -> bool {
        self.named.values().chain(&self.fallback).any(|to| to.is_down(node))
    }

    fn call(&self, from: &Arc<Peer>, server: &ServerName, body: Bytes, responder: Responder) {
        match self.find(server) {
            Some(to) => to.call(from, server, body, responder),
            None => responder.refuse(Refusal::NoProc),
        }
    }
}

impl fmt::Debug for Routes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = formatter.debug_struct("Routes");
        shown.field("names", &self.named.keys()).field("has_fallback", &self.fallback.is_some()).finish()
    }
}
