//! A [`Net`] with one byte pipe for each pair of nodes.
//!
//! The pipes are in memory, so a dial needs no handshake. Over sockets, both ends would first authenticate and exchange their
//! [`Node`], and keep only one of two crossed dials.

mod session;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use netcore::host::{Panics, Tasks};
use netcore::{
    Address, BoxFuture, Call, CallError, ConnectError, Dispatch, Incarnation, Net, Node, NodeId, Peer,
    PeerEvent, PeerEventSender, PeerEvents, PeerState, PeerStatus, Refusal, Role, SendError, ServerName,
};
use tokio::io::DuplexStream;
use tokio::time::{Instant, sleep};

use session::{BODY_BYTES_MAX, Session};

/// The nodes that serve, by address.
#[derive(Clone, Default)]
pub(crate) struct Network(Arc<Mutex<BTreeMap<Address, Weak<PipeNet>>>>);

impl Network {
    pub(crate) fn node(&self, id: NodeId, address: Address) -> Arc<PipeNet> {
        Arc::new(PipeNet {
            network: self.clone(),
            local: Mutex::new(Node { id, address, incarnation: Incarnation::default() }),
            dispatch: OnceLock::new(),
            wanted: Mutex::default(),
            sessions: Arc::default(),
            events: Arc::default(),
            tasks: Tasks::new("the pipes", Panics::default()),
        })
    }
}

pub(crate) struct PipeNet {
    network: Network,
    local: Mutex<Node>,
    dispatch: OnceLock<Arc<dyn Dispatch>>,
    wanted: Mutex<BTreeMap<NodeId, Address>>,
    /// Events are sent under this lock, so that `peers` agrees with them.
    sessions: Arc<Mutex<BTreeMap<NodeId, Arc<Session>>>>,
    events: Arc<PeerEventSender>,
    tasks: Tasks,
}

impl PipeNet {
    /// Starts to accept sessions, and to dial the wanted ones.
    pub(crate) fn serve(self: &Arc<Self>, dispatch: Arc<dyn Dispatch>) {
        assert!(self.dispatch.set(dispatch).is_ok(), "a node serves once");
        let net = Arc::downgrade(self);
        lock(&self.network.0).insert(self.local().address, net.clone());
        self.tasks.spawn(async move {
            while let Some(net) = net.upgrade() {
                net.dial_wanted();
                drop(net);
                sleep(RETRY).await;
            }
        });
    }

    fn dial_wanted(&self) {
        for (id, address) in lock(&self.wanted).iter() {
            let _retried_later = self.try_dial(address, Some(id));
        }
    }

    /// Returns `None` while this node does not serve yet, or an earlier session is still closing.
    fn try_dial(&self, address: &Address, expected: Option<&NodeId>) -> Result<Option<Node>, ConnectError> {
        // Held to the end, so that two dials never cross.
        let network = lock(&self.network.0);
        let address = address.clone();
        let Some(other) = network.get(&address).and_then(Weak::upgrade) else {
            return Err(ConnectError::Unreachable {
                address,
                source: io::ErrorKind::ConnectionRefused.into(),
            });
        };
        let local = self.local();
        let found = other.local();
        if found.id == local.id {
            return Err(ConnectError::Myself { address });
        }
        if let Some(expected) = expected.filter(|expected| **expected != found.id) {
            return Err(ConnectError::WrongNode { address, expected: expected.clone(), found: found.id });
        }
        match (self.session(&found.id), other.session(&local.id)) {
            (Some(near), Some(far)) if near.is_open() && far.is_open() => {}
            (None, None) if self.dispatch.get().is_some() => {
                let (near, far) = tokio::io::duplex(64 * 1_024);
                self.attach(found.clone(), near);
                other.attach(local, far);
            }
            _ => return Ok(None),
        }
        Ok(Some(found))
    }

    fn attach(&self, node: Node, pipe: DuplexStream) {
        let dispatch = Arc::clone(self.dispatch.get().expect("both nodes serve"));
        let peer = Arc::new(Peer { node, role: Role::Node });
        let (session, queue) = Session::new(Arc::clone(&peer));
        let mut current = lock(&self.sessions);
        current.insert(peer.node.id.clone(), Arc::clone(&session));
        self.events.send(PeerEvent::Up { peer: Arc::clone(&peer) });

        let sessions = Arc::clone(&self.sessions);
        let events = Arc::clone(&self.events);
        self.tasks.spawn(async move {
            let reason = session.run(pipe, queue, &*dispatch).await;
            let mut current = lock(&sessions);
            current.remove(&peer.node.id);
            events.send(PeerEvent::Down { peer, reason });
        });
    }

    fn session(&self, id: &NodeId) -> Option<Arc<Session>> {
        lock(&self.sessions).get(id).cloned()
    }

