//! A session's events.

use thiserror::Error;
use tokio::sync::broadcast;

/// A change in a session's locks.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// A lock was granted.
    Granted {
        /// The lock's name.
        name: String,
        /// Its token.
        token: u64,
    },
    /// The session released a lock.
    Released {
        /// The lock's name.
        name: String,
        /// Its token.
        token: u64,
    },
    /// A lock was lost: the lease expired, or an operator released it.
    Lost {
        /// The lock's name.
        name: String,
        /// Its token.
        token: u64,
    },
}

/// A stream of one session's [`Event`]s. A reader that lags by more than 1,024 receives the number that it missed.
#[derive(Debug)]
pub struct Events(pub(crate) broadcast::Receiver<Event>);

impl Events {
    /// The next event, or `None` once the session is closed and all were read.
    ///
    /// # Errors
    ///
    /// [`MissedEvents`] if some were overwritten.
    ///
    /// # Cancel safety
    ///
    /// It is cancel safe: no event is lost.
    pub async fn recv(&mut self) -> Result<Option<Event>, MissedEvents> {
        match self.0.recv().await {
            Ok(event) => Ok(Some(event)),
            Err(broadcast::error::RecvError::Closed) => Ok(None),
            Err(broadcast::error::RecvError::Lagged(count)) => Err(MissedEvents { count }),
        }
    }
}

/// A reader of events was too slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{count} events were missed")]
pub struct MissedEvents {
    /// The number of missed events.
    pub count: u64,
}

pub(crate) const EVENTS_KEPT: usize = 1_024;
