//! The queues and schedules that make no progress, each with the command that frees it.

use std::collections::BTreeSet;
use std::time::Duration;

use control::{Finding, Severity};
use durable::{Caller, Value};
use futures_util::future::join_all;
use workflow::{
    Error, KIND_PREFIX, Overlap, Permit, QUEUE_PREFIX, QueueHandle, QueueSummary, Status, Summary, Warning,
    Workflows,
};

use super::findings::{CHECKED_MAX, command, quoted};
use super::{now_ms, tasks};

/// Why something is stuck, and what to do.
struct Cause {
    severity: Severity,
    problem: String,
    advice: String,
}

pub(super) async fn queue(store: &Caller, name: &str) -> Vec<Finding> {
    let Some(queue) = describe_queue(store, name).await else { return Vec::new() };
    let mut findings = tasks::findings(name, &queue);
    if let Some(Cause { severity, problem, advice }) = cause_of_queue(store, name, &queue).await {
        let problem = format!("has runs that wait, and {problem}");
        findings.push(Finding::new(
            "queue-stuck",
            severity,
            &format!("the queue `{name}`"),
            problem,
            &advice,
        ));
    }
    findings
}

async fn cause_of_queue(store: &Caller, name: &str, queue: &QueueSummary) -> Option<Cause> {
    let is_full = |running, limit: Option<u32>| limit.is_some_and(|limit| running >= u64::from(limit));
    if queue.waiting == 0 {
        return None;
    }
    if queue.is_paused {
        let advice = format!("end the pause with {}", command("queue --resume", &[name]));
        return Some(Cause { severity: Severity::Warning, problem: "is paused".to_owned(), advice });
    }
    // A task may take hours. It has a timeout, and `task-overdue` reports an attempt that ignores it.
    let permits: &[Permit] = if queue.tasks.is_some() { &[] } else { &queue.permits };
    if is_full(queue.running, queue.limits.concurrency) {
        let raise = command(&format!("queue --concurrency {}", queue.running + 1), &[name]);
        return cause_of_limit(store, queue.running, Vec::from_iter(permits), &raise).await;
    }
    let full = queue.tenants.iter().filter(|one| one.waiting > 0 && is_full(one.running, one.concurrency));
    for tenant in Vec::from_iter(full.take(TENANTS_MAX)) {
        let action = format!("queue --tenant={} --concurrency {}", quoted(&tenant.name), tenant.running + 1);
        let permits = Vec::from_iter(permits.iter().filter(|permit| permit.tenant == tenant.name));
        if let Some(cause) = cause_of_limit(store, tenant.running, permits, &command(&action, &[name])).await
        {
            return Some(Cause {
                problem: format!("its tenant {:?} {}", tenant.name, cause.problem),
                ..cause
            });
        }
    }
    None
}

/// A limit is reached with `running` permits, of which some are known. `raise` is the command that adds one.
async fn cause_of_limit(
    store: &Caller,
    running: u64,
    mut permits: Vec<&Permit>,
    raise: &str,
) -> Option<Cause> {
    if running == 0 {
        let advice = format!("raise it with {raise}");
        return Some(Cause { severity: Severity::Warning, problem: "has a limit of 0".to_owned(), advice });
    }
    permits.sort_by_key(|permit| permit.granted_ms);
    let of_runs = permits.iter().filter(|permit| permit.operation.is_none()).take(CHECKED_MAX);
    let searches = Vec::from_iter(of_runs.map(|permit| paused_in(store, permit.run.clone())));
    if let Some(paused) = join_all(searches).await.into_iter().flatten().next() {
        return cause_of_pause(&paused);
    }
    let (kind, key) = kind_and_key(&permits.first()?.run)?;
    if age(permits.last()?.granted_ms) < LONG {
        return None;
    }
    let is_busy = matches!(describe(store, kind, key).await, Some(Ok(run)) if awaits_attempt(&run));
    (!is_busy).then(|| Cause {
        severity: Severity::Warning,
        problem: format!("has had the same holders for over an hour, such as the run {key:?} of `{kind}`"),
        advice: format!("see {}; end that run, or add a permit with {raise}", command("show", &[kind, key])),
    })
}

/// A run that waits for a queue which does not know of it, as after a forced recovery.
pub(super) async fn lost_request(store: &Caller, kind: &str) -> Option<Finding> {
    let keys = oldest(store, kind, Status::Waiting, CHECKED_MAX).await;
    let checks = Vec::from_iter(keys.iter().map(|key| lost_request_of(store, kind, key)));
    join_all(checks).await.into_iter().flatten().next()
}

