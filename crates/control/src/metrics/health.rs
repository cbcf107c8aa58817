//! Readiness and findings as metrics, so that one alert covers every cause.
//!
//! A check of the node's health waits for disks and peers, and measuring must not wait. So the metrics show the last check, and reading
//! them begins the next. A node whose metrics are not read checks nothing.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use netkernel::host::watch;
use tokio::runtime::Handle;

use super::{Kind, Metric, Sample, gauge, metric};
use crate::node::Operated;
use crate::readiness::{self, Health};
use crate::status::{Finding, Severity};

/// The last check of a node's health.
pub(crate) struct LastHealth {
    metrics: Mutex<Vec<Metric>>,
    is_checking: watch::Sender<bool>,
    /// An exporter may read the metrics from any thread.
    runtime: Handle,
}

impl LastHealth {
    pub(crate) fn new() -> Self {
        let metrics = Mutex::new(of_health(false, &[]));
        Self { metrics, is_checking: watch::channel(false).0, runtime: Handle::current() }
    }

    pub(super) fn metrics(&self) -> MutexGuard<'_, Vec<Metric>> {
        self.metrics.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Begins a check, unless one is running.
pub(crate) fn begin_check(node: &Arc<Operated>) {
    if !node.last_health.is_checking.send_if_modified(|is_checking| !std::mem::replace(is_checking, true)) {
        return;
    }
    let checked = Arc::clone(node);
    let check = async move {
        let health = tokio::time::timeout(CHECKED_WITHIN, readiness::health(&checked));
        let health = checked.stop.run_until_cancelled(health).await.and_then(Result::ok);
        // A node that hangs or stops fails its probe too.
        let is_ready = health.as_ref().is_some_and(Health::is_ready);
        *checked.last_health.metrics() =
            of_health(is_ready, &health.map(|health| health.findings).unwrap_or_default());
        checked.last_health.is_checking.send_replace(false);
    };
    node.tasks.spawn_on(check, &node.last_health.runtime);
}

/// Waits for a check. If it is slow, the metrics show the one before.
pub(crate) async fn check(node: &Arc<Operated>) {
    begin_check(node);
    let mut is_checking = node.last_health.is_checking.subscribe();
    drop(tokio::time::timeout(AWAITED_FOR, is_checking.wait_for(|is_checking| !is_checking)).await);
}

fn of_health(is_ready: bool, findings: &[Finding]) -> Vec<Metric> {
    let mut counts = BTreeMap::new();
    for Finding { code, severity, subject, .. } in findings {
        let severity = match severity {
            Severity::Warning => "warning",
            Severity::Fault => "fault",
            Severity::NotReady => "not_ready",
        };
        *counts
            .entry([("code", code.as_str()), ("severity", severity), ("subject", subject)])
            .or_insert(0.0) += 1.0;
    }
    let samples = counts.into_iter().map(|(labels, value)| Sample {
        labels: labels.map(|(name, text)| (name.to_owned(), text.to_owned())).into(),
        value,
    });
    vec![
        gauge("ready", "Whether the node is ready", f64::from(u8::from(is_ready))),
        Metric {
            samples: samples.collect(),
            ..metric(Kind::Gauge, "findings", "The node's problems, by the code that `doctor` shows")
        },
    ]
}

/// A check takes three seconds at most, unless a disk hangs.
const CHECKED_WITHIN: Duration = Duration::from_secs(5);
/// Well below the timeouts of the command line and of Prometheus.
const AWAITED_FOR: Duration = Duration::from_secs(2);
