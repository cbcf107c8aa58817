//! `workflow tasks`: the workers and the backlog of each kind of tasks.

use std::time::Duration;

use anstyle::Style;
use anyhow::{Result, bail, ensure};
use clap::Args;
use clusterluck::control::{self, QueueChange, QueueInfo, TaskInfo, WorkerInfo};
use clusterluck::workflow::TASK_PREFIX;

use super::{documents, queues};
use crate::client::Session;
use crate::commands::durable::ask;
use crate::output::Answer;
use crate::render::json::each;
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, NOTE, count, counted, listed, on_one_line, span};

#[derive(Debug, Args)]
pub(crate) struct Tasks {
    /// Show this kind with each of its workers; `workflow queue task:NAME` pauses or limits it
    #[arg(value_name = "NAME")]
    task: Option<String>,
    /// Give this worker no further tasks of that kind; without its `:pid`, the name stands for its whole machine
    #[arg(long, value_name = "WORKER", requires = "task", conflicts_with = "include")]
    exclude: Option<String>,
    /// End an exclusion
    #[arg(long, value_name = "WORKER", requires = "task")]
    include: Option<String>,
}

impl Tasks {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let Some(task) = self.task else { return list(session).await };
        let mut queue = find(session, &task).await?;
        if let Some(name) = &self.include {
            let is_excluded = queue.tasks.as_ref().is_some_and(|tasks| tasks.excluded.contains(name));
            ensure!(is_excluded, "nothing was changed: the task `{task}` has no exclusion `{name}`");
        }
        let change =
            self.exclude.map(QueueChange::ExcludeWorker).or(self.include.map(QueueChange::IncludeWorker));
        if change.is_some() {
            queue = ask(session, control::OperateQueue { queue: queue.name, change }).await?;
        }
        Ok(Answer::new(documents::Task::new(&queue), queues::text(&queue)))
    }
}

async fn list(session: &Session) -> Result<Answer> {
    let kinds = kinds(session).await?;
    Ok(Answer::new(documents::Tasks { tasks: each(&kinds, documents::Task::new) }, text(&kinds)))
}

async fn find(session: &Session, task: &str) -> Result<QueueInfo> {
    let kinds = kinds(session).await?;
    let Some(queue) = kinds.iter().find(|queue| name(queue) == task) else {
        let names = Vec::from_iter(kinds.iter().map(name));
        let existing = if names.is_empty() { "none".to_owned() } else { listed(&names) };
        bail!("the store has no task `{task}`; it has {existing}");
    };
    if let Some(obstacle) = obstacle(queue) {
        bail!("cannot read the task `{task}`: {obstacle}");
    }
    Ok(queue.clone())
}

pub(super) fn name(queue: &QueueInfo) -> &str {
    queue.name.strip_prefix(TASK_PREFIX).unwrap_or(&queue.name)
}

pub(super) fn obstacle(queue: &QueueInfo) -> Option<&str> {
    let unsupported =
        queue.tasks.is_none().then_some("a node does not know it as a task; finish the upgrade");
    queue.obstacle.as_deref().or(unsupported)
}

pub(super) fn capacity(tasks: &TaskInfo) -> String {
    match tasks.worker_count {
        0 => "none".to_owned(),
        workers => format!("{}, with {}", count(workers), counted(tasks.slots, "slot")),
    }
}

pub(super) fn backlog(waiting: u64, tasks: &TaskInfo) -> String {
    match tasks.oldest_ms {
        Some(oldest_ms) => format!("{}; the oldest has waited {}", counted(waiting, "task"), age(oldest_ms)),
        None => "none".to_owned(),
    }
}

/// A table after an empty line, or nothing.
pub(super) fn workers(tasks: &TaskInfo) -> String {
    if tasks.workers.is_empty() {
        return String::new();
    }
    let mut table = Table::new([
        "worker",
        "state",
        ">slots",
        ">running",
        ">overdue",
        ">succeeded",
        ">failed",
        ">last seen",
    ]);
    for worker in &tasks.workers {
        table.whole_row([
            (&worker.name).into(),
            worker_state(worker),
            count(worker.slots.into()).into(),
            count(worker.running).into(),
            overdue(worker.overdue.into()),
            count(worker.succeeded).into(),
            count(worker.failed).into(),
            format!("{} ago", age(worker.silent_ms)).into(),
        ]);
    }
    match tasks.worker_count.saturating_sub(tasks.workers.len() as u64) {
        0 => format!("\n{table}"),
        more => format!("\n{table}and {} more\n", count(more)),
    }
}

fn worker_state(worker: &WorkerInfo) -> Cell {
    match worker {
        WorkerInfo { is_excluded: true, .. } => Cell::styled("excluded", NOTE),
        WorkerInfo { is_draining: true, .. } => Cell::styled("draining", NOTE),
        WorkerInfo { is_on_probation: true, .. } => Cell::styled("probation", BAD),
        _ => "active".into(),
    }
}

async fn kinds(session: &Session) -> Result<Vec<QueueInfo>> {
    let mut queues = ask(session, control::ListQueues {}).await?;
    queues.retain(|queue| queue.name.starts_with(TASK_PREFIX));
    Ok(queues)
}

fn text(kinds: &[QueueInfo]) -> String {
    if kinds.is_empty() {
        return "the store has no tasks".to_owned();
    }
    let mut table =
        Table::new(["task", "state", ">workers", ">slots", ">running", ">waiting", ">oldest", ">overdue"]);
    for queue in kinds {
        let task = documents::Task::new(queue);
        let number = |number: Option<u64>| Cell::from(number.map_or_else(|| "-".to_owned(), count));
        let oldest_ms = queue.tasks.as_ref().and_then(|tasks| tasks.oldest_ms);
        table.whole_row([
            name(queue).into(),
            state(queue),
            number(task.worker_count),
            number(task.slots),
            number(task.running),
            number(task.waiting),
            oldest_ms.map_or_else(|| "-".to_owned(), age).into(),
            task.overdue.map_or_else(|| "-".into(), overdue),
        ]);
    }
    let note = |queue| Some(on_one_line(&format!("{}: {}", name(queue), obstacle(queue)?)) + "\n");
    let mut text = table.to_string();
    text.extend(kinds.iter().filter_map(note));
    text
}

fn state(queue: &QueueInfo) -> Cell {
    match &queue.tasks {
        None => Cell::styled("unknown", BAD),
        Some(_) if queue.is_paused => Cell::styled("paused", NOTE),
        Some(tasks) if tasks.worker_count == 0 && queue.waiting > 0 => Cell::styled("no worker", BAD),
        Some(_) => "open".into(),
    }
}

fn overdue(attempts: u64) -> Cell {
    Cell::styled(count(attempts), if attempts > 0 { BAD } else { Style::new() })
}

fn age(ms: u64) -> String {
    span(Duration::from_millis(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_that_cannot_be_read_has_no_numbers() {
        let mut queue = QueueInfo::default();
        queue.name = "task:encode".to_owned();
        queue.obstacle = Some("no leader".to_owned());
        assert_eq!(documents::Task::new(&queue).waiting, None);
        let shown = anstream::adapter::strip_str(&text(&[queue])).to_string();
        assert!(shown.ends_with("-\nencode: no leader\n") && !shown.contains('0'), "{shown}");
    }
}
