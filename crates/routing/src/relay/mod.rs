//! Carries the calls of keyed servers, durable servers and locks through a third member while the link to their node is cut.
//!
//! ```text
//!            Hop::Forward { to }             Hop::Deliver { origin }
//!  origin ─────────────────────────▶ relay ──────────────────────────▶ target ──▶ layer, as if from the origin
//! ```
//!
//! [`Relay`] is the [`Net`] of these layers. `routes` decides when a node is called through which member, `serve` is the part of
//! the relay and the target, and `wire` has the messages.

mod routes;
mod serve;
#[doc(hidden)]
pub mod wire;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::host::{self, Tasks};
use netkernel::{
    Address, BoxFuture, Call, CallError, ConnectError, Incarnation, Kernel, Net, Node, NodeId, Opening,
    PeerEvents, PeerStatus, SendError, ServerName,
};
use tokio::sync::Semaphore;

pub use self::routes::{CANDIDATES, Members};
use self::routes::{Departure, Routes};
use self::wire::{Hop, Layer, Names};

/// The mesh of a node or client, with a detour for each broken link. All that it does not relay goes straight to the kernel.
pub struct Relay {
    kernel: Kernel,
    local: NodeId,
    names: Names,
    routes: Arc<Routes>,
    tasks: Tasks,
    /// The calls that this node is relaying, or has received from a relay.
    calls: Arc<Semaphore>,
}

impl Relay {
    /// Call it on the runtime of the node or client.
    pub fn new(kernel: Kernel, members: Arc<dyn Members>) -> Arc<Self> {
        let (names, tasks) = (Names::default(), Tasks::new("the relay", kernel.panics()));
        let routes = Arc::new(Routes::new(kernel.clone(), members, names.clone(), tasks.clone()));
        let (local, calls) = (kernel.local().id, Arc::new(Semaphore::new(serve::CALLS_MAX)));
        Arc::new(Self { kernel, local, names, routes, tasks, calls })
    }

    /// Whether the link to a node is broken, and no member has offered a detour.
    pub fn has_no_route(&self, to: &NodeId) -> bool {
        self.routes.has_none(to)
    }

    /// The calls that pass through this node fail with an unknown outcome.
    pub async fn stop(&self) {
        self.tasks.end().await;
    }

    /// Takes all places for relayed calls until the result is dropped, for tests of the limit.
    #[doc(hidden)]
    pub fn saturate(&self) -> impl Sized + use<> {
        let all = u32::try_from(serve::CALLS_MAX).expect("a small constant");
        Arc::clone(&self.calls).try_acquire_many_owned(all)
    }

    /// The layer of a message that may be relayed.
    fn layer(&self, to: &NodeId, server: &ServerName) -> Option<Layer> {
        self.names.layer(server).filter(|_| *to != self.local)
    }

    fn call_via(&self, relay: &NodeId, to: &NodeId, layer: Layer, body: &[u8], timeout: Duration) -> Call {
        if body.len() > wire::BODY_BYTES_MAX {
            let error = CallError::TooLarge { bytes: body.len(), max: wire::BODY_BYTES_MAX };
            return Call::from_future(async { Err(error) });
        }
        let request = Hop::Forward { to: to.clone(), layer: Some(layer) }.encode(body);
        let (call, to) = (self.kernel.call(relay, &self.names.relay, request, timeout), to.clone());
        Call::from_future(async move { call.await.map_err(|error| wire::error_at_origin(error, to)) })
    }
}

impl Net for Relay {
    fn panics(&self) -> host::Panics {
        self.kernel.panics()
    }

    fn call(&self, to: &NodeId, server: &ServerName, body: Bytes, timeout: Duration) -> Call {
        let Some(layer) = self.layer(to, server) else { return self.kernel.call(to, server, body, timeout) };
        let Departure { relay, lost } = self.routes.for_call(to, layer.resends(&body));
        let call = match relay {
            None => self.kernel.call(to, server, body, timeout),
            Some(relay) => self.call_via(&relay, to, layer, &body, timeout),
        };
        let Some(lost) = lost else { return call };
        Call::from_future(async move {
            host::select! {
                biased;
                outcome = call => outcome,
                () = lost => Err(CallError::LinkDown),
            }
        })
    }

    /// Only these casts are relayed, because they promise no order.
    fn try_cast_ahead(&self, to: &NodeId, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        let detour = self.layer(to, server).and_then(|layer| Some((layer, self.routes.for_cast(to)?)));
        let Some((layer, relay)) = detour else { return self.kernel.try_cast_ahead(to, server, body) };
        let cast = Hop::Forward { to: to.clone(), layer: Some(layer) }.encode(&body);
        let sent = self.kernel.try_cast_ahead(&relay, &self.names.relay, cast);
        sent.map_err(|_| SendError::NotConnected { node: to.clone(), body })
    }

    fn is_relayed(&self, id: &NodeId) -> bool {
        self.routes.relay(id).is_some()
    }

    fn local(&self) -> Node {
        self.kernel.local()
    }

    fn set_incarnation(&self, incarnation: Incarnation) {
        self.kernel.set_incarnation(incarnation);
    }

    fn try_cast(&self, to: &NodeId, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        self.kernel.try_cast(to, server, body)
    }

    fn cast<'a>(
        &'a self,
        to: &'a NodeId,
        server: &'a ServerName,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        self.kernel.cast(to, server, body, timeout)
    }

    fn open(&self, to: &NodeId, server: &ServerName, body: Bytes, timeout: Duration) -> Opening {
        self.kernel.open(to, server, body, timeout)
    }

    fn ping<'a>(&'a self, to: &'a NodeId, timeout: Duration) -> BoxFuture<'a, Result<Duration, CallError>> {
        self.kernel.ping(to, timeout)
    }

    fn connect(&self, id: &NodeId, address: &Address) {
        self.kernel.connect(id, address);
    }

    fn dial<'a>(
        &'a self,
        address: &'a Address,
        expected: Option<&'a NodeId>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Node, ConnectError>> {
        self.kernel.dial(address, expected, timeout)
    }

    fn disconnect(&self, id: &NodeId, drain: bool) {
        self.kernel.disconnect(id, drain);
    }

    fn peers(&self) -> Vec<PeerStatus> {
        self.kernel.peers()
    }

    fn events(&self) -> PeerEvents {
        self.kernel.events()
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Relay").field(&self.kernel).finish()
    }
}
