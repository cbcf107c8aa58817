//! The listener of a small HTTP server: for a metrics collector, probes, a browser or a few programs.

use std::collections::VecDeque;
use std::time::Duration;
use std::{fmt, io};

use netkernel::{Address, Connection, Listener, Tcp, Transport};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;

/// Accepts short-lived connections, and serves each in its own task.
pub struct Acceptor {
    listener: Box<dyn Listener>,
    /// A connection is closed after this long.
    within: Duration,
}

impl Acceptor {
    /// Listens at `address`.
    ///
    /// # Errors
    ///
    /// The address cannot be bound.
    pub async fn bind(address: &Address, within: Duration) -> io::Result<Self> {
        Ok(Self { listener: Tcp.bind(address).await?, within })
    }

    /// The listen address.
    #[must_use]
    pub fn address(&self) -> Address {
        self.listener.local_address()
    }

    /// Serves until it is dropped, which closes every connection.
    pub async fn serve<A>(&mut self, serve: impl Fn(Connection) -> A)
    where
        A: Future<Output = ()> + Send + 'static,
    {
        let mut connections = JoinSet::new();
        let mut oldest_first: VecDeque<AbortHandle> = VecDeque::new();
        let mut warned: Option<Instant> = None;
        loop {
            match self.listener.accept().await {
                Ok(accepted) => {
                    while connections.try_join_next().is_some() {}
                    oldest_first.retain(|connection| !connection.is_finished());
                    // Most connections are served in a millisecond. Slow ones are evicted, or a few would block all
                    // others.
                    if oldest_first.len() == CONNECTIONS_MAX
                        && let Some(oldest) = oldest_first.pop_front()
                    {
                        oldest.abort();
                    }
                    let served = tokio::time::timeout(self.within, serve(accepted));
                    oldest_first.push_back(connections.spawn(async { drop(served.await) }));
                }
                Err(error) => {
                    // The process is out of file descriptors, and each attempt fails.
                    if is_warning_due(&mut warned, Instant::now()) {
                        tracing::warn!(error = error.to_string(), "cannot accept HTTP connections");
                    }
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }
}

impl fmt::Debug for Acceptor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Acceptor").field(&self.address()).finish()
    }
}

/// Whether a repeating warning is due. `last` is when it was last logged.
fn is_warning_due(last: &mut Option<Instant>, now: Instant) -> bool {
    let is_worth = last.is_none_or(|last| now.saturating_duration_since(last) >= WARNING_INTERVAL);
    if is_worth {
        *last = Some(now);
    }
    is_worth
}

/// Collectors come one at a time, and a browser opens six connections at most; the rest is for programs that make calls.
const CONNECTIONS_MAX: usize = 128;
/// The delay after a failed accept. An immediate retry would fail too.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
const WARNING_INTERVAL: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_without_file_descriptors_takes_few_lines() {
        let (begin, mut last) = (Instant::now(), None);
        let attempts = (0..864_000).map(|number| begin + number * ACCEPT_RETRY_DELAY);
        assert_eq!(attempts.filter(|now| is_warning_due(&mut last, *now)).count(), 144);
    }
}
