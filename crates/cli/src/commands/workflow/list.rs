//! The text of `workflow list`.

use std::time::Duration;

use anstyle::Style;
use clusterluck::control::{OperationInfo, RunInfo, RunPage};
use clusterluck::workflow::TASK_PREFIX;
use unicode_width::UnicodeWidthStr;

use crate::commands::durable::continuation;
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, GOOD, NOTE, counted, fitted, on_one_line, span};

/// A row for each run, with whole keys. Why a run needs attention gets a line of its own, where it has room.
pub(super) fn text(page: &RunPage, columns: usize) -> String {
    if page.runs.is_empty() {
        return match &page.next {
            Some(next) => continuation("no runs so far", next),
            None => if page.kinds.is_empty() { "the store has no workflows" } else { "no runs" }.to_owned(),
        };
    }
    let mut table = Table::new(["kind", "key", "status", ">age", "label"]);
    for run in &page.runs {
        let age = run.started_ms.map_or_default(|started_ms| between(started_ms, page.now_ms));
        table.whole_row([
            run.kind.as_str().into(),
            run.key.as_str().into(),
            Cell::styled(status(run), style(run)),
            age.into(),
            run.label.as_deref().unwrap_or_default().into(),
        ]);
    }
    let table = table.to_string();
    let (width, mut rows) = (table.lines().map(plain_width).max().unwrap_or(0) + 2, table.lines());
    let mut text = format!("{}\n", rows.next().unwrap_or_default());
    for (row, run) in rows.zip(&page.runs) {
        let why = on_one_line(&why(run, page.now_ms));
        let within = |room: usize| fitted(&why, room.max(WHY_COLUMNS_MIN)).trim_end().to_owned();
        text += &match run {
            _ if why.is_empty() => format!("{row}\n"),
            _ if needs_attention(run) => {
                format!("{row}\n  {FAINT}↳{FAINT:#} {}\n", within(columns.saturating_sub(4)))
            }
            _ => {
                let gap = " ".repeat(width - plain_width(row));
                format!("{row}{gap}{FAINT}{}{FAINT:#}\n", within(columns.saturating_sub(width)))
            }
        };
    }
    text.extend(page.next.as_deref().map(|next| continuation("more runs", next)));
    text
}

/// Why a run has its status.
pub(super) fn why(run: &RunInfo, now_ms: u64) -> String {
    if let Some(reason) = run.obstacle.as_ref().or(run.reason.as_ref()) {
        return reason.clone();
    }
    if run.stopping > 0 {
        return format!("stopping {}", counted(run.stopping, "attempt"));
    }
    if let Some(queue) = &run.queue {
        return format!("queue `{queue}`");
    }
    if let Some(schedule) = &run.schedule {
        let next = schedule.next_ms.map(|next_ms| format!("next in {}", between(now_ms, next_ms)));
        let next = if schedule.is_paused { Some("paused".to_owned()) } else { next };
        return Vec::from_iter(schedule.line.clone().into_iter().chain(next)).join(", ");
    }
    if let Some(failing) = run.pending.iter().filter(|one| one.failures > 0).max_by_key(|one| one.failures) {
        let next = failing.due_ms.map_or_default(|due_ms| format!(", next in {}", between(now_ms, due_ms)));
        let (times, error) = (counted(failing.failures.into(), "time"), failing.last_error.as_deref());
        return format!("`{}` failed {times}{next}: {}", failing.name, error.unwrap_or_default());
    }
    let awaited = |operation: &OperationInfo| match (operation.sort.as_str(), operation.due_ms) {
        _ if operation.worker.is_some() => {
            format!("`{}` on worker `{}`", operation.name, operation.worker.as_deref().unwrap_or_default())
        }
        _ if operation.queue.as_ref().is_some_and(|queue| queue.starts_with(TASK_PREFIX)) => {
            let queue = operation.queue.as_deref().unwrap_or_default();
            format!(
                "`{}` waits for {}",
                operation.name,
                super::queues::awaited(queue, operation.bottleneck.as_deref())
            )
        }
        _ if operation.queue.is_some() => {
            format!("`{}` in queue `{}`", operation.name, operation.queue.as_deref().unwrap_or_default())
        }
        ("wait", _) => format!("signal `{}`", operation.name),
        (_, Some(due_ms)) => format!("`{}` in {}", operation.name, between(now_ms, due_ms)),
        (sort, None) => format!("{sort} `{}`", operation.name),
    };
    let (timers, others): (Vec<_>, Vec<_>) = run.pending.iter().partition(|one| one.due_ms.is_some());
    Vec::from_iter(others.into_iter().chain(timers).map(awaited)).join(", ")
}

pub(super) fn status(run: &RunInfo) -> &str {
    run.status.as_deref().unwrap_or("unknown")
}

pub(super) fn style(run: &RunInfo) -> Style {
    match status(run) {
        "paused" | "failed" => BAD,
        "retrying" | "unknown" => NOTE,
        "completed" => GOOD,
        _ => Style::new(),
    }
}

fn needs_attention(run: &RunInfo) -> bool {
    run.obstacle.is_some() || matches!(status(run), "paused" | "retrying" | "failed")
}

pub(super) fn between(from_ms: u64, to_ms: u64) -> String {
    span(Duration::from_millis(to_ms.saturating_sub(from_ms)))
}

/// Without its styles.
pub(super) fn plain_width(line: &str) -> usize {
    anstream::adapter::strip_str(line).to_string().width()
}

/// Beside long keys a line wraps, rather than say nothing.
const WHY_COLUMNS_MIN: usize = 16;
