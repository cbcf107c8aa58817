//! Stopping all servers of a system.

use std::time::Duration;

use tokio::time::Instant;

use super::{GRACE, System};
use crate::deadline::FOREVER;
use crate::exit::Stop;
use crate::pid::Pid;
use crate::process;

/// The result of a shutdown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stopped {
    /// Every server handled its accepted messages, and terminated.
    Drained,
    /// Work may be lost.
    Forced {
        /// The servers that were killed or panicked during the shutdown, or exited with accepted messages or with a task that owed a reply.
        /// They are in the order they were started.
        servers: Vec<Pid>,
    },
}

impl System {
    /// Stops all servers in reverse order of starting, and rejects new ones. A supervisor stops its own children.
    ///
    /// All servers share `within`. A supervised one has a shorter timeout only if [`Child::shutdown`](crate::Child::shutdown) sets it.
    /// Servers that are still running after `within` are aborted at their next await. A server that never awaits gets
    /// one more second, and is then left to the runtime.
    pub async fn shutdown(&self, within: Duration) -> Stopped {
        let deadline = Instant::now() + within.min(FOREVER);
        let servers = self.0.registry.close();
        let _late = tokio::time::timeout_at(deadline, async {
            for server in servers.iter().rev().filter(|server| server.supervisor().is_none()) {
                server.stop(Stop::graceful(within));
                let _ended = process::when_ended(self, &**server).await;
            }
        })
        .await;
        for server in self.0.registry.all() {
            self.note_undrained(server.pid());
            server.stop(Stop::Now);
        }
        self.0.stop.cancel();
        self.0.tasks.close();
        let ended = tokio::time::timeout(GRACE, self.0.tasks.wait()).await;
        let servers = self.0.registry.undrained();
        if servers.is_empty() && ended.is_ok() {
            return Stopped::Drained;
        }
        let named: Vec<_> = servers.iter().take(NAMED_MAX).map(ToString::to_string).collect();
        tracing::warn!(
            count = servers.len(),
            servers = named.join(", "),
            "the shutdown did not drain all servers"
        );
        Stopped::Forced { servers }
    }

    /// Whether [`shutdown`](Self::shutdown) has begun.
    #[must_use]
    pub fn is_stopping(&self) -> bool {
        self.0.registry.is_closed()
    }

    /// A server has not handled all its accepted messages, or has not terminated. That matters only during a shutdown.
    pub(crate) fn note_undrained(&self, server: &Pid) {
        self.0.registry.note_undrained(server);
    }
}

/// The servers that one log line names. A node may have a million.
const NAMED_MAX: usize = 32;
