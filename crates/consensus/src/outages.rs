//! The log lines about replicas that do not answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use netcore::NodeId;
use tokio::time::Instant;

/// Logs once when a node's replicas have not answered for some seconds, and once when they answer again.
///
/// Clones share their state, so that many groups log one line together.
#[derive(Debug, Clone)]
pub struct Outages {
    of: &'static str,
    nodes: Arc<Mutex<BTreeMap<NodeId, Outage>>>,
}

#[derive(Debug)]
struct Outage {
    first: Instant,
    last: Instant,
    is_logged: bool,
}

impl Outages {
    /// `of` names the groups in the log, such as `the lock service`.
    #[must_use]
    pub fn new(of: &'static str) -> Self {
        Self { of, nodes: Arc::default() }
    }

    /// Records the outcome of a request.
    pub(crate) fn record(&self, node: &NodeId, has_answered: bool) {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        if has_answered {
            if nodes.remove(node).is_some_and(|outage| outage.is_logged) {
                tracing::info!(of = self.of, %node, "a replica answers again");
            }
            return;
        }
        let now = Instant::now();
        nodes.retain(|_, outage| now - outage.last < FORGOTTEN_AFTER);
        let outage = nodes.entry(node.clone()).or_insert(Outage { first: now, last: now, is_logged: false });
        outage.last = now;
        if now - outage.first >= LOGGED_AFTER && !std::mem::replace(&mut outage.is_logged, true) {
            tracing::warn!(of = self.of, %node, "a replica does not answer; retrying");
        }
    }
}

/// Longer than a restart, or the creation of a new replica.
const LOGGED_AFTER: Duration = Duration::from_secs(3);
/// A node that is no longer asked may never answer again.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