async fn lost_request_of(store: &Caller, kind: &str, key: &str) -> Option<Finding> {
    let run = describe(store, kind, key).await?.ok()?;
    let of_step = run.pending.values().find_map(|pending| Some((pending.queue()?, pending.began_ms)));
    let awaited = run.queue.as_deref().map(|queue| (queue, run.started_ms)).or(of_step);
    let (name, _) = awaited.filter(|(_, since_ms)| age(*since_ms) >= DELIVERY)?;
    let queue = describe_queue(store, name).await?;
    // It may have got its permit meanwhile.
    if may_know(&queue, kind, key) || describe(store, kind, key).await?.ok()? != run {
        return None;
    }
    let problem = format!("does not know that the run {key:?} of `{kind}` waits for it");
    let advice = format!("have the runs ask again with {}", command("retry --waiting", &[kind]));
    let finding =
        Finding::new("queue-stuck", Severity::Fault, &format!("the queue `{name}`"), problem, &advice);
    Some(finding.about(&[KIND_PREFIX, kind].concat(), key))
}

/// The ticket of a task is granted to a worker. Its run learns that only when the worker begins, which a dead one never does.
fn may_know(queue: &QueueSummary, kind: &str, key: &str) -> bool {
    let is_listed = queue.permits.iter().any(|permit| kind_and_key(&permit.run) == Some((kind, key)));
    let has_unlisted = queue.running > queue.permits.len() as u64;
    queue.waiting > 0 || queue.tasks.is_some() && (is_listed || has_unlisted)
}

/// Whether a worker has its task, or an attempt is stopping. Either ends without an operator, or has a finding of its own.
fn awaits_attempt(run: &Summary) -> bool {
    run.stopping > 0 || run.pending.values().any(|pending| pending.worker().is_some())
}

pub(super) async fn schedules(store: &Caller, kind: &str) -> Vec<Finding> {
    let mut keys = BTreeSet::from_iter(oldest(store, kind, Status::Scheduled, SCHEDULES_MAX).await);
    if keys.len() == SCHEDULES_MAX {
        // Among many schedules, those with a paused run matter most.
        let paused = oldest(store, kind, Status::Paused, CHECKED_MAX).await;
        keys.extend(paused.iter().filter_map(|run| Some(run.rsplit_once('/')?.0.to_owned())));
    }
    let checks = Vec::from_iter(keys.iter().map(|key| schedule(store, kind, key)));
    join_all(checks).await.into_iter().flatten().collect()
}

async fn schedule(store: &Caller, kind: &str, key: &str) -> Option<Finding> {
    let Cause { severity, problem, advice } = cause_of_schedule(store, kind, key).await?;
    let finding = Finding::new("schedule-stuck", severity, &schedule_name(kind, key), problem, &advice);
    Some(finding.about(&[KIND_PREFIX, kind].concat(), key))
}

async fn cause_of_schedule(store: &Caller, kind: &str, key: &str) -> Option<Cause> {
    let Summary { timetable, warning, .. } = describe(store, kind, key).await?.ok()?;
    if warning.is_some_and(|warning| warning.text.starts_with(Warning::UNDECLARED)) {
        return Some(Cause {
            severity: Severity::Warning,
            problem: "starts no runs, because the running build does not declare it".to_owned(),
            advice: format!("declare it again, or run {}", command("delete", &[kind, key])),
        });
    }
    let timetable = timetable.filter(|timetable| timetable.overlap != Overlap::Allow)?;
    let open = timetable.open_runs().next()?;
    if let Some(paused) = paused_in(store, format!("{KIND_PREFIX}{kind}/{open}")).await {
        return cause_of_pause(&paused);
    }
    let skipped = timetable.past.iter().rev().take_while(|past| past.key.is_none()).count();
    match describe(store, kind, open).await? {
        Ok(run) if !run.status.has_ended() => {
            (skipped >= SKIPS_MIN && age(run.started_ms) >= LONG && !awaits_attempt(&run)).then(|| Cause {
                severity: Severity::Warning,
                problem: format!("keeps skipping its times, because its run {open:?} has not ended"),
                advice: format!(
                    "see {}; end that run with {}",
                    command("show", &[kind, open]),
                    command(if run.is_cancelling { "terminate" } else { "cancel" }, &[kind, open])
                ),
            })
        }
        // If the schedule has missed the end of its run, it finds that out when it skips a time.
        Ok(_) | Err(_) => None,
    }
}

