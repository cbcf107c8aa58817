//! Online cookie rotation. Each step completes on all members before the next begins.

use std::fmt;
use std::time::Duration;

use netkernel::{Cookie, KeyName, KeyRing, KeyRingError, Net, host};
use tokio::time::Instant;

use crate::node::Operated;
use crate::node::commands::Run;
use crate::protocol::failure::Failure;
use crate::protocol::keys::{AddKey, KeyInfo, KeysInfo, ListKeys, RetireKey, UseKey};

impl Run for ListKeys {
    async fn run(self, node: &Operated) -> Result<KeysInfo, Failure> {
        Ok(node.keys.info())
    }
}

impl Run for AddKey {
    async fn run(self, node: &Operated) -> Result<KeysInfo, Failure> {
        let cookie: Cookie = self.cookie.parse().map_err(|error| invalid(&error))?;
        let key = cookie.name();
        changed(node, move |ring| ring.add(cookie).map(drop)).await?;
        tracing::info!(target: LOG, key = key.to_string(), "a key was added");
        Ok(node.keys.info())
    }
}

impl Run for UseKey {
    async fn run(self, node: &Operated) -> Result<KeysInfo, Failure> {
        let key = name(&self.name)?;
        changed(node, move |ring| ring.prefer(key)).await?;
        tracing::info!(target: LOG, key = key.to_string(), "the primary key has changed");
        Ok(node.keys.info())
    }
}

impl Run for RetireKey {
    async fn run(self, node: &Operated) -> Result<KeysInfo, Failure> {
        let key = name(&self.name)?;
        let is_free = if self.force { Ok(()) } else { free(node, key).await };
        if self.asks {
            return Ok(node.keys.info());
        }
        is_free?;
        changed(node, move |ring| ring.retire(key)).await?;
        tracing::info!(target: LOG, key = key.to_string(), "a key was retired");
        Ok(node.keys.info())
    }
}

/// Waits until no peer needs a key. Peers that have just received another key are about to prove it.
async fn free(node: &Operated, key: KeyName) -> Result<(), Failure> {
    let (name, deadline) = (key.to_string(), Instant::now() + PROVEN_WITHIN);
    loop {
        let info = node.keys.info();
        // The primary one is not retired anyway.
        let Some(users) = info.keys.iter().skip(1).find(|key| key.name == name).and_then(users) else {
            return Ok(());
        };
        if Instant::now() >= deadline {
            let node = node.kernel.local().id;
            let reason = format!("the key {name} is in use: {users} would be disconnected from `{node}`");
            return Err(Failure::Failed { reason });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the peers that need a key. `None` if there are none.
fn users(key: &KeyInfo) -> Option<String> {
    let clients = (key.clients > 0).then(|| match key.clients {
        1 => "1 client".to_owned(),
        clients => format!("{clients} clients"),
    });
    let users: Vec<String> = key.needed_by.iter().map(|id| format!("`{id}`")).chain(clients).collect();
    (!users.is_empty()).then(|| users.join(", "))
}

/// Applies a change on a blocking thread. It completes even if the operator disconnects.
async fn changed(
    node: &Operated,
    change: impl FnOnce(&mut KeyRing) -> Result<(), KeyRingError> + Send + 'static,
) -> Result<(), Failure> {
    let keys = node.keys.clone();
    let changed = host::blocking(move || keys.change(change)).await;
    match changed {
        Ok(changed) => changed.map_err(|error| invalid(&error)),
        Err(_) => Err(Failure::Failed { reason: "the node is stopping".to_owned() }),
    }
}

fn name(text: &str) -> Result<KeyName, Failure> {
    text.parse().map_err(|error| invalid(&error))
}

fn invalid(error: &dyn fmt::Display) -> Failure {
    Failure::Invalid { reason: error.to_string() }
}

/// Several round trips around the world.
const PROVEN_WITHIN: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Users filter the log of a node by `clusterluck`.
const LOG: &str = "clusterluck::control::keys";
