//! Reports on the workers and the backlog of each kind of tasks.

use std::time::Duration;

use control::metrics::{Kind, Metric, Sample, count, metric};
use control::{Finding, Severity, TaskInfo, WorkerInfo};
use durable::{Caller, Service};
use futures_util::future::join_all;
use workflow::{Bottleneck, QUEUE_PREFIX, QueueSummary, TASK_PREFIX, TaskSummary, WorkerSummary};

use super::findings::{command, quoted};
use super::stuck::describe_queue;

/// Each node that declares a task reports the whole cluster's values, so that an autoscaler may read any of them.
///
/// A queue that does not answer has no samples. A zero would stop the workers, and an old value would hide the outage.
pub(in crate::durable) async fn measure(service: &Service) -> Vec<Metric> {
    let store = service.caller();
    let kinds = service.kinds();
    let reads = Vec::from_iter(kinds.iter().map(|kind| read(&store, kind)));
    let readings = join_all(reads).await;
    let gauge = |name, help, value: fn(&QueueSummary, &TaskSummary) -> f64| {
        let samples = readings.iter().flatten().filter_map(|(task, queue)| {
            let labels = vec![("task".to_owned(), task.clone())];
            Some(Sample { labels, value: value(queue, queue.tasks.as_ref()?) })
        });
        Metric { samples: samples.collect(), ..metric(Kind::Gauge, name, help) }
    };
    let mut metrics = vec![
        gauge("task_workers", "Workers of the task, including draining ones", |_, tasks| {
            count(tasks.worker_count)
        }),
        gauge("task_slots", "Slots of the workers that are not draining or excluded", |_, tasks| {
            count(tasks.slots)
        }),
        gauge("task_waiting", "Attempts that wait for a worker or a limit", |queue, _| count(queue.waiting)),
        gauge("task_running", "Attempts that are assigned to workers", |queue, _| count(queue.running)),
        gauge("task_overdue", "Attempts that ignore a timeout or a cancellation", |_, tasks| {
            count(tasks.overdue)
        }),
        gauge("task_oldest_waiting_seconds", "Age of the oldest waiting attempt", |_, tasks| {
            Duration::from_millis(tasks.oldest_ms.unwrap_or(0)).as_secs_f64()
        }),
        gauge("task_paused", "Whether the queue of the task is paused", |queue, _| {
            f64::from(u8::from(queue.is_paused))
        }),
    ];
    metrics.retain(|metric| !metric.samples.is_empty());
    metrics
}

/// Any other queue has none.
pub(super) fn findings(name: &str, queue: &QueueSummary) -> Vec<Finding> {
    let Some((task, tasks)) = name.strip_prefix(TASK_PREFIX).zip(queue.tasks.as_ref()) else {
        return Vec::new();
    };
    let unserved = unserved(task, tasks).filter(|_| !queue.is_paused);
    [unserved, overdue(task, tasks), failing(task, tasks), limited(name, task, queue, tasks)]
        .into_iter()
        .flatten()
        .collect()
}

pub(super) fn info(tasks: TaskSummary) -> TaskInfo {
    let mut info = TaskInfo::default();
    info.worker_count = tasks.worker_count;
    info.slots = tasks.slots;
    info.overdue = tasks.overdue;
    info.oldest_ms = tasks.oldest_ms;
    info.excluded = tasks.excluded;
    info.workers = tasks.workers.into_iter().map(worker_info).collect();
    info
}

fn worker_info(worker: WorkerSummary) -> WorkerInfo {
    let mut info = WorkerInfo::default();
    info.name = worker.name;
    info.slots = worker.slots;
    info.running = worker.running;
    info.overdue = worker.overdue;
    info.is_draining = worker.is_draining;
    info.silent_ms = worker.silent_ms;
    info.succeeded = worker.succeeded;
    info.failed = worker.failed;
    info.is_on_probation = worker.is_on_probation;
    info.is_excluded = worker.is_excluded;
    info
}

/// The name and the queue of a task, if the durable kind is one.
async fn read(store: &Caller, kind: &str) -> Option<(String, QueueSummary)> {
    let queue = kind.strip_prefix(QUEUE_PREFIX)?;
    let task = queue.strip_prefix(TASK_PREFIX)?;
    Some((task.to_owned(), describe_queue(store, queue).await?))
}

/// Both times count: an old backlog may have just lost its workers or its leader, and an idle kind may have had no worker for days.
fn unserved(task: &str, tasks: &TaskSummary) -> Option<Finding> {
    if Duration::from_millis(tasks.oldest_ms?.min(tasks.unserved_ms?)) < UNSERVED_AFTER {
        return None;
    }
    let workers = if tasks.worker_count == 0 { "no worker" } else { "only draining or excluded workers" };
    let problem = format!("has had a backlog for over a minute, and has {workers}");
    let advice =
        format!("start a worker for it, or check the workers' logs; see {}", command("tasks", &[task]));
    Some(Finding::new("no-worker", Severity::Fault, &subject(task), problem, &advice))
}

fn overdue(task: &str, tasks: &TaskSummary) -> Option<Finding> {
    let worker = tasks.workers.iter().find(|worker| worker.overdue > 0)?;
    let problem = format!(
        "has an attempt on the worker {:?} that has ignored its timeout or cancellation",
        worker.name
    );
    let advice = format!(
        "kill that worker, and have the task call `check` more often; {} lists all such workers",
        command("tasks", &[task])
    );
    Some(Finding::new("task-overdue", Severity::Warning, &subject(task), problem, &advice))
}

