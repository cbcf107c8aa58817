//! The idempotency keys of a run's signals. They are rows of the run, so they outlast the store's receipts, and end with the run.

use durable::Map;
use durable::seams::hosting::HostingCx;
use genserver::Cx;
use serde::{Deserialize, Serialize};

use super::{Server, is_upgraded};
use crate::format::error::Error;
use crate::format::wire::Signal;

/// Each has the [meaning](Signal::meaning) of its signal.
#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct SignalKeys(Option<Map<String, u64>>);

/// The idempotency key of a call, with the meaning of its signal.
pub(super) struct SignalKey(String, u64);

impl SignalKey {
    pub(super) fn of(signal: &Signal, cx: &mut Cx<Server>) -> Option<Self> {
        let key = cx.idempotency_key()?.to_owned();
        is_upgraded(cx).then(|| Self(key, signal.meaning()))
    }
}

impl SignalKeys {
    pub(super) fn is_absent(&self) -> bool {
        self.0.is_none()
    }

    /// The answer to a signal, if its idempotency key is used.
    pub(super) async fn replay(&self, SignalKey(key, meaning): &SignalKey) -> Option<Result<(), Error>> {
        let first = self.0.as_ref()?.get(key).await?;
        Some(if first == *meaning { Ok(()) } else { Err(durable::Error::IdempotencyKeyReused.into()) })
    }

    pub(super) async fn add(&mut self, SignalKey(key, meaning): SignalKey) {
        self.0.get_or_insert_default().insert(key, meaning).await;
    }
}
