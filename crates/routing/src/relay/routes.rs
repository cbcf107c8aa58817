//! Notices a broken link, finds a member that reaches its other end, and returns to the link when it works again.
//!
//! A task watches each node while it is being called. A link that answers its calls sees no extra message. All of this decides only
//! progress: a wrong guess costs a hop.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::slice;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::task::Poll;
use std::time::Duration;

use netkernel::host::{self, Tasks};
use netkernel::{CallError, Kernel, Net, NodeId, Refusal};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::{Instant, sleep};

use super::wire::{Hop, Names};

/// What a node or client knows of the members.
pub trait Members: Send + Sync + 'static {
    /// The members that may reach a node. It is empty if that node is known to be down.
    fn relays(&self, kernel: &Kernel, to: &NodeId) -> Vec<NodeId>;

    /// Whether a node is up, and has had no session with this one for so long that calls should not wait for one.
    fn is_cut_off(&self, kernel: &Kernel, id: &NodeId) -> bool;
}

/// The routes to the nodes that are being called. Each entry has one task, which alone changes its path and removes it.
pub(super) struct Routes {
    kernel: Kernel,
    members: Arc<dyn Members>,
    names: Names,
    tasks: Tasks,
    routes: RwLock<BTreeMap<NodeId, Route>>,
}

struct Route {
    path: Path,
    /// Set by callers, so that they need neither the write lock nor the clock.
    is_used: AtomicBool,
    /// When the task last found it set.
    used: Instant,
    /// Gives up the calls on the link that their layer resends. Each of them holds a reference.
    direct: Arc<Notify>,
    /// The same for the calls that went through a relay.
    relayed: Arc<Notify>,
}

/// How a call leaves this node.
pub(super) struct Departure {
    pub(super) relay: Option<NodeId>,
    /// Completes when the call should be resent on another path. `None` if it cannot be resent.
    pub(super) lost: Option<OwnedNotified>,
}

#[derive(Clone, PartialEq, Eq)]
enum Path {
    Direct,
    Via(NodeId),
    /// The link does not answer, and neither does a relay. Calls wait for the link.
    Missing,
}

impl Routes {
    pub(super) fn new(kernel: Kernel, members: Arc<dyn Members>, names: Names, tasks: Tasks) -> Self {
        Self { kernel, members, names, tasks, routes: RwLock::default() }
    }

    /// The link is watched from now on.
    pub(super) fn for_call(self: &Arc<Self>, to: &NodeId, is_resent: bool) -> Departure {
        if let Some(route) = self.read().get(to) {
            route.is_used.store(true, Ordering::Relaxed);
            return route.departure(is_resent);
        }
        let mut routes = self.write();
        let route = routes.entry(to.clone()).or_insert_with(|| {
            self.tasks.spawn(Arc::clone(self).watch(to.clone()));
            Route::new()
        });
        route.departure(is_resent)
    }

    /// A cast follows the calls. It gets no answer, so it cannot reveal a broken link.
    pub(super) fn for_cast(&self, to: &NodeId) -> Option<NodeId> {
        self.relay(to).and_then(|_| self.path_in_use(to)?.into_relay())
    }

    /// Asking counts as a use, so that the search goes on while callers are turned away.
    pub(super) fn has_none(&self, to: &NodeId) -> bool {
        self.path_in_use(to) == Some(Path::Missing)
    }

    pub(super) fn relay(&self, to: &NodeId) -> Option<NodeId> {
        self.read().get(to)?.path.clone().into_relay()
    }

    fn path_in_use(&self, to: &NodeId) -> Option<Path> {
        self.read().get(to).map(|route| {
            route.is_used.store(true, Ordering::Relaxed);
            route.path.clone()
        })
    }

    async fn watch(self: Arc<Self>, to: NodeId) {
        loop {
            sleep(CHECKED_EVERY).await;
            let silence = self.kernel.unanswered_for(&to);
            let is_recent = self.write().get_mut(&to).is_some_and(|route| route.unused_for() < WATCHED_FOR);
            let patience = if is_recent { CHECKED_EVERY } else { SLOW_CALL_PINGED_AFTER };
            if silence >= Some(patience) || !self.kernel.is_connected(&to) {
                host::select! {
                    biased;
                    () = self.link_answers(&to) => self.set_path(&to, Path::Direct),
                    // Boxed, because few tasks come this far.
                    () = Box::pin(self.bypass(&to)) => return,
                }
            }
            if self.forget_if_unused(&to, if silence.is_some() { WATCHED_FOR } else { CHECKED_EVERY }) {
                return;
            }
        }
    }

    async fn link_answers(&self, to: &NodeId) {
        while self.kernel.ping(to, PROBE_WITHIN).await.is_err() {
            sleep(ROUND).await;
        }
    }

    /// Keeps a relay for a link that does not answer. Returns when the route was forgotten.
    async fn bypass(&self, to: &NodeId) {
        let began = Instant::now();
        for round in 0.. {
            sleep(ROUND).await;
            if self.forget_if_unused(to, BYPASSED_FOR) {
                return;
            }
            let before = self.relay(to);
            let relay = match self.first_to_reach(to, before.clone()).await {
                None => self.first_to_reach(to, self.candidates(to, round)).await,
                kept => kept,
            };
            self.set_path(to, relay.clone().map_or(Path::Missing, Path::Via));
            // The layers retry the failed calls, on the new path.
            if relay.is_some() || self.members.is_cut_off(&self.kernel, to) {
                self.kernel.fail_queued_calls(to, &self.names.layers);
            }
            if relay.is_some() && began.elapsed() >= LOST_AFTER && self.is_silent(to) {
                self.give_up(to, |route| &route.direct);
            }
            if let Some(before) = before.filter(|before| relay.as_ref() != Some(before)) {
                self.kernel.fail_queued_calls(&before, slice::from_ref(&self.names.relay));
                if self.is_silent(&before) {
                    self.give_up(to, |route| &route.relayed);
                }
            }
        }
    }

