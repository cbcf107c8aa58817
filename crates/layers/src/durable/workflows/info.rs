//! Runs and their operations, in the types of the control protocol.

use control::{OperationInfo, PastRunInfo, RunInfo, ScheduleInfo};
use workflow::{Entry, KIND_PREFIX, PastRun, Pending, Summary, Timetable};

pub(super) fn undescribed(kind: &str, key: &str, obstacle: String) -> RunInfo {
    let mut info = RunInfo::default();
    (info.kind, info.key, info.obstacle) = (kind.to_owned(), key.to_owned(), Some(obstacle));
    info
}

pub(super) fn run_info(kind: &str, key: &str, summary: Summary) -> RunInfo {
    let mut info = RunInfo::default();
    (info.kind, info.key, info.status) = (kind.to_owned(), key.to_owned(), Some(summary.status.to_string()));
    info.is_strict = summary.is_strict();
    info.is_acceptable = summary.is_acceptable;
    info.stopping = summary.stopping;
    info.warning = summary.warning.map(|warning| warning.text);
    (info.label, info.started_ms, info.ended_ms) =
        (summary.label, Some(summary.started_ms), summary.ended_ms);
    (info.restarts, info.is_cancelling) = (summary.restarts, summary.is_cancelling);
    (info.reason, info.parent) = (summary.reason, summary.parent.map(unprefixed));
    (info.queue, info.schedule) = (summary.queue, summary.timetable.map(schedule_info));
    if let Some(run) = summary.awaited_run {
        info.reason.get_or_insert_with(|| format!("it waits until `{}` lets it go on", unprefixed(run)));
    }
    match summary.outcome {
        Some(Ok(result)) => info.result = Some(result.to_string()),
        Some(Err(failure)) => info.reason = Some(failure.to_string()),
        None => {}
    }
    info.pending = summary.pending.into_iter().map(pending_info).collect();
    info.pending.sort_by_key(|pending| pending.began_ms);
    info
}

fn schedule_info(timetable: Timetable) -> ScheduleInfo {
    let past = |PastRun { due_ms, key, status, .. }| {
        let mut info = PastRunInfo::default();
        (info.due_ms, info.key, info.status) = (due_ms, key, status.map(|status| status.to_string()));
        info
    };
    let mut info = ScheduleInfo::default();
    (info.line, info.next_ms) = (timetable.schedule.map(|schedule| schedule.to_string()), timetable.next_ms);
    (info.overlap, info.is_paused, info.is_declared) =
        (timetable.overlap.to_string(), timetable.is_paused, timetable.is_declared);
    info.past = timetable.past.into_iter().map(past).collect();
    info
}

fn pending_info((name, pending): (String, Pending)) -> OperationInfo {
    let mut info = OperationInfo::default();
    info.target = pending.target().map(str::to_owned);
    info.build = pending.build().map(str::to_owned);
    info.is_cancelling = pending.is_cancelling();
    info.worker = pending.worker().map(str::to_owned);
    (info.lost, info.queue) = (pending.lost_attempts(), pending.queue().map(str::to_owned));
    (info.name, info.nth, info.sort) = (name, pending.nth, pending.sort.to_string());
    (info.began_ms, info.due_ms, info.child) =
        (pending.began_ms, pending.due_ms, pending.child.map(unprefixed));
    (info.failures, info.last_error) = (pending.failures, pending.last_error);
    info
}

pub(super) fn entry_info(number: u64, entry: Entry) -> OperationInfo {
    let mut info = OperationInfo::default();
    info.target = entry.target().map(str::to_owned);
    info.build = entry.build().map(str::to_owned);
    info.child = entry.child().map(str::to_owned).map(unprefixed);
    (info.lost, info.is_refused) = (entry.lost_attempts(), entry.is_refused());
    (info.number, info.name, info.nth, info.sort) =
        (Some(number), entry.name, entry.nth, entry.sort.to_string());
    (info.began_ms, info.ended_ms) = (entry.began_ms, Some(entry.ended_ms));
    (info.failures, info.last_error) = (entry.failures, entry.last_error);
    match entry.result {
        Ok(value) => info.value = Some(value.to_string()),
        Err(failure) => info.error = Some(failure.to_string()),
    }
    info
}

pub(super) fn unprefixed(run: String) -> String {
    run.strip_prefix(KIND_PREFIX).map(str::to_owned).unwrap_or(run)
}
