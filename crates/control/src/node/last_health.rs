//! Readiness and findings as metrics, so that one alert covers every cause.
//!
//! A check of the node's health waits for disks and peers, and measuring must not wait. So the metrics show the last check, and reading
//! them begins the next. A node whose metrics are not read checks nothing.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use netkernel::host::watch;

use crate::metrics::{Kind, Metric, Sample, gauge, metric};
use crate::protocol::status::{Finding, Severity};

/// The last check of a node's health.
pub(crate) struct LastHealth {
    metrics: Mutex<Vec<Metric>>,
    /// The metrics that the layers have fetched. They are stored apart, so that a slow check does not delay them.
    fetched: Mutex<Vec<Metric>>,
    pub(crate) is_checking: watch::Sender<bool>,
}

impl LastHealth {
    pub(crate) fn new() -> Self {
        let metrics = Mutex::new(of_health(false, &[]));
        Self { metrics, fetched: Mutex::default(), is_checking: watch::channel(false).0 }
    }

    pub(crate) fn metrics(&self) -> MutexGuard<'_, Vec<Metric>> {
        self.metrics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn fetched(&self) -> MutexGuard<'_, Vec<Metric>> {
        self.fetched.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) fn of_health(is_ready: bool, findings: &[Finding]) -> Vec<Metric> {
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