    /// The sender and the receiver of a message, if it is for this node.
    fn loopback(&self, to: &NodeId) -> Option<(Arc<Peer>, &Arc<dyn Dispatch>)> {
        let node = self.local();
        let dispatch = self.dispatch.get().filter(|_| node.id == *to)?;
        Some((Arc::new(Peer { node, role: Role::Node }), dispatch))
    }
}

impl Net for PipeNet {
    fn local(&self) -> Node {
        lock(&self.local).clone()
    }

    fn set_incarnation(&self, incarnation: Incarnation) {
        let _no_dial = lock(&self.network.0);
        let mut local = lock(&self.local);
        if incarnation > local.incarnation {
            local.incarnation = incarnation;
            for session in lock(&self.sessions).values() {
                session.close(true);
            }
        }
    }

    fn try_cast(&self, to: &NodeId, server: &ServerName, body: Bytes) -> Result<(), SendError> {
        if body.len() > BODY_BYTES_MAX {
            return Err(SendError::TooLarge { bytes: body.len(), max: BODY_BYTES_MAX, body });
        }
        if let Some((from, dispatch)) = self.loopback(to) {
            return dispatch.cast(&from, server, body.clone()).map_err(|refusal| match refusal {
                Refusal::Overloaded => SendError::Busy { node: to.clone(), body },
                refusal => SendError::Refused { refusal, body },
            });
        }
        match self.session(to) {
            Some(session) => session.cast(server, body),
            None => Err(SendError::NotConnected { node: to.clone(), body }),
        }
    }

    fn cast<'a>(
        &'a self,
        to: &'a NodeId,
        server: &'a ServerName,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<(), SendError>> {
        Box::pin(async move {
            let begun = Instant::now();
            loop {
                match self.try_cast(to, server, body.clone()) {
                    Err(SendError::Busy { .. }) if begun.elapsed() < timeout => sleep(RETRY).await,
                    sent => return sent,
                }
            }
        })
    }

    fn call(&self, to: &NodeId, server: &ServerName, body: Bytes, timeout: Duration) -> Call {
        if body.len() > BODY_BYTES_MAX {
            return Call::failed(CallError::TooLarge { bytes: body.len(), max: BODY_BYTES_MAX });
        }
        if let Some((from, dispatch)) = self.loopback(to) {
            return Call::local(timeout, |responder| dispatch.call(&from, server, body, responder));
        }
        match self.session(to) {
            Some(session) => session.call(Some(server.clone()), body, timeout),
            None => Call::failed(CallError::NotConnected { node: to.clone() }),
        }
    }

    fn ping<'a>(&'a self, to: &'a NodeId, timeout: Duration) -> BoxFuture<'a, Result<Duration, CallError>> {
        Box::pin(async move {
            let begun = Instant::now();
            if *to != self.local().id {
                let session = self.session(to).ok_or_else(|| CallError::NotConnected { node: to.clone() })?;
                session.call(None, Bytes::new(), timeout).await?;
            }
            Ok(begun.elapsed())
        })
    }

    fn connect(&self, id: &NodeId, address: &Address) {
        lock(&self.wanted).insert(id.clone(), address.clone());
        self.dial_wanted();
    }

    fn dial<'a>(
        &'a self,
        address: &'a Address,
        expected: Option<&'a NodeId>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Node, ConnectError>> {
        Box::pin(async move {
            let begun = Instant::now();
            while begun.elapsed() <= timeout {
                if let Some(node) = self.try_dial(address, expected)? {
                    return Ok(node);
                }
                sleep(RETRY).await;
            }
            Err(ConnectError::Timeout { address: address.clone() })
        })
    }

    fn disconnect(&self, id: &NodeId, drain: bool) {
        lock(&self.wanted).remove(id);
        if let Some(session) = self.session(id) {
            session.close(drain);
        }
    }

    fn peers(&self) -> Vec<PeerStatus> {
        let mut peers = BTreeMap::new();
        for id in lock(&self.wanted).keys() {
            peers.insert(id.clone(), PeerStatus::new(id.clone(), PeerState::Away));
        }
        for (id, session) in lock(&self.sessions).iter() {
            peers.insert(id.clone(), PeerStatus::connected(&session.peer));
        }
        peers.into_values().collect()
    }

    fn events(&self) -> PeerEvents {
        self.events.subscribe()
    }
}

impl Drop for PipeNet {
    fn drop(&mut self) {
        for session in lock(&self.sessions).values() {
            session.close(false);
        }
    }
}

impl fmt::Debug for PipeNet {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("PipeNet").field(&self.local()).finish()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// This net polls, to stay short. A faster one wakes its waiters, in order.
const RETRY: Duration = Duration::from_millis(10);
