//! The locks of a cluster, as one process sees them.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use netcore::NodeId;
use netcore::host::Tasks;

use crate::error::{ReleaseError, ReplaceError, SetVotersError, Unavailable};
use crate::events::Events;
use crate::lock::Acquire;
use crate::proto::Mode;
use crate::session::Session;
use crate::status::Status;
use crate::voters::Voters;

/// This process's session with the voters, through which it holds locks. Clones share the session.
///
/// It is closed, and its locks are released, when the last clone and the last [`Lock`](crate::Lock) of it are dropped.
#[derive(Debug, Clone)]
pub struct Locks(Arc<Handle>);

/// Keeps a session open.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) session: Arc<Session>,
    /// The node's tasks, which outlive the session's.
    pub(crate) tasks: Tasks,
}

impl Drop for Handle {
    fn drop(&mut self) {
        let session = Arc::clone(&self.session);
        self.tasks.spawn(async move { session.close(CLOSED_WITHIN).await });
    }
}

impl Locks {
    pub(crate) fn new(session: Arc<Session>, tasks: Tasks) -> Self {
        Self(Arc::new(Handle { session, tasks }))
    }

    /// Requests an exclusive lock.
    ///
    /// ```no_run
    /// # async fn f(locks: lock::Locks) -> Result<(), Box<dyn std::error::Error>> {
    /// let lock = locks.write("billing").within(std::time::Duration::from_secs(5)).await?;
    /// println!("token {}", lock.token());
    /// lock.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn write(&self, name: impl Into<String>) -> Acquire {
        self.acquire(name, Mode::Write)
    }

    /// Requests a shared lock, which excludes only writers. A reader waits behind an earlier writer.
    pub fn read(&self, name: impl Into<String>) -> Acquire {
        self.acquire(name, Mode::Read)
    }

    /// Requests one slot of a semaphore with `of` slots. The semaphore exists while a slot is held or awaited. All callers must
    /// pass the same `of`.
    pub fn slot(&self, name: impl Into<String>, of: NonZeroU32) -> Acquire {
        self.acquire(name, Mode::Slot(of))
    }

    fn acquire(&self, name: impl Into<String>, mode: Mode) -> Acquire {
        Acquire { handle: Arc::clone(&self.0), name: name.into(), mode, within: Some(WITHIN) }
    }

    /// Subscribes to this session's future events.
    #[must_use]
    pub fn events(&self) -> Events {
        Events(self.0.session.events.subscribe())
    }

    /// Lists the voters, holders and waiters, for all names or one.
    ///
    /// # Errors
    ///
    /// [`Unavailable`]
    pub async fn status(&self, name: Option<&str>) -> Result<Status, Unavailable> {
        self.0.session.route.status(name).await
    }

    /// Forcibly releases a lock by its token. Use it for a holder that hangs but still renews its session. The holder finds out
    /// at its next renewal and may write until then, so [fence](crate::Lock::token) its writes.
    ///
    /// # Errors
    ///
    /// [`ReleaseError`]
    pub async fn release(&self, name: &str, token: u64) -> Result<(), ReleaseError> {
        self.0.session.route.release(name, token).await
    }

    /// Replaces one voter. Locks stay held. Configure the new voters on every node for its next start. The old list is accepted
    /// until then.
    ///
    /// # Errors
    ///
    /// [`ReplaceError`]
    pub async fn replace(&self, old: &NodeId, new: &NodeId) -> Result<(), ReplaceError> {
        self.0.session.route.replace(old, new).await
    }

    /// Makes exactly these nodes the voters. Locks stay held. Each of the nodes must be running, with the locks open.
    ///
    /// Configure the new voters on every node for its next start. The last 16 lists are accepted until then.
    ///
    /// # Errors
    ///
    /// [`SetVotersError`]
    pub async fn set_voters(&self, voters: &Voters) -> Result<(), SetVotersError> {
        self.0.session.route.set_voters(voters).await
    }
}

/// The default timeout for acquiring a lock.
const WITHIN: Duration = Duration::from_secs(30);
pub(crate) const CLOSED_WITHIN: Duration = Duration::from_secs(2);
