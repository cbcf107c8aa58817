//! Opening a session with the voters.

use std::fmt;
use std::future::IntoFuture;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use gossip::View;
use lock::{Locks, OpenError, Voters, VotersError};
use netkernel::{NodeId, host};
use thiserror::Error;
use tokio::time::Instant;

use super::{LockLayer, SUBJECT};
use crate::retry;

/// A pending session with the voters. Await it to open the session.
#[must_use = "nothing is opened until it is awaited"]
pub struct OpenLocks {
    layer: Arc<LockLayer>,
    voters: Result<Voters, VotersError>,
    lease: Duration,
    within: Duration,
}

/// Why the locks could not be opened.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LocksError {
    /// The list of voters is invalid.
    #[error(transparent)]
    Voters(#[from] VotersError),
    /// A voter is not a member of the ring.
    #[error(
        "`{voter}` is configured as a lock voter, but is not a member of the ring: start it, or name a member"
    )]
    NotMember {
        /// The voter's id.
        voter: NodeId,
    },
    /// The session could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// This node is the only voter, has no state, and has reached none of its seeds. No group was founded.
    #[error(
        "the only lock voter has no state, and founds no group before it has met a seed, which may know one: {reason}"
    )]
    Alone {
        /// The result for each seed.
        reason: String,
    },
}

impl OpenLocks {
    #[doc(hidden)]
    pub fn new(layer: Arc<LockLayer>, voters: Result<Voters, VotersError>) -> Self {
        Self { layer, voters, lease: LEASE, within: WITHIN }
    }

    /// How long this process keeps its locks without reaching a majority of the voters, from 1 s to 1 h. Default 10 s. That is
    /// also how long others wait for the locks of a process that has died.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// How long to wait for the voters to form a quorum. Default 30 s.
    pub fn within(mut self, within: Duration) -> Self {
        self.within = within;
        self
    }

    async fn open(self) -> Result<Locks, LocksError> {
        let (voters, layer) = (self.voters?, self.layer);
        layer.service.check_data_dir(&voters)?;
        layer.expect(&voters);
        let deadline = Instant::now().checked_add(self.within);
        let absent = |view: &View| -> Vec<NodeId> {
            voters.ids().iter().filter(|voter| view.member(voter).is_none()).cloned().collect()
        };
        // A majority is enough: a voter that was removed must not keep the others from restarting. A voter with a file
        // does not wait, because the voters may have changed since this list was configured.
        let mut views = layer.gossip.watch();
        let has_file = layer.service.has_file();
        let has_majority = views.until(|view| has_file || absent(view).len() <= voters.ids().len() / 2);
        if tokio::time::timeout(self.within, has_majority).await.is_err()
            && let Some(voter) = absent(&layer.gossip.view()).into_iter().next()
        {
            return Err(LocksError::NotMember { voter });
        }
        // A sole voter that has lost its disk learns only from the others that the voters were changed since it was configured.
        let mut search = layer.search.clone();
        let has_company = async {
            host::select! {
                _ = views.until(|view| view.members().len() > 1) => {}
                _ = search.wait_for(|search| search.may_be_alone) => {}
            }
        };
        let would_found = layer.would_found_alone(voters.ids());
        let patience = if would_found { self.within } else { JOINED_WITHIN.min(self.within / 2) };
        if tokio::time::timeout(patience, has_company).await.is_err() && would_found {
            return Err(LocksError::Alone { reason: layer.search.borrow().reason() });
        }
        let left = deadline.map_or(self.within, |at| at.saturating_duration_since(Instant::now()));
        let opened = layer.service.open(&voters, self.lease, left).await;
        match &opened {
            Err(
                error @ (OpenError::Disk { .. } | OpenError::Damaged { .. } | OpenError::OtherVoters { .. }),
            ) => layer.fail(error),
            Ok(_) => layer.succeed(),
            Err(_) => {}
        }
        opened.map_err(|error| match absent(&layer.gossip.view()).into_iter().next() {
            Some(voter) if matches!(error, OpenError::Unavailable(_)) => LocksError::NotMember { voter },
            _ => error.into(),
        })
    }

    /// Opens a session and keeps it open, so that this node votes if it is a voter. It retries with backoff, and logs each
    /// distinct failure once.
    #[doc(hidden)]
    pub fn keep(self) -> Result<impl Future<Output = ()> + Send + use<>, LocksError> {
        let (voters, layer, lease, within) = (self.voters?, self.layer, self.lease, self.within);
        layer.service.check_data_dir(&voters)?;
        layer.expect(&voters);
        layer.opened().is_retried = true;
        Ok(async move {
            let open =
                || Self { layer: Arc::clone(&layer), voters: Ok(voters.clone()), lease, within }.open();
            let _session = match open().await {
                Ok(session) => session,
                Err(error) => retry::until_open(SUBJECT, error, open).await,
            };
            std::future::pending::<()>().await;
        })
    }
}

impl IntoFuture for OpenLocks {
    type Output = Result<Locks, LocksError>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.open())
    }
}

impl fmt::Debug for OpenLocks {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("OpenLocks").field("voters", &self.voters).finish_non_exhaustive()
    }
}

/// Long enough for an election on a slow network, and short enough to wait for a dead holder's locks.
const LEASE: Duration = Duration::from_secs(10);
const WITHIN: Duration = Duration::from_secs(30);
const JOINED_WITHIN: Duration = Duration::from_secs(5);
