//! An operator's requests for many runs, and for queues. The results have the fields of the classes in `_operating.py`.

use std::time::{Duration, SystemTime};

use clusterluck::durable::seams::times::{YEAR_10000, since_1970};
use clusterluck::host;
use clusterluck::workflow::{
    Action, Filter, Limits, QueueHandle, QueueSummary, Rate, Resume, Selection, Status, TaskSummary,
};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::calls::Outcome;
use crate::peer::{Peer, seconds};
use crate::store::Job;
use crate::workflows::time;

/// The status, the label, the prefix, and the times since and until which runs were started.
pub(crate) type Conditions = (Option<String>, Option<String>, String, Option<f64>, Option<f64>);

/// The operation to rewind to, compensations with what they have reversed, the kept operations, whether all are kept, and whether it
/// is a dry run.
pub(crate) type Choices = (Option<String>, Vec<(String, String)>, Vec<String>, bool, Vec<String>, bool);

/// A concurrency, and a rate as permits in seconds.
type Limit = (Option<u32>, Option<(u32, f64)>);

/// One queue.
#[pyclass(frozen, module = "clusterluck._native")]
pub(crate) struct Queue {
    peer: Py<Peer>,
    name: String,
}

#[pymethods]
impl Queue {
    #[new]
    fn new(peer: Py<Peer>, name: String) -> Self {
        Self { peer, name }
    }

    fn describe(&self, py: Python<'_>) -> PyResult<Job> {
        let queue = self.handle()?;
        Ok(Job::new(py, &self.peer, async move { Ok(summary(&queue.describe().await?)) }))
    }

    fn set_paused(&self, py: Python<'_>, is_paused: bool) -> PyResult<Job> {
        let queue = self.handle()?;
        Ok(Job::new(py, &self.peer, async move {
            Ok(summary(&if is_paused { queue.pause().await } else { queue.resume().await }?))
        }))
    }

    fn set_limits(
        &self,
        py: Python<'_>,
        tenant: Option<String>,
        own: Limit,
        per_tenant: Limit,
    ) -> PyResult<Job> {
        let (queue, mut limits) = (self.handle()?, Limits::new());
        (limits.concurrency, limits.rate) = (own.0, own.1.map(rate).transpose()?);
        (limits.tenant_concurrency, limits.tenant_rate) = (per_tenant.0, per_tenant.1.map(rate).transpose()?);
        Ok(Job::new(py, &self.peer, async move {
            Ok(summary(&match tenant {
                Some(tenant) => queue.set_tenant_limits(&tenant, limits).await?,
                None => queue.set_limits(limits).await?,
            }))
        }))
    }

    fn reset_limits(&self, py: Python<'_>, tenant: Option<String>) -> PyResult<Job> {
        let queue = self.handle()?;
        Ok(Job::new(py, &self.peer, async move {
            Ok(summary(&match tenant {
                Some(tenant) => queue.reset_tenant_limits(&tenant).await?,
                None => queue.reset_limits().await?,
            }))
        }))
    }
}

impl Queue {
    fn handle(&self) -> PyResult<QueueHandle> {
        Ok(QueueHandle::new(&self.peer.get().shared()?.sender.durable(), &self.name))
    }
}

pub(crate) fn filter((status, label, prefix, since, until): Conditions) -> PyResult<Filter> {
    let filter = Filter::new().prefix(&prefix);
    let filter = match status.as_deref() {
        Some("open") => filter.open(),
        Some(status) => filter.status(named::<Status>("status", status)?),
        None => filter,
    };
    let filter = label.as_deref().into_iter().fold(filter, Filter::label);
    let filter = since.map(system_time).transpose()?.into_iter().fold(filter, Filter::since);
    Ok(until.map(system_time).transpose()?.into_iter().fold(filter, Filter::until))
}

pub(crate) fn resume((from, undone, kept, keeps_all, repeated, is_dry_run): Choices) -> Resume {
    let resume = from.iter().fold(Resume::new(), |resume, operation| resume.from(operation));
    let resume = undone.iter().fold(resume, |resume, (by, operation)| resume.undoes(by, operation));
    let resume = kept.iter().fold(resume, |resume, operation| resume.keep(operation));
    let resume = repeated.iter().fold(resume, |resume, operation| resume.repeat(operation));
    let resume = if keeps_all { resume.keep_all() } else { resume };
    if is_dry_run { resume.dry_run() } else { resume }
}

