//! A client's view of the ring, and its sessions.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

use gossip::RingMember;
use groups::Gateways;
use hashring::{Fingerprint, HashRing, NodeSpec};
use keyed::Owners;
use netkernel::host::watch;
use netkernel::{Address, Kernel, Net, NodeId};
use routing::relay::{CANDIDATES, Members};
use tokio::sync::Notify;

use crate::control::Followed;

/// A ring as one of its members sees it.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    pub(super) name: String,
    pub(crate) ring: HashRing<RingMember>,
    /// The ring's fingerprint.
    pub(crate) fingerprint: Fingerprint,
    unavailable: BTreeSet<String>,
}

impl Known {
    /// Rebuilds the ring that the member reported. `None` if the fingerprints differ: the member's release then places
    /// keys differently.
    pub(super) fn of(name: String, followed: &Followed) -> Option<Self> {
        let nodes = followed.nodes.iter().map(|told| {
            let id = NodeId::new(&told.node.id).ok()?;
            let address = Address::new(&told.node.host, told.node.port).ok()?;
            let spec = NodeSpec::new(RingMember { id, address }).weight(told.weight);
            Some(told.zone.iter().fold(spec, |spec, zone| spec.zone(zone.as_str())))
        });
        let nodes: Vec<_> = nodes.collect::<Option<_>>()?;
        let ring = HashRing::builder().nodes(nodes).build().ok()?;
        let fingerprint = ring.fingerprint();
        let unavailable = followed.unavailable.iter().cloned().collect();
        (fingerprint.to_string() == followed.fingerprint).then_some(Self {
            name,
            ring,
            fingerprint,
            unavailable,
        })
    }

    /// Whether that member sees a node as neither down nor draining.
    pub(crate) fn is_up(&self, id: &NodeId) -> bool {
        !self.unavailable.contains(id.as_str())
    }

    /// The address of a node of the ring.
    fn address(&self, id: &NodeId) -> Option<&Address> {
        self.ring.get(id.as_str().as_bytes()).map(|member| &member.address)
    }
}

/// The nodes that a client keeps sessions with: those that it has addressed, at their addresses in the ring.
pub(super) struct Links {
    kernel: Kernel,
    known: watch::Sender<Option<Arc<Known>>>,
    wished: Mutex<BTreeSet<NodeId>>,
    /// Somebody has named a node that the view lacks, so the view may be outdated.
    pub(super) doubted: Notify,
}

impl Links {
    pub(super) fn new(kernel: Kernel) -> Self {
        Self { kernel, known: watch::Sender::new(None), wished: Mutex::default(), doubted: Notify::new() }
    }

    /// The current view, and its changes.
    pub(super) fn known(&self) -> watch::Receiver<Option<Arc<Known>>> {
        self.known.subscribe()
    }

    /// Keeps a session with this node, if it is on the ring.
    pub(super) fn keep_session(&self, id: &NodeId) {
        let known = self.known.borrow().clone();
        let Some(address) = known.as_ref().and_then(|known| known.address(id)) else {
            return self.doubted.notify_one();
        };
        if self.kept_sessions(|wished| wished.insert(id.clone())) {
            self.kernel.connect(id, address);
        }
    }

    /// Runs this only if the client keeps no session with the node.
    pub(super) fn unless_session_kept(&self, id: &NodeId, act: impl FnOnce()) {
        self.kept_sessions(|wished| {
            if !wished.contains(id) {
                act();
            }
        });
    }

    /// Adopts this ring. It redials nodes that have moved, and stops dialing those that were removed.
    pub(super) fn learn(&self, known: Known) {
        self.kept_sessions(|wished| {
            wished.retain(|id| match known.address(id) {
                Some(address) => {
                    self.kernel.connect(id, address);
                    true
                }
                None => {
                    self.kernel.disconnect(id, true);
                    false
                }
            });
        });
        self.known.send_replace(Some(Arc::new(known)));
    }

    fn kept_sessions<T>(&self, use_them: impl FnOnce(&mut BTreeSet<NodeId>) -> T) -> T {
        use_them(&mut self.wished.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Uses the followed member's view of the ring. Only members know liveness, so if a node does not answer, the next replica
/// redirects the call.
impl Owners for Links {
    fn owner(&self, name: &str, nth: usize) -> Option<NodeId> {
        let known = self.known.borrow().clone()?;
        let nth = nth % known.ring.len().max(1);
        known.ring.replicas(name.as_bytes(), nth + 1).nth(nth).map(|member| member.id.clone())
    }

    fn reach(&self, node: &NodeId) {
        self.keep_session(node);
    }

    fn is_connected(&self, node: &NodeId) -> bool {
        self.kernel.is_connected(node)
    }
}

/// A client does not know which members are up. It asks a few, and prefers those that it has sessions with.
impl Members for Links {
    fn relays(&self, _kernel: &Kernel, to: &NodeId) -> Vec<NodeId> {
        let others = self.candidates(to.as_str()).into_iter().filter(|member| member != to);
        others.take(CANDIDATES).inspect(|member| self.keep_session(member)).collect()
    }

    fn is_cut_off(&self, _kernel: &Kernel, _id: &NodeId) -> bool {
        false
    }
}

/// Groups are spread over the members like keys. Members with a session come first, because they answer at once.
impl Gateways for Links {
    fn candidates(&self, group: &str) -> Vec<NodeId> {
        let Some(known) = self.known.borrow().clone() else { return Vec::new() };
        let replicas = known.ring.replicas(group.as_bytes(), known.ring.len());
        let mut members: Vec<NodeId> = replicas.map(|member| member.id.clone()).collect();
        members.sort_by_key(|member| !self.kernel.is_connected(member));
        members
    }

    fn connect(&self, node: &NodeId) {
        self.keep_session(node);
    }
}
