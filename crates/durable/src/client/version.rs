//! What a caller knows about the version of the store, for messages that earlier releases cannot read.

use std::time::Duration;

use keyed::Key;
use tokio::time::Instant;

use super::Client;
use crate::error::Error;
use crate::format::wire::{FullInbox, Operation};
use crate::sync::locked;

/// The last answer of any shard. A version rises only when all members have its release, so one shard speaks for all.
#[derive(Clone, Copy)]
pub(super) struct KnownVersion {
    store: u64,
    version: u32,
    asked: Instant,
}

impl Client {
    /// Makes the next [`has_version`](Self::has_version) ask, unless the store is known to have this version.
    pub(super) fn forget_version_below(&self, version: u32) {
        locked(&self.version).take_if(|known| known.version < version);
    }

    /// Whether the store has reached a version. If that is not known, it asks the leader of `key`.
    pub(super) async fn has_version(
        &self,
        version: u32,
        key: &Key,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let store = self.store(deadline).await?.id;
        let known = locked(&self.version).filter(|known| known.store == store);
        if let Some(known) =
            known.filter(|known| known.version >= version || known.asked.elapsed() < ASK_AGAIN)
        {
            return Ok(known.version >= version);
        }
        let timeout = deadline.saturating_duration_since(Instant::now());
        let reply = self.send_about(key, &Operation::Inbox(key.clone()), Some(timeout)).await?;
        let (_, trailer) =
            postcard::take_from_bytes::<Option<FullInbox>>(&reply).map_err(|_| Error::UnreadableReply)?;
        let found = postcard::from_bytes(trailer).unwrap_or_default();
        *locked(&self.version) = Some(KnownVersion { store, version: found, asked: Instant::now() });
        Ok(found >= version)
    }
}

/// While an upgrade lasts, or an operator holds the version.
const ASK_AGAIN: Duration = Duration::from_secs(1);