pub(crate) async fn apply(mut selection: Selection, action: Action, id: Option<String>) -> Outcome {
    if let Some(id) = id {
        selection = selection.command_id(id);
    }
    let tally = selection.apply(&action).await?;
    let refusals =
        serde_json::Value::from_iter(tally.refusals.into_iter().map(|(key, error)| (key, error.to_string())));
    Ok(json!({"changed": tally.changed, "unchanged": tally.unchanged, "refused": tally.refused, "refusals": refusals, "already_changed": tally.already_changed}).to_string())
}

/// The variant of this name.
pub(crate) fn named<T: DeserializeOwned>(noun: &str, name: &str) -> PyResult<T> {
    // The error quotes it, and no name is nearly that long.
    serde_json::from_value(name.chars().take(100).collect::<String>().into())
        .map_err(|error| PyValueError::new_err(format!("that is no {noun}: {error}")))
}

/// The seconds since 1970 of a time as the command line takes it.
#[pyfunction]
pub(crate) fn typed_time(text: &str) -> PyResult<f64> {
    let time = since_1970(text, host::time_of_day())
        .map_err(|mistake| PyValueError::new_err(mistake.to_string()))?;
    // Filters have whole milliseconds. The middle of one stays in it, however the float is rounded.
    Ok((time.as_millis() as f64 + 0.5) / 1e3)
}

fn system_time(since_1970: f64) -> PyResult<SystemTime> {
    let time = Duration::try_from_secs_f64(since_1970)
        .ok()
        .filter(|since| *since < YEAR_10000)
        .and_then(|since| SystemTime::UNIX_EPOCH.checked_add(since));
    time.ok_or_else(|| PyValueError::new_err("a time is in seconds since 1970, as `time.time()` returns it"))
}

fn rate((permits, period): (u32, f64)) -> PyResult<Rate> {
    let rate =
        Limits::new().rate(permits, seconds(period)?).rate.filter(|rate| permits > 0 && rate.period_ms > 0);
    rate.ok_or_else(|| {
        PyValueError::new_err("a rate needs a permit and a period; to grant none, pause the queue")
    })
}

fn summary(queue: &QueueSummary) -> String {
    let rate = |rate: Option<Rate>| rate.map(|rate| (rate.permits, time(rate.period_ms)));
    let limits = |limits: Limits| {
        json!({
            "concurrency": limits.concurrency,
            "rate": rate(limits.rate),
            "per_tenant": limits.tenant_concurrency,
            "rate_per_tenant": rate(limits.tenant_rate),
        })
    };
    let tenants = queue.tenants.iter().map(|it| {
        (&it.name, json!({"running": it.running, "waiting": it.waiting, "concurrency": it.concurrency, "rate": rate(it.rate)}))
    });
    let summary = json!({
        "limits": limits(queue.limits),
        "declared": limits(queue.declared),
        "is_paused": queue.is_paused,
        "running": queue.running,
        "waiting": queue.waiting,
        "granted": queue.granted,
        "tenants": serde_json::Value::from_iter(tenants),
        "tasks": queue.tasks.as_ref().map(task_summary),
    });
    summary.to_string()
}

fn task_summary(tasks: &TaskSummary) -> serde_json::Value {
    let workers = tasks.workers.iter().map(|worker| {
        json!({
            "name": worker.name,
            "slots": worker.slots,
            "running": worker.running,
            "overdue": worker.overdue,
            "is_draining": worker.is_draining,
            "silent": time(worker.silent_ms),
            "succeeded": worker.succeeded,
            "failed": worker.failed,
            "is_on_probation": worker.is_on_probation,
            "is_excluded": worker.is_excluded,
        })
    });
    json!({
        "worker_count": tasks.worker_count,
        "slots": tasks.slots,
        "overdue": tasks.overdue,
        "oldest": tasks.oldest_ms.map(time),
        "unserved": tasks.unserved_ms.map(time),
        "workers": Vec::from_iter(workers),
    })
}