/// The schedules of a workflow that the members declare differently.
pub(super) async fn differing_schedules(store: &Caller, kind: &str) -> Vec<Finding> {
    let stored_as = [KIND_PREFIX, kind].concat();
    let differing = workflow::disagreements(store, &stored_as).await;
    let finding = |(key, text): (String, String)| {
        disagreement(&schedule_name(kind, &key), &text, "it follows most members").about(&stored_as, &key)
    };
    differing.into_iter().map(finding).collect()
}

pub(super) async fn differing_limits(store: &Caller, queue: &str) -> Option<Finding> {
    let (_, text) = workflow::disagreements(store, &[QUEUE_PREFIX, queue].concat()).await.pop()?;
    Some(disagreement(&format!("the queue `{queue}`"), &text, "it has the limits of its leader's build"))
}

fn disagreement(subject: &str, text: &str, rule: &str) -> Finding {
    let problem = format!("is declared differently: {text}");
    let advice = format!("finish the deploy, or roll it back; meanwhile {rule}");
    Finding::new("declarations-differ", Severity::Warning, subject, problem, &advice)
}

fn cause_of_pause(run: &str) -> Option<Cause> {
    let (kind, key) = kind_and_key(run)?;
    let [show, retry, terminate] = ["show", "retry", "terminate"].map(|action| command(action, &[kind, key]));
    Some(Cause {
        severity: Severity::Fault,
        problem: format!("is held up by the paused run {key:?} of `{kind}`"),
        advice: format!("see {show}; after a fix run {retry}, or end it without compensation: {terminate}"),
    })
}

/// The run if it is paused, or else a paused one among the first of its descendants.
async fn paused_in(store: &Caller, run: String) -> Option<String> {
    let mut unchecked = vec![run];
    for _ in 0..FAMILY_MAX {
        let run = unchecked.pop()?;
        let (kind, key) = kind_and_key(&run)?;
        let summary = describe(store, kind, key).await?.ok()?;
        if summary.status == Status::Paused {
            return Some(run);
        }
        unchecked.extend(summary.pending.into_values().filter_map(|pending| pending.child));
    }
    None
}

async fn oldest(store: &Caller, kind: &str, status: Status, limit: usize) -> Vec<String> {
    let rows = Workflows::<Value, Value>::new(store, kind).list(status).take(limit).await;
    rows.unwrap_or_default().into_iter().map(|(_, key)| key).collect()
}

async fn describe(store: &Caller, kind: &str, key: &str) -> Option<Result<Summary, Error>> {
    in_time(Workflows::<Value, Value>::new(store, kind).key(key).describe()).await
}

pub(super) async fn describe_queue(store: &Caller, name: &str) -> Option<QueueSummary> {
    in_time(QueueHandle::new(store, name).describe()).await?.ok()
}

/// A call to a kind that no node runs would take all of `doctor`'s time.
async fn in_time<T>(call: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(CALL_TIMEOUT, call).await.ok()
}

fn kind_and_key(run: &str) -> Option<(&str, &str)> {
    run.strip_prefix(KIND_PREFIX)?.split_once('/')
}

fn schedule_name(kind: &str, key: &str) -> String {
    format!("the schedule {key:?} of `{kind}`")
}

fn age(since_ms: u64) -> Duration {
    Duration::from_millis(now_ms().saturating_sub(since_ms))
}

// The dashboard asks every few seconds, so each check reads few keys.
const SCHEDULES_MAX: usize = 64;
const TENANTS_MAX: usize = 8;
const FAMILY_MAX: usize = 8;
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// A run that is merely slow makes its schedule skip a time now and then.
const SKIPS_MIN: usize = 2;
const LONG: Duration = Duration::from_secs(3_600);
/// A request has reached its queue by then.
const DELIVERY: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use workflow::TaskSummary;

    use super::*;

    #[test]
    fn a_task_that_its_worker_has_not_begun_is_no_lost_request() {
        let mut permit = Permit::default();
        permit.run = format!("{KIND_PREFIX}uploads/1");
        let mut queue = QueueSummary::default();
        queue.permits.push(permit);
        queue.running = 1;
        assert!(!may_know(&queue, "uploads", "1"), "a step gets its grant itself");
        queue.tasks = Some(TaskSummary::default());
        assert!(may_know(&queue, "uploads", "1"));
        assert!(!may_know(&queue, "uploads", "2"));
        queue.running = 2;
        assert!(may_know(&queue, "uploads", "2"));
    }
}
