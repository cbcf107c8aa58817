//! The events of keyed servers.

use genserver::Exit;
use netcore::NodeId;
use thiserror::Error;
use tokio::sync::broadcast;

use crate::key::Key;

/// A rare event that an application may need to handle.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// The key's server failed, could not save its state, or died with its node during a move. The key restarts
    /// empty.
    Lost {
        /// The key.
        key: Key,
        /// How the server ended.
        exit: Exit,
    },
    /// A member that owned keys has died, or is unreachable. Its keys restart empty on other members with their next
    /// messages. No other member knows which keys it had.
    NodeLost {
        /// The member.
        node: NodeId,
    },
    /// The key had a server on two nodes, for example in a partition, and their states were merged.
    Merged {
        /// The key.
        key: Key,
    },
    /// The key's server started before all members had answered, so it may run twice.
    Unagreed {
        /// The key.
        key: Key,
    },
}

/// The [`Event`]s of one node. A reader that falls more than 1,024 behind gets the number that it has missed.
#[derive(Debug)]
pub struct Events(broadcast::Receiver<Event>);

impl Events {
    pub(crate) fn new(events: broadcast::Receiver<Event>) -> Self {
        Self(events)
    }

    /// The next event, or `None` once the node has stopped and all events were read.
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
    /// How many events this reader has missed.
    pub count: u64,
}

/// Far more than any burst of events, except when a partition heals.
pub(crate) const EVENTS_KEPT: usize = 1_024;
