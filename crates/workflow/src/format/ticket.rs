//! A run's request for a permit of a queue, as its state stores it.

use serde::{Deserialize, Serialize};

use crate::format::failure::shortened;

/// Where an operation or a run waits.
#[derive(Debug, Clone, Default)]
pub(crate) struct QueuePlace {
    pub(crate) queue: String,
    pub(crate) tenant: String,
    pub(crate) priority: i32,
}

/// One request for a permit. It has all that its queue needs to find it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ticket {
    /// Random. A late grant must not fit a later request.
    pub(crate) id: u64,
    pub(crate) queue: String,
    pub(crate) tenant: String,
    pub(crate) priority: i32,
    /// When its operation began, so that a retry keeps its place.
    pub(crate) since_ms: u64,
    pub(crate) is_granted: bool,
}

impl QueuePlace {
    pub(crate) fn set_tenant(&mut self, tenant: &str) {
        self.tenant = tenant_name(tenant);
    }

    pub(crate) fn ticket(self, since_ms: u64) -> Ticket {
        let Self { queue, tenant, priority } = self;
        Ticket { id: netkernel::host::random(), queue, tenant, priority, since_ms, is_granted: false }
    }
}

/// A run may have a thousand tickets, and each has the name.
pub(crate) fn tenant_name(tenant: &str) -> String {
    match tenant.len() {
        0..=TENANT_BYTES_MAX => tenant.to_owned(),
        _ => format!(
            "{}…{:016x}",
            shortened(tenant, TENANT_BYTES_MAX - 20),
            xxhash_rust::xxh3::xxh3_64(tenant.as_bytes())
        ),
    }
}

pub(crate) const TENANT_BYTES_MAX: usize = 100;
