//! The state of each table on a node, including those that are not open.

use std::error::Error;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::driver::Event;
use crate::proto::Status;
use crate::raw::Raw;

/// The state of one table on one node, from [`Tables::health`](crate::Tables::health).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Health {
    /// It is open.
    Open {
        /// The state of its replicas.
        status: Status,
        /// The [layout](genserver::Located::layout) of the ring that the table follows. Zeros before it knows one.
        layout: [u8; 32],
        /// Why the last write is not stored, if the disk has rejected it or has not answered for five seconds.
        refused: Option<String>,
    },
    /// It is open, and its task has not answered within a second: it is overloaded, or is reloading its file.
    Unresponsive,
    /// It is being opened.
    Opening,
    /// The last attempt to open it has failed.
    Failed {
        /// The reason.
        error: String,
        /// Whether its type or its replication factor differs from the stored one, or from another node's.
        is_mismatch: bool,
    },
    /// The node has a file of it, and its program has not opened it.
    Unopened,
}

impl Health {
    pub(crate) async fn of(raw: &Raw, deadline: tokio::time::Instant) -> Self {
        let (reply, health) = oneshot::channel();
        let asked = async {
            raw.events.send(Event::Status(reply)).await.ok()?;
            health.await.ok()
        };
        tokio::time::timeout_at(deadline, asked).await.ok().flatten().unwrap_or(Self::Unresponsive)
    }
}

/// An error with all its sources, on one line.
pub(crate) fn causes(error: &dyn Error) -> String {
    let causes = std::iter::successors(Some(error), |error| (*error).source()).map(ToString::to_string);
    causes
        .reduce(|all, cause| if all.contains(&cause) { all } else { format!("{all}: {cause}") })
        .unwrap_or_default()
}

/// The timeout for all tables of a node together.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_secs(1);