fn failing(task: &str, tasks: &TaskSummary) -> Option<Finding> {
    let worker = tasks.workers.iter().find(|worker| worker.is_on_probation && !worker.is_excluded)?;
    let problem =
        format!("keeps failing on the worker {:?}, although other workers complete it", worker.name);
    let exclude = command(&format!("tasks --exclude={}", quoted(&worker.name)), &[task]);
    let advice = format!("check that worker's log and machine; {exclude} takes it out");
    Some(Finding::new("worker-failing", Severity::Warning, &subject(task), problem, &advice))
}

/// More workers would not shorten such a backlog. A pause and a limit of 0 are reported as for any queue.
fn limited(name: &str, task: &str, queue: &QueueSummary, tasks: &TaskSummary) -> Option<Finding> {
    if Duration::from_millis(tasks.oldest_ms?) < UNSERVED_AFTER || queue.running >= tasks.slots {
        return None;
    }
    let limit = queue.tenants.iter().find_map(|tenant| match tenant.bottleneck? {
        Bottleneck::Concurrency if queue.running > 0 => Some("its concurrency limit".to_owned()),
        Bottleneck::Rate => Some("its rate limit".to_owned()),
        Bottleneck::TenantConcurrency if tenant.running > 0 => {
            Some(format!("the concurrency limit of its tenant {:?}", tenant.name))
        }
        Bottleneck::TenantRate => Some(format!("the rate limit of its tenant {:?}", tenant.name)),
        _ => None,
    })?;
    let problem =
        format!("has had a backlog for over a minute, which waits for {limit} while workers have free slots");
    let advice = format!("if that is not intended, raise the limit with {}", command("queue", &[name]));
    Some(Finding::new("task-limited", Severity::Warning, &subject(task), problem, &advice))
}

fn subject(task: &str) -> String {
    format!("the task `{task}`")
}

/// Workers have restarted, or have found a new leader, by then.
const UNSERVED_AFTER: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    fn found(tasks: TaskSummary, is_paused: bool) -> Vec<Finding> {
        let mut queue = QueueSummary::default();
        queue.tasks = Some(tasks);
        queue.is_paused = is_paused;
        findings("task:encode", &queue)
    }

    #[test]
    fn a_backlog_is_reported_after_a_minute_without_a_worker() {
        let hour = Some(3_600_000);
        for (case, oldest_ms, unserved_ms, is_paused, code) in [
            ("no worker", Some(60_000), Some(60_000), false, Some("no-worker")),
            ("busy workers", hour, None, false, None),
            ("a deploy or a new leader", hour, Some(59_999), false, None),
            ("scaled to zero", None, hour, false, None),
            ("scaling up from zero", Some(59_999), hour, false, None),
            ("paused", hour, hour, true, None),
        ] {
            let mut tasks = TaskSummary::default();
            tasks.oldest_ms = oldest_ms;
            tasks.unserved_ms = unserved_ms;
            assert_eq!(found(tasks, is_paused).first().map(|finding| finding.code.as_str()), code, "{case}");
        }
    }

    #[test]
    fn an_old_backlog_beside_free_slots_names_its_limit() {
        for (bottleneck, oldest_ms, slots, limit) in [
            (Bottleneck::TenantRate, 60_000, 2, Some(r#"the rate limit of its tenant "acme""#)),
            (Bottleneck::Concurrency, 60_000, 2, Some("its concurrency limit")),
            (Bottleneck::Concurrency, 59_999, 2, None),
            (Bottleneck::Concurrency, 60_000, 1, None),
            (Bottleneck::Worker, 60_000, 2, None),
        ] {
            let mut tenant = workflow::TenantSummary::default();
            tenant.name = "acme".to_owned();
            tenant.bottleneck = Some(bottleneck);
            let mut queue = QueueSummary::default();
            queue.running = 1;
            queue.tenants.push(tenant);
            let tasks = queue.tasks.insert(TaskSummary::default());
            tasks.oldest_ms = Some(oldest_ms);
            tasks.slots = slots;
            let finding = findings("task:encode", &queue).pop();
            assert_eq!(finding.is_some(), limit.is_some(), "{finding:?}");
            assert!(finding.zip(limit).is_none_or(|(finding, limit)| finding.problem.contains(limit)));
        }
    }

    #[test]
    fn a_worker_on_probation_is_reported_until_it_is_excluded() {
        let mut worker = WorkerSummary::default();
        worker.name = "gpu 1".to_owned();
        worker.is_on_probation = true;
        let mut tasks = TaskSummary::default();
        tasks.workers.push(worker);
        assert!(format!("{:?}", found(tasks.clone(), false)).contains("tasks --exclude='gpu 1' encode"));
        tasks.workers[0].is_excluded = true;
        assert_eq!(found(tasks, false), []);
    }

    #[test]
    fn an_overdue_attempt_names_its_worker_as_text() {
        let mut worker = WorkerSummary::default();
        worker.name = "gpu\n1".to_owned();
        let mut tasks = TaskSummary::default();
        tasks.workers.push(worker);
        assert_eq!(found(tasks.clone(), false), []);
        tasks.workers[0].overdue = 1;
        let findings = found(tasks, true);
        assert_eq!(findings[0].code, "task-overdue");
        assert!(findings[0].problem.contains(r#""gpu\n1""#), "{findings:?}");
    }
}
