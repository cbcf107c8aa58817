//! Checks the health of a node in the background, for its metrics.

use std::sync::Arc;
use std::time::Duration;

use netkernel::BoxFuture;

use super::readiness::{self, Health};
use crate::node::Operated;
use crate::node::last_health::of_health;

/// Begins a check, unless one is running.
pub(crate) fn begin_check(node: &Arc<Operated>) {
    if !node.last_health.is_checking.send_if_modified(|is_checking| !std::mem::replace(is_checking, true)) {
        return;
    }
    let checked = Arc::clone(node);
    node.tasks.spawn(async move {
        tokio::join!(check_health(&checked), fetch_metrics(&checked));
        checked.last_health.is_checking.send_replace(false);
    });
}

/// Waits for a check. If it is slow, the metrics show the one before.
pub(crate) async fn check(node: &Arc<Operated>) {
    begin_check(node);
    let mut is_checking = node.last_health.is_checking.subscribe();
    drop(tokio::time::timeout(AWAITED_FOR, is_checking.wait_for(|is_checking| !is_checking)).await);
}

async fn check_health(node: &Operated) {
    let health = bounded(node, "the health check", Box::pin(readiness::health(node))).await;
    // A node that hangs or stops fails its probe too.
    let is_ready = health.as_ref().is_some_and(Health::is_ready);
    *node.last_health.metrics() = of_health(is_ready, &health.map_or_default(|health| health.findings));
}

async fn fetch_metrics(node: &Operated) {
    let mut metrics = Vec::new();
    for layer in &node.layers {
        metrics.extend(bounded(node, "fetching metrics", layer.fetch_metrics()).await.unwrap_or_default());
    }
    *node.last_health.fetched() = metrics;
}

/// `None` if the work panics or hangs, or if the node stops.
async fn bounded<T>(node: &Operated, part: &'static str, work: BoxFuture<'_, T>) -> Option<T> {
    let panics = node.servers.panics();
    let work = tokio::time::timeout(CHECKED_WITHIN, panics.contain(part, work));
    node.stop.run_until_cancelled(work).await?.ok()?
}

/// A check takes three seconds at most, unless a disk hangs.
const CHECKED_WITHIN: Duration = Duration::from_secs(5);
/// Well below the timeouts of the command line and of Prometheus.
const AWAITED_FOR: Duration = Duration::from_secs(2);
