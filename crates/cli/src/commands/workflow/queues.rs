//! `workflow queues` and `workflow queue`.

use std::time::Duration;

use anyhow::Result;
use clap::{ArgGroup, Args};
use clusterluck::control::{self, QueueChange, QueueInfo, QueueLimits};
use clusterluck::netkernel::input::time;
use clusterluck::workflow::TASK_PREFIX;

use super::list::between;
use super::{documents, tasks};
use crate::client::Session;
use crate::commands::durable::ask;
use crate::output::Answer;
use crate::render::json::each;
use crate::render::table::{Cell, Table};
use crate::render::text::{BAD, FAINT, NOTE, STRONG, count, printable};

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("limits").multiple(true).args(["concurrency", "rate", "per_tenant", "rate_per_tenant"]))]
#[command(group = ArgGroup::new("limiting").multiple(true).args(["concurrency", "rate", "reset"]))]
pub(crate) struct Queue {
    /// The queue
    queue: String,
    /// Grant no further permits; those that are held stay
    #[arg(long, conflicts_with_all = ["resume", "reset", "limits"])]
    pause: bool,
    /// End a pause
    #[arg(long, conflicts_with_all = ["reset", "limits"])]
    resume: bool,
    /// The most permits that are held at once
    #[arg(long, value_name = "PERMITS")]
    concurrency: Option<u32>,
    /// The most permits in a period, such as 100/1m
    #[arg(long, value_name = "RATE", value_parser = parsed_rate)]
    rate: Option<(u32, u64)>,
    /// The most permits that each tenant holds at once
    #[arg(long, value_name = "PERMITS", conflicts_with = "tenant")]
    per_tenant: Option<u32>,
    /// The most permits of each tenant in a period
    #[arg(long, value_name = "RATE", value_parser = parsed_rate, conflicts_with = "tenant")]
    rate_per_tenant: Option<(u32, u64)>,
    /// Return to the limits that the program declares
    #[arg(long, conflicts_with = "limits")]
    reset: bool,
    /// Apply --concurrency, --rate or --reset to this tenant alone
    #[arg(long, requires = "limiting")]
    tenant: Option<String>,
}

impl Queue {
    pub(super) async fn run(self, session: &Session) -> Result<Answer> {
        let Self { queue, pause, resume, concurrency, rate, per_tenant, rate_per_tenant, reset, tenant } =
            self;
        let limits =
            QueueLimits { concurrency, rate, tenant_concurrency: per_tenant, tenant_rate: rate_per_tenant };
        let change = match tenant {
            _ if pause => Some(QueueChange::Pause),
            _ if resume => Some(QueueChange::Resume),
            tenant if reset => Some(QueueChange::ResetLimits(tenant)),
            tenant => (limits != QueueLimits::default()).then_some(QueueChange::SetLimits(tenant, limits)),
        };
        let queue = ask(session, control::OperateQueue { queue, change }).await?;
        Ok(Answer::new(documents::Queue::new(&queue), text(&queue)))
    }
}

pub(super) async fn list(session: &Session) -> Result<Answer> {
    let queues = ask(session, control::ListQueues {}).await?;
    let mut table = Table::new(["queue", "state", ">running", ">waiting", "limits"]);
    for queue in &queues {
        let [running, waiting] = [queue.running, queue.waiting].map(count);
        let limits = queue.obstacle.clone().unwrap_or_else(|| described(&queue.limits));
        table.whole_row([(&queue.name).into(), state(queue), running.into(), waiting.into(), limits.into()]);
    }
    let text = if queues.is_empty() { "the store has no queues".to_owned() } else { table.to_string() };
    Ok(Answer::new(documents::Queues { queues: each(&queues, documents::Queue::new) }, text))
}

fn state(queue: &QueueInfo) -> Cell {
    match queue {
        QueueInfo { obstacle: Some(_), .. } => Cell::styled("unknown", BAD),
        QueueInfo { is_paused: true, .. } => Cell::styled("paused", NOTE),
        _ => "open".into(),
    }
}