    /// Counts as a use, so that the route is still there for the retries.
    fn give_up(&self, to: &NodeId, calls: fn(&Route) -> &Notify) {
        if let Some(route) = self.read().get(to) {
            route.is_used.store(true, Ordering::Relaxed);
            calls(route).notify_waiters();
        }
    }

    /// A link that is merely slow receives something now and then, and keeps its calls.
    fn is_silent(&self, id: &NodeId) -> bool {
        self.kernel.unanswered_for(id) >= Some(LOST_AFTER)
    }

    /// A few members, and others in each round.
    fn candidates(&self, to: &NodeId, round: usize) -> Vec<NodeId> {
        let mut members = self.members.relays(&self.kernel, to);
        let skipped = (round * CANDIDATES).checked_rem(members.len()).unwrap_or(0);
        members.rotate_left(skipped);
        members.truncate(CANDIDATES);
        members
    }

    /// Probes a node through these members at once. Only a relay and a target that know the protocol let a probe succeed.
    async fn first_to_reach(&self, to: &NodeId, relays: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
        let probe = Hop::Forward { to: to.clone(), layer: None }.encode(&[]);
        let call = |relay| (self.kernel.call(&relay, &self.names.relay, probe.clone(), PROBE_WITHIN), relay);
        let mut probes: Vec<_> = relays.into_iter().map(call).collect();
        poll_fn(|context| {
            let mut found = None;
            probes.retain_mut(|(call, relay)| match Pin::new(call).poll(context) {
                Poll::Pending => true,
                // A full relay pushes back on callers, as a full server does.
                Poll::Ready(
                    Ok(_) | Err(CallError::Busy { .. } | CallError::Refused(Refusal::Overloaded)),
                ) => {
                    found.get_or_insert_with(|| relay.clone());
                    false
                }
                Poll::Ready(Err(_)) => false,
            });
            if found.is_some() || probes.is_empty() { Poll::Ready(found) } else { Poll::Pending }
        })
        .await
    }

    fn set_path(&self, to: &NodeId, path: Path) {
        let before = self.write().get_mut(to).map(|route| std::mem::replace(&mut route.path, path.clone()));
        match (before, path) {
            (Some(before), path) if before == path => {}
            (_, Path::Via(by)) => {
                tracing::info!(target: LOG, %to, %by, "a link does not answer: calls go through another member");
            }
            (Some(Path::Via(_)), Path::Direct) => {
                tracing::info!(target: LOG, %to, "a link answers again: calls are no longer relayed");
            }
            _ => {}
        }
    }

    fn forget_if_unused(&self, to: &NodeId, unused_for: Duration) -> bool {
        let mut routes = self.write();
        let route = routes.get_mut(to).expect("only its task removes a route");
        route.unused_for() >= unused_for && !route.is_awaited() && routes.remove(to).is_some()
    }

    fn read(&self) -> RwLockReadGuard<'_, BTreeMap<NodeId, Route>> {
        self.routes.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, BTreeMap<NodeId, Route>> {
        self.routes.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Route {
    fn new() -> Self {
        let (direct, relayed) = Default::default();
        Self { path: Path::Direct, is_used: false.into(), used: Instant::now(), direct, relayed }
    }

    fn departure(&self, is_resent: bool) -> Departure {
        let relay = self.path.clone().into_relay();
        let calls = if relay.is_some() { &self.relayed } else { &self.direct };
        Departure { relay, lost: is_resent.then(|| Arc::clone(calls).notified_owned()) }
    }

    fn unused_for(&mut self) -> Duration {
        if std::mem::take(self.is_used.get_mut()) {
            self.used = Instant::now();
        }
        self.used.elapsed()
    }

    /// Whether a call waits that may have to be given up.
    fn is_awaited(&self) -> bool {
        Arc::strong_count(&self.direct) > 1 || Arc::strong_count(&self.relayed) > 1
    }
}

impl Path {
    fn into_relay(self) -> Option<NodeId> {
        match self {
            Self::Via(relay) => Some(relay),
            Self::Direct | Self::Missing => None,
        }
    }
}

/// How many members are probed at once.
pub const CANDIDATES: usize = 3;
/// A link that has been silent for this long while calls wait is pinged.
const CHECKED_EVERY: Duration = Duration::from_millis(100);
/// After this long without a new call, the link is watched only for calls that can be resent.
const WATCHED_FOR: Duration = Duration::from_secs(1);
/// Such a call may wait for hours, as a watch does, so it causes fewer pings.
const SLOW_CALL_PINGED_AFTER: Duration = Duration::from_millis(500);
/// The head start of the ping, and the pause between two probes. Longer than TCP takes to resend a lost packet.
const ROUND: Duration = Duration::from_millis(250);
/// Two round trips between continents, and a queue.
const PROBE_WITHIN: Duration = Duration::from_secs(2);
/// Then a silent link's calls are resent, if they can be. It leaves time for that within a call's default timeout, and within the four
/// seconds after which a keyed server starts without all members' answers.
const LOST_AFTER: Duration = Duration::from_secs(1);
/// By then a silent session has ended, so the next call is queued and not lost.
const BYPASSED_FOR: Duration = Duration::from_secs(10);
const LOG: &str = "clusterluck::relay::routes";
