//! Checks the health of a node in the background, for its metrics.

use std::sync::Arc;
use std::time::Duration;

use super::readiness::{self, Health};
use crate::node::Operated;
use crate::node::last_health::of_health;

/// Begins a check, unless one is running.
pub(crate) fn begin_check(node: &Arc<Operated>) {
    if !node.last_health.is_checking.send_if_modified(|is_checking| !std::mem::replace(is_checking, true)) {
        return;
    }
    let checked = Arc::clone(node);
    let check = async move {
        let panics = checked.servers.panics();
        let health = panics.contain("the health check", Box::pin(readiness::health(&checked)));
        let health = tokio::time::timeout(CHECKED_WITHIN, health);
        let health = checked.stop.run_until_cancelled(health).await.and_then(Result::ok).flatten();
        // A node that hangs or stops fails its probe too.
        let is_ready = health.as_ref().is_some_and(Health::is_ready);
        *checked.last_health.metrics() =
            of_health(is_ready, &health.map(|health| health.findings).unwrap_or_default());
        checked.last_health.is_checking.send_replace(false);
    };
    node.tasks.spawn(check);
}

/// Waits for a check. If it is slow, the metrics show the one before.
pub(crate) async fn check(node: &Arc<Operated>) {
    begin_check(node);
    let mut is_checking = node.last_health.is_checking.subscribe();
    drop(tokio::time::timeout(AWAITED_FOR, is_checking.wait_for(|is_checking| !is_checking)).await);
}

/// A check takes three seconds at most, unless a disk hangs.
const CHECKED_WITHIN: Duration = Duration::from_secs(5);
/// Well below the timeouts of the command line and of Prometheus.
const AWAITED_FOR: Duration = Duration::from_secs(2);
