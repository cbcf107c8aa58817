//! The operator's commands for queues.

use std::sync::Arc;
use std::time::Duration;

use control::{
    Failure, ListQueues, OperateQueue, PermitInfo, QueueChange, QueueInfo, QueueLimits, TenantInfo,
};
use durable::KindInfo;
use futures_util::future::join_all;
use workflow::{Error, Limits, Permit, QUEUE_PREFIX, QueueHandle, QueueSummary, Rate, TenantSummary};

use super::info::unprefixed;
use super::{now_ms, tasks};
use crate::durable::DurableLayer;
use crate::durable::names::{self, invalid};

impl DurableLayer {
    pub(super) async fn list_queues(self: Arc<Self>, _: ListQueues) -> Result<Vec<QueueInfo>, Failure> {
        let describe = async |queue: KindInfo| {
            self.operate(&queue, None).await.unwrap_or_else(|failure| {
                let mut info = QueueInfo::default();
                (info.name, info.obstacle) = (queue.name, Some(failure.to_string()));
                info
            })
        };
        Ok(join_all(self.kinds_after(QUEUE_PREFIX).await?.into_iter().map(describe)).await)
    }

    pub(super) async fn operate_queue(self: Arc<Self>, command: OperateQueue) -> Result<QueueInfo, Failure> {
        let queues = self.kinds_after(QUEUE_PREFIX).await?;
        let queue = names::find(&queues, |queue| &queue.name, "the store", "queue", &command.queue)?;
        self.operate(queue, command.change).await
    }

    async fn operate(&self, kind: &KindInfo, change: Option<QueueChange>) -> Result<QueueInfo, Failure> {
        if !kind.is_spawned {
            return Err(invalid(format_args!("no node declares the queue `{}`", kind.name)));
        }
        let queue = QueueHandle::new(&self.service.caller(), &kind.name);
        let summary = match change {
            None => queue.describe().await,
            Some(QueueChange::Pause) => queue.pause().await,
            Some(QueueChange::Resume) => queue.resume().await,
            Some(QueueChange::SetLimits(None, new)) => queue.set_limits(limits(new)?).await,
            Some(QueueChange::SetLimits(Some(tenant), new)) => {
                queue.set_tenant_limits(&tenant, limits(new)?).await
            }
            Some(QueueChange::ResetLimits(None)) => queue.reset_limits().await,
            Some(QueueChange::ResetLimits(Some(tenant))) => queue.reset_tenant_limits(&tenant).await,
            Some(QueueChange::ExcludeWorker(name)) => queue.exclude_worker(&name).await,
            Some(QueueChange::IncludeWorker(name)) => queue.include_worker(&name).await,
            Some(_) => return Err(invalid("this node does not know that change of a queue")),
        };
        match summary {
            Ok(summary) => Ok(queue_info(&kind.name, summary)),
            Err(Error::Store(error)) => Err(names::failure(error)),
            Err(error) => Err(invalid(error)),
        }
    }
}

fn limits(new: QueueLimits) -> Result<Limits, Failure> {
    let rate = |rate: Option<(u32, u64)>| match rate {
        None => Ok(None),
        Some((permits @ 1.., period_ms @ 1..)) => {
            Ok(Limits::new().rate(permits, Duration::from_millis(period_ms)).rate)
        }
        Some(_) => Err(invalid("a rate needs a permit and a period; to grant none, pause the queue")),
    };
    let mut limits = Limits::new();
    (limits.concurrency, limits.rate) = (new.concurrency, rate(new.rate)?);
    (limits.tenant_concurrency, limits.tenant_rate) = (new.tenant_concurrency, rate(new.tenant_rate)?);
    Ok(limits)
}

fn queue_info(name: &str, summary: QueueSummary) -> QueueInfo {
    let pair = |rate: Rate| (rate.permits, rate.period_ms);
    let limits = |limits: Limits| QueueLimits {
        concurrency: limits.concurrency,
        rate: limits.rate.map(pair),
        tenant_concurrency: limits.tenant_concurrency,
        tenant_rate: limits.tenant_rate.map(pair),
    };
    let tenant = |TenantSummary { name, running, waiting, concurrency, rate, .. }| {
        let mut info = TenantInfo::default();
        (info.name, info.running, info.waiting) = (name, running, waiting);
        (info.concurrency, info.rate) = (concurrency, rate.map(pair));
        info
    };
    let permit = |Permit { run, operation, tenant, granted_ms, .. }| {
        let mut info = PermitInfo::default();
        (info.run, info.operation, info.tenant, info.granted_ms) =
            (unprefixed(run), operation, tenant, granted_ms);
        info
    };
    let mut info = QueueInfo::default();
    (info.name, info.is_paused, info.now_ms) = (name.to_owned(), summary.is_paused, now_ms());
    (info.limits, info.declared) = (limits(summary.limits), limits(summary.declared));
    (info.running, info.waiting, info.granted) = (summary.running, summary.waiting, summary.granted);
    info.tenants = summary.tenants.into_iter().map(tenant).collect();
    info.permits = summary.permits.into_iter().map(permit).collect();
    info.tasks = summary.tasks.map(tasks::info);
    info
}
