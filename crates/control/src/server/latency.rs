//! Histograms and error counts of calls, operations and syncs.
//!
//! [`Kind`] has no histogram, because earlier releases could not read one. A histogram is sent as the three counters that
//! Prometheus stores for it: `_bucket`, `_sum` and `_count`, in that order.

use std::time::Duration;

use genserver::System;

use crate::metrics::{Kind, Metric, Sample, count, metric};
use crate::protocol::activity::SeriesInfo;

type Labels = Vec<(String, String)>;

pub(super) fn metrics(series: &[SeriesInfo]) -> Vec<Metric> {
    let of = |layers: &[&str], names: &[&str]| -> Vec<(Labels, &SeriesInfo)> {
        let wanted = series.iter().filter(|series| layers.contains(&series.layer.as_str()));
        wanted.map(|series| (labels(names, series), series)).collect()
    };
    let calls = of(&["server", "keyed", "durable"], &["layer", "server", "message"]);
    let operations = of(&["table", "lock", "durable_store"], &["layer", "name", "operation"]);
    let (syncs, outgoing) = (of(&["disk"], &[]), of(&["outgoing"], &[]));
    // Always present, so that an alert detects the first failure.
    let failed_syncs = syncs.iter().flat_map(|(_, series)| series.errors.values()).sum();
    let pending =
        calls.iter().map(|(labels, series)| Sample { labels: labels.clone(), value: count(series.pending) });
    let mut metrics = vec![
        Metric {
            samples: pending.collect(),
            ..metric(Kind::Gauge, "calls_pending", "Received calls that have no reply yet")
        },
        errors("call_errors", "Failed calls to the node's servers", &calls),
        errors("operation_errors", "Failed table, lock and durable operations", &operations),
        errors("outgoing_call_errors", "The node's failed calls to other nodes and to keys", &outgoing),
        Metric {
            samples: vec![Sample { labels: Vec::new(), value: count(failed_syncs) }],
            ..metric(Kind::Counter, "fsync_errors", "Failed fsyncs of the process")
        },
    ];
    metrics.extend(histogram("call", "Time from a call's arrival at a server to its reply", &calls));
    metrics.extend(histogram(
        "operation",
        "Latency of a table, lock or durable operation, as seen by its caller",
        &operations,
    ));
    metrics.extend(histogram("fsync", "Latency of an fsync of a file or directory", &syncs));
    metrics.extend(of_workflows(series));
    metrics
}

/// The attempts of workflows, by step. The metrics without that label are released, and so cannot gain it.
pub(super) fn of_attempts(servers: &System) -> Vec<Metric> {
    let mut durations =
        histogram("workflow_attempt", "Duration of one attempt of a step, transaction or task", &[]);
    let mut failures =
        errors("workflow_attempt_errors", "Failed and lost attempts of a step, transaction or task", &[]);
    for subject in servers.statistics().subjects() {
        for (operation, steps) in subject.attempts().totals() {
            for (step, totals) in steps {
                let labels = vec![
                    ("kind".to_owned(), subject.name().to_owned()),
                    ("operation".to_owned(), operation.to_owned()),
                    ("step".to_owned(), step),
                ];
                add_series(
                    &mut durations,
                    &labels,
                    totals.cumulative(),
                    totals.sum.as_secs_f64(),
                    totals.count,
                );
                for (error, number) in totals.errors {
                    failures.samples.push(sample(&labels, "error", error.to_owned(), number));
                }
            }
        }
    }
    durations.into_iter().chain([failures]).filter(|metric| !metric.samples.is_empty()).collect()
}

