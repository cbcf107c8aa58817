//! Nodes whose messages arrive before the gossip that makes them members.
//!
//! A node may learn of this node from a third, and call it immediately. An unknown sender therefore gets a grace period
//! before it is treated as a node of another ring.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use gossip::Gossip;
use netkernel::{Dispatch, NodeId, Peer, Refusal, Responder, ServerName, host, trace::Trace};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// The nodes that are not known to be members, and their waiting calls.
pub struct Newcomers {
    gossip: Gossip,
    tasks: TaskTracker,
    stop: CancellationToken,
    /// When each node's first message arrived.
    since: Mutex<BTreeMap<NodeId, Instant>>,
    waiting: Arc<Semaphore>,
}

impl Newcomers {
    /// Waiting calls run in `tasks`, and are rejected at `stop`.
    pub fn new(gossip: Gossip, tasks: TaskTracker, stop: CancellationToken) -> Self {
        let waiting = Arc::new(Semaphore::new(CALLS_MAX));
        Self { gossip, tasks, stop, since: Mutex::default(), waiting }
    }

    /// The end of this node's grace period, or `None` if it has passed.
    pub(crate) fn expected_until(&self, id: &NodeId) -> Option<Instant> {
        let now = Instant::now();
        let mut since = self.since.lock().unwrap_or_else(PoisonError::into_inner);
        if !since.contains_key(id) {
            since.retain(|_, first| now.duration_since(*first) < GRACE_RENEWED_AFTER);
            since.insert(id.clone(), now);
        }
        let until = since.get(id).map(|first| *first + GRACE);
        until.filter(|until| now < *until)
    }

    /// Forwards a call once its sender is known to be a member, or rejects it.
    pub(crate) fn call(
        &self,
        servers: Arc<dyn Dispatch>,
        (from, until): (Arc<Peer>, Instant),
        (server, body): (ServerName, Bytes),
        responder: Responder,
    ) {
        let Ok(place) = Arc::clone(&self.waiting).try_acquire_owned() else {
            return responder.refuse(Refusal::Overloaded);
        };
        let (mut views, stop) = (self.gossip.watch(), self.stop.clone());
        #[expect(clippy::disallowed_methods, reason = "it serves one call, whose caller learns of a panic")]
        self.tasks.spawn(Trace::current().run(async move {
            let _place = place;
            let known = views.until(|view| view.member(&from.node.id).is_some());
            host::select! {
                known = tokio::time::timeout_at(until, known) => match known {
                    Ok(Some(_)) => servers.call(&from, &server, body, responder),
                    _ => responder.refuse(Refusal::ForeignRing),
                },
                () = responder.cancelled() => {}
                () = stop.cancelled() => responder.refuse(Refusal::Draining),
            }
        }));
    }
}

/// Two rounds of anti-entropy: by then every node that has a session with a member knows it.
const GRACE: Duration = Duration::from_secs(2);
/// A node that still calls after this long gets another grace period.
const GRACE_RENEWED_AFTER: Duration = Duration::from_secs(600);
/// The limit on waiting calls. Further calls are rejected as overloaded.
const CALLS_MAX: usize = 256;
