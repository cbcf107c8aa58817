//! How an operator reads and changes a queue.

use genserver::{Cx, HandleCall, Outcome, ReplyTo};
use values::cbor::Form;

use super::{Claimant, QueueServer, SHOWN_MAX, Tenant, declared};
use crate::format::error::Error;
use crate::format::features::Features;
use crate::format::payload::Payload;
use crate::queue::{Limits, Operate, Permit, QueueSummary, TenantSummary};

impl QueueServer {
    async fn change(&mut self, operation: Operate, cx: &mut Cx<Self>) -> Result<(), Error> {
        match operation {
            Operate::Describe => return Ok(()),
            _ if !Features::of(cx).queues => return Err(Error::needs_version(3, "queues")),
            Operate::SetPaused(is_paused) => self.is_paused = is_paused,
            Operate::SetLimits(None, limits) => {
                self.changed = limits.map(|limits| limits.or(self.changed)).unwrap_or_default();
            }
            Operate::SetLimits(Some(name), limits) => {
                self.begin_turn(cx);
                let mut tenant = self.tenant(&name).await;
                tenant.own =
                    limits.map(|limits| limits.or(limits.of_tenant()).or(tenant.own)).unwrap_or_default();
                self.store(name, tenant).await;
            }
        }
        self.begin_turn(cx);
        self.dispatch(cx).await;
        Ok(())
    }

    async fn summary(&self, cx: &mut Cx<Self>) -> QueueSummary {
        let limits = self.limits(cx);
        let tenant = |(name, Tenant { running, waiting, own, .. })| {
            let Limits { concurrency, rate, .. } = own.or(limits.of_tenant());
            TenantSummary { name, running, waiting, concurrency, rate }
        };
        let permit = |(_, (Claimant { ticket, run, operation, .. }, granted_ms))| {
            let run = run.key().map(ToString::to_string).unwrap_or_default();
            Permit { run, operation, tenant: ticket.tenant, granted_ms }
        };
        QueueSummary {
            limits,
            declared: declared(cx),
            is_paused: self.is_paused,
            running: self.holders.len(),
            waiting: self.waiting.len(),
            granted: self.granted,
            tasks: self.task_summary(cx).await,
            tenants: self.tenants.range(..).take(SHOWN_MAX).await.into_iter().map(tenant).collect(),
            permits: self.holders.range(..).take(SHOWN_MAX).await.into_iter().map(permit).collect(),
        }
    }
}

impl HandleCall<Operate> for QueueServer {
    async fn call(
        &mut self,
        operation: Operate,
        reply: ReplyTo<Result<Payload, Error>>,
        cx: &mut Cx<Self>,
    ) -> Outcome {
        if let Err(error) = self.change(operation, cx).await {
            return reply.send(Err(error));
        }
        reply.send(Payload::unlimited(&self.summary(cx).await, Form::Compact))
    }
}