pub(super) fn text(queue: &QueueInfo) -> String {
    let paused = if queue.is_paused { format!("  {NOTE}paused{NOTE:#}") } else { String::new() };
    let [running, waiting, granted] = [queue.running, queue.waiting, queue.granted].map(count);
    let facts = [
        Some(("limits", described(&queue.limits))),
        (queue.declared != queue.limits).then(|| ("declared", described(&queue.declared))),
        Some(("permits", format!("{running} held, {waiting} awaited, {granted} granted in all"))),
        queue.tasks.as_ref().map(|info| ("workers", tasks::capacity(info))),
        queue.tasks.as_ref().map(|info| ("backlog", tasks::backlog(queue.waiting, info))),
        queue
            .tasks
            .as_ref()
            .filter(|info| !info.excluded.is_empty())
            .map(|info| ("excluded", printable(&info.excluded.join(", ")))),
    ];
    let mut text = format!("{STRONG}{}{STRONG:#}{paused}\n", printable(&queue.name));
    text.extend(
        facts.into_iter().flatten().map(|(heading, fact)| format!("{FAINT}{heading:10}{FAINT:#}{fact}\n")),
    );
    let name = |tenant: &str| Cell::from(if tenant.is_empty() { "-" } else { tenant });
    let mut tenants = Table::new(["tenant", ">running", ">waiting", "limits"]);
    for tenant in &queue.tenants {
        let limits = described(&QueueLimits {
            concurrency: tenant.concurrency,
            rate: tenant.rate,
            ..QueueLimits::default()
        });
        tenants.whole_row([
            name(&tenant.name),
            count(tenant.running).into(),
            count(tenant.waiting).into(),
            limits.into(),
        ]);
    }
    let mut permits = Table::new(["held by", "operation", "tenant", ">for"]);
    for permit in &queue.permits {
        let (operation, age) =
            (permit.operation.as_deref().unwrap_or("-"), between(permit.granted_ms, queue.now_ms));
        permits.whole_row([(&permit.run).into(), operation.into(), name(&permit.tenant), age.into()]);
    }
    text.extend(queue.tasks.as_ref().map(tasks::workers));
    text.extend((!queue.tenants.is_empty()).then(|| format!("\n{tenants}")));
    text.extend((!queue.permits.is_empty()).then(|| format!("\n{permits}")));
    text
}

/// What a run or an operation waits for in its queue.
pub(super) fn awaited(queue: &str, bottleneck: Option<&str>) -> String {
    let task = queue.strip_prefix(TASK_PREFIX);
    let cause = match (bottleneck, task) {
        (Some("worker"), Some(task)) => return format!("a worker of `{task}`"),
        (Some("pause"), _) => ", which is paused",
        (Some("concurrency"), _) => ", which is at its concurrency limit",
        (Some("rate"), _) => ", which is at its rate limit",
        (Some("tenant-concurrency"), _) => ": its tenant is at its concurrency limit",
        (Some("tenant-rate"), _) => ": its tenant is at its rate limit",
        _ => "",
    };
    format!("a permit of `{queue}`{cause}")
}

pub(super) fn described(limits: &QueueLimits) -> String {
    let parts = [
        limits.concurrency.map(|permits| format!("{permits} at once")),
        limits.rate.map(shown_rate),
        limits.tenant_concurrency.map(|permits| format!("{permits} at once per tenant")),
        limits.tenant_rate.map(|rate| shown_rate(rate) + " per tenant"),
    ];
    let parts = Vec::from_iter(parts.into_iter().flatten());
    if parts.is_empty() { "none".to_owned() } else { parts.join(", ") }
}

/// As it is typed.
pub(super) fn shown_rate((permits, period_ms): (u32, u64)) -> String {
    format!("{permits}/{}", humantime::format_duration(Duration::from_millis(period_ms))).replace(' ', "")
}

pub(crate) fn parsed_rate(typed: &str) -> Result<(u32, u64), String> {
    let rate = typed.split_once('/').and_then(|(permits, period)| {
        let is_unit = period.trim_start().starts_with(char::is_alphabetic);
        let period = if is_unit { time::period(&format!("1{period}")) } else { time::period(period) };
        // A limit has whole milliseconds, and rounding would raise it.
        let period = period.ok().filter(|period| period.subsec_nanos().is_multiple_of(1_000_000))?;
        Some((permits.parse().ok()?, period.as_millis().try_into().ok()?))
    });
    rate.filter(|rate| matches!(rate, (1.., 1..)))
        .ok_or_else(|| "expected permits and a period, such as 100/1m or 5/s".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_read_as_it_is_shown() {
        for rate in [(100, 60_000), (1, 1), (7, 90_500), (3, 86_400_000)] {
            assert_eq!(parsed_rate(&shown_rate(rate)), Ok(rate));
        }
        assert_eq!(parsed_rate("5/s"), Ok((5, 1_000)));
        assert!(
            ["5", "5/", "0/s", "5/0s", "-1/s", "5/1us", "5/M", "5/.5s", "5/1.9ms"]
                .iter()
                .all(|typed| parsed_rate(typed).is_err())
        );
    }
}
