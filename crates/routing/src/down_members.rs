//! Fails calls early if their node is down, or partitioned from this one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use control::{Event, Events};
use gossip::Gossip;
use gossip::liveness::Liveness;
use netkernel::{Incarnation, Kernel, Lagged, Net, NodeId, PeerEvent, PeerEvents};
use tokio::time::Instant;

use crate::relay::Members;

/// The members that this node's calls treat as down.
pub struct DownMembers {
    gossip: Gossip,
    /// Members whose ports refuse connections, with the incarnation that has exited. Gossip needs a second witness to declare
    /// such a member down, and calls must not wait for that.
    refusing: Mutex<BTreeMap<NodeId, Incarnation>>,
    /// Members that are alive and have no session with this node, and since when.
    unlinked: Mutex<BTreeMap<NodeId, Instant>>,
    /// Lets most calls to a key skip that lock.
    has_unlinked: AtomicBool,
}

impl DownMembers {
    /// It learns of refused connections and broken links only while [`watch`](Self::watch) runs.
    pub fn new(gossip: Gossip) -> Self {
        Self {
            gossip,
            refusing: Mutex::default(),
            unlinked: Mutex::default(),
            has_unlinked: AtomicBool::new(false),
        }
    }

    /// Whether the member is down, and has not restarted since.
    pub(crate) fn is_down(&self, id: &NodeId) -> bool {
        let view = self.gossip.view();
        view.member(id).is_some_and(|member| {
            member.liveness == Liveness::Down || self.refusing().get(id) == Some(&member.incarnation)
        })
    }

    fn is_alive(&self, id: &NodeId) -> bool {
        self.gossip.view().member(id).is_some_and(|member| member.liveness == Liveness::Alive)
    }

    /// The timer of a member that returns is reset, so that its callers wait for its first session.
    fn follow_links(&self, kernel: &Kernel, event: &Event) {
        use gossip::Event::{Down, Left, MemberUp, Removed, Suspect};
        let id = match event {
            Event::Link(PeerEvent::Up { peer } | PeerEvent::Down { peer, .. }) => &peer.node.id,
            Event::Link(PeerEvent::Unreachable { id, .. }) => id,
            Event::Ring(
                Suspect { id } | Down { id } | Left { id } | Removed { id, .. } | MemberUp { id, .. },
            ) => {
                self.with_unlinked(|unlinked| unlinked.remove(id));
                id
            }
            _ => return,
        };
        let is_unlinked = self.is_alive(id) && !kernel.is_connected(id);
        self.with_unlinked(|unlinked| {
            if is_unlinked {
                unlinked.entry(id.clone()).or_insert_with(Instant::now);
            } else {
                unlinked.remove(id);
            }
        });
    }

    fn with_unlinked<T>(&self, body: impl FnOnce(&mut BTreeMap<NodeId, Instant>) -> T) -> T {
        let mut unlinked = self.unlinked.lock().unwrap_or_else(PoisonError::into_inner);
        let outcome = body(&mut unlinked);
        self.has_unlinked.store(!unlinked.is_empty(), Ordering::Relaxed);
        outcome
    }

    /// Fails the calls to members that are declared down, until the node stops.
    pub async fn watch(&self, kernel: Kernel, mut events: Events) {
        loop {
            let event = events.recv().await;
            if let Ok(Some(event)) = &event {
                self.follow_links(&kernel, event);
            }
            match event {
                Ok(Some(Event::Link(PeerEvent::Unreachable { id, refused: true, .. }))) => {
                    self.refuses(&id);
                    kernel.fail_calls(&id);
                }
                Ok(Some(Event::Link(PeerEvent::Up { peer }))) => drop(self.refusing().remove(&peer.node.id)),
                Ok(Some(Event::Ring(gossip::Event::Down { id }))) => kernel.fail_calls(&id),
                Ok(Some(_)) => {}
                Ok(None) => return,
                Err(_missed) => {
                    self.with_unlinked(BTreeMap::clear);
                    let view = self.gossip.view();
                    let down = view.members().iter().filter(|member| self.is_down(&member.id));
                    down.for_each(|member| kernel.fail_calls(&member.id));
                }
            }
        }
    }

    fn refuses(&self, id: &NodeId) {
        let view = self.gossip.view();
        let mut refusing = self.refusing();
        refusing.retain(|id, _| view.member(id).is_some());
        if let Some(member) = view.member(id) {
            refusing.insert(id.clone(), member.incarnation);
        }
    }

    fn refusing(&self) -> MutexGuard<'_, BTreeMap<NodeId, Incarnation>> {
        self.refusing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Members for DownMembers {
    fn relays(&self, kernel: &Kernel, to: &NodeId) -> Vec<NodeId> {
        let (view, local) = (self.gossip.view(), kernel.local().id);
        if view.member(to).is_none_or(|member| member.liveness == Liveness::Down) {
            return Vec::new();
        }
        let others = view.members().iter().map(|member| &member.id).filter(|id| ![to, &local].contains(id));
        others.filter(|id| kernel.is_connected(id)).cloned().collect()
    }

    /// Whether only this node's link to a member is broken. A dead member becomes suspect before this returns true.
    fn is_cut_off(&self, kernel: &Kernel, id: &NodeId) -> bool {
        if !self.has_unlinked.load(Ordering::Relaxed) {
            return false;
        }
        // A session that recovers from a silence accepts calls again without any event.
        let is_connected = kernel.is_connected(id);
        let since =
            self.with_unlinked(
                |unlinked| if is_connected { unlinked.remove(id) } else { unlinked.get(id).copied() },
            );
        !is_connected && since.is_some_and(|since| since.elapsed() >= CUT_OFF_AFTER) && self.is_alive(id)
    }
}

/// Fails a client's calls to nodes that it cannot reach. A client does not take part in gossip.
pub async fn fail_unreachable(kernel: Kernel, mut links: PeerEvents) {
    loop {
        match links.recv().await {
            Ok(Some(PeerEvent::Unreachable { id, .. })) => kernel.fail_calls(&id),
            // Missed events recur, because the kernel keeps dialing the node.
            Ok(Some(_)) | Err(Lagged { .. }) => {}
            Ok(None) => return,
        }
    }
}

/// Longer than a broken session takes to return, and than a silent member takes to be suspected in a small cluster.
const CUT_OFF_AFTER: Duration = Duration::from_secs(3);
