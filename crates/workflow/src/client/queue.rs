//! The handle by which an operator reads and changes a queue.

use std::fmt;

use durable::{Caller, DurableAddr};

use crate::format::error::Error;
use crate::format::ticket::tenant_name;
use crate::queue::{Bottleneck, Explain, Limits, Operate, QueueServer, QueueSummary, address};

/// One queue, for an operator. Cloning is cheap.
///
/// Its methods fail as [`Error::Store`], with [`durable::Error::UnknownKind`] if no node declares the queue. A change outlasts
/// restarts and deploys, and is safe to repeat. It never ends an attempt that has its permit.
#[derive(Clone)]
pub struct QueueHandle(DurableAddr<QueueServer>);

#[expect(clippy::missing_errors_doc, reason = "the type's documentation has them")]
impl QueueHandle {
    /// The queue of this name, from a node or a client. Nothing is sent.
    #[must_use]
    pub fn new(store: &Caller, name: &str) -> Self {
        Self(address(store, name))
    }

    /// Its limits, and who holds or awaits its permits.
    pub async fn describe(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::Describe).await
    }

    /// It grants no further permits.
    pub async fn pause(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetPaused(true)).await
    }

    /// Ends a pause.
    pub async fn resume(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetPaused(false)).await
    }

    /// Overrides the limits that are set in `limits`. The others stay as they are.
    pub async fn set_limits(&self, limits: Limits) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(None, Some(limits))).await
    }

    /// Returns to the declared limits. Those of single tenants stay.
    pub async fn reset_limits(&self) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(None, None)).await
    }

    /// Gives one tenant its own [concurrency](Limits::concurrency) or [rate](Limits::rate), in place of those for each tenant.
    pub async fn set_tenant_limits(&self, tenant: &str, limits: Limits) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(Some(tenant_name(tenant)), Some(limits))).await
    }

    /// Removes the own limits of a tenant.
    pub async fn reset_tenant_limits(&self, tenant: &str) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetLimits(Some(tenant_name(tenant)), None)).await
    }

    /// What the next attempt or run of a tenant waits for. `None` if nothing holds it up. Operations without a tenant have the empty name.
    pub async fn bottleneck(&self, tenant: &str) -> Result<Option<Bottleneck>, Error> {
        Ok(self.0.call(Explain(tenant_name(tenant))).await?)
    }

    /// Gives no further tasks to the workers of this name. A name without the `:pid` at its end excludes all workers of that machine, also after their restart.
    ///
    /// It fails as [`Error::Invalid`] if no such worker polls the queue.
    pub async fn exclude_worker(&self, name: &str) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetExcluded(name.to_owned(), true)).await
    }

    /// Ends an exclusion.
    pub async fn include_worker(&self, name: &str) -> Result<QueueSummary, Error> {
        self.operate(Operate::SetExcluded(name.to_owned(), false)).await
    }

    async fn operate(&self, operation: Operate) -> Result<QueueSummary, Error> {
        self.0.call(operation).await??.decode()
    }
}

impl fmt::Debug for QueueHandle {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("QueueHandle").field(&self.0).finish()
    }
}