/// A node without workflows has none of these.
fn of_workflows(series: &[SeriesInfo]) -> Vec<Metric> {
    let of = |operations: &[&str]| -> Vec<(Labels, &SeriesInfo)> {
        let wanted =
            series.iter().filter(|one| one.layer == "workflow" && operations.contains(&&*one.operation));
        let labels = |one: &SeriesInfo| {
            let operation = (operations.len() > 1).then(|| ("operation".to_owned(), one.operation.clone()));
            [("kind".to_owned(), one.name.clone())].into_iter().chain(operation).collect()
        };
        wanted.map(|one| (labels(one), one)).collect()
    };
    let failures = |series: &SeriesInfo| series.errors.values().sum::<u64>();
    let counter = |name, help, samples| Metric { samples, ..metric(Kind::Counter, name, help) };
    let events = |operation| {
        let sample = |(labels, series)| Sample { labels, value: count(failures(series)) };
        of(&[operation]).into_iter().map(sample).collect()
    };
    let mut outcomes = Vec::new();
    for (labels, series) in of(&["run"]) {
        let completed = ("completed".to_owned(), series.latency.count().saturating_sub(failures(series)));
        let all = [completed].into_iter().chain(series.errors.clone());
        outcomes.extend(all.map(|(outcome, runs)| sample(&labels, "outcome", outcome, runs)));
    }
    let steps = of(&["step", "transaction"]);
    let mut metrics = vec![
        counter("workflow_runs", "Runs of workflows that have ended on the node", outcomes),
        counter("workflow_pauses", "Times that a run was paused", events("pause")),
        counter(
            "workflow_warnings",
            "Times that a replay has found a problem, and gone on",
            events("warning"),
        ),
        counter(
            "workflow_messages_rejected",
            "Starts and signals from turns that a run has rejected, or that no run has started for",
            events("message"),
        ),
        errors("workflow_step_errors", "Failed attempts of workflow steps and transactions", &steps),
        errors("workflow_task_errors", "Failed and lost attempts of tasks", &of(&["task"])),
    ];
    metrics.extend(histogram(
        "workflow_step",
        "Duration of one attempt of a workflow step or transaction",
        &steps,
    ));
    metrics.retain(|metric| !metric.samples.is_empty());
    metrics
}

fn labels(names: &[&str], series: &SeriesInfo) -> Labels {
    let values = [&series.layer, &series.name, &series.operation];
    names.iter().zip(values).map(|(name, value)| ((*name).to_owned(), value.clone())).collect()
}

fn sample(labels: &Labels, name: &str, value: String, number: u64) -> Sample {
    let labels = labels.iter().cloned().chain([(name.to_owned(), value)]).collect();
    Sample { labels, value: count(number) }
}

fn errors(name: &str, help: &str, series: &[(Labels, &SeriesInfo)]) -> Metric {
    let samples = series.iter().flat_map(|(labels, series)| {
        series.errors.iter().map(move |(error, number)| sample(labels, "error", error.clone(), *number))
    });
    Metric { samples: samples.collect(), ..metric(Kind::Counter, name, help) }
}

fn histogram(of: &str, help: &str, series: &[(Labels, &SeriesInfo)]) -> [Metric; 3] {
    let part = |suffix| metric(Kind::Counter, &format!("{of}_duration_seconds_{suffix}"), help);
    let mut parts = ["bucket", "sum", "count"].map(part);
    for (labels, SeriesInfo { latency, .. }) in series {
        add_series(&mut parts, labels, latency.cumulative(), latency.sum_seconds(), latency.count());
    }
    parts
}

fn add_series(
    [buckets, sums, counts]: &mut [Metric; 3],
    labels: &Labels,
    cumulative: impl Iterator<Item = (Duration, u64)>,
    sum_seconds: f64,
    total: u64,
) {
    let bounded = cumulative.map(|(bound, number)| (bound_label(bound.as_secs_f64()), number));
    let all = bounded.chain([("+Inf".to_owned(), total)]);
    buckets.samples.extend(all.map(|(bound, number)| sample(labels, "le", bound, number)));
    sums.samples.push(Sample { labels: labels.clone(), value: sum_seconds });
    counts.samples.push(Sample { labels: labels.clone(), value: count(total) });
}

/// OpenMetrics' canonical numbers have two digits in an exponent.
fn bound_label(seconds: f64) -> String {
    format!("{seconds:?}").replace("e-", "e-0")
}
