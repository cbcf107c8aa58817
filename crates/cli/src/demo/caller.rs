//! Calls the server on a key's owner, or on its replicas.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use clusterluck::Client;
use clusterluck::genserver::Locate;
use clusterluck::netkernel::NodeId;
use tokio::time::Instant;

use super::PATIENCE;
use crate::echo::{self, Echo, Heard, Say};

/// Calls through a client of the cluster, which is not a member.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) client: Client,
}

/// A call that was answered.
pub(super) struct Answered {
    pub(super) owner: NodeId,
    pub(super) by: NodeId,
    pub(super) took: Duration,
}

impl Caller {
    /// Calls the server on the key's owner or, if that is unavailable, on the next replica.
    pub(super) async fn call(&self, key: &str) -> Result<Answered> {
        let began = Instant::now();
        let holders = self.holders(key);
        let request = Say { text: key.to_owned() };
        let call = self.client.call_holder::<Echo, _>(key.as_bytes(), REPLICAS, echo::NAME, request);
        // An echo is idempotent. The next replica gets it when a connection breaks, and not when the owner is slow.
        let Heard { text, node, .. } = call.idempotent().timeout(PATIENCE).await.context(key.to_owned())?;
        let by = holders.iter().find(|holder| holder.as_str() == node);
        let (Some(owner), Some(by), true) = (holders.first(), by, text == key) else {
            bail!("the replicas of `{key}` are {holders:?}, but `{node}` answered `{text}`");
        };
        Ok(Answered { owner: owner.clone(), by: by.clone(), took: began.elapsed() })
    }

    /// Whether there is a session with this node, which is kept from now on.
    pub(super) fn reaches(&self, node: &NodeId) -> bool {
        let _kept = self.client.addr::<Echo>(node, echo::NAME);
        self.client.is_connected(node)
    }

    /// The key's owner, then the next replicas.
    pub(super) fn holders(&self, key: &str) -> Vec<NodeId> {
        self.client.locate(key.as_bytes(), REPLICAS).nodes
    }
}

/// The owner and two more.
pub(super) const REPLICAS: usize = 3;
