//! The handles of replayed code. The [barrier] ends with a poll, so it does not reach a task that such code spawns. Its handles do.

use std::fmt::Display;
use std::sync::{Arc, Weak};

use super::caller::Caller;
use super::{Client, barrier};
use crate::error::Error;

/// Code that runs again in each replay.
pub trait Replayed: Send + Sync {
    /// One of its handles was used outside an operation. That request to `target` has failed, and was not sent.
    fn has_escaped(&self, target: &dyn Display);
}

/// Makes handles that work only in an [operation](barrier::with_requests). One that an operation clones or derives from them works anywhere.
#[derive(Debug)]
pub struct ConfinedCaller(Caller);

pub(super) struct Confined {
    owner: Weak<dyn Replayed>,
    free: Arc<Client>,
}

impl ConfinedCaller {
    /// A caller of the same store, for `owner`.
    #[must_use]
    pub fn new(store: &Caller, owner: Weak<dyn Replayed>) -> Self {
        let confined = Some(Confined { owner, free: Arc::clone(&store.0) });
        Self(Caller(Arc::new(Client { shared: Arc::clone(&store.0.shared), confined })))
    }

    /// Its handles come from this.
    #[must_use]
    pub fn caller(&self) -> &Caller {
        &self.0
    }

    /// How many of its confined handles exist.
    #[must_use]
    pub fn handles(&self) -> usize {
        Arc::strong_count(&self.0.0) - 1
    }
}

impl Client {
    /// The client of a handle that is cloned or derived from one with this client.
    pub(crate) fn for_handle(self: &Arc<Self>) -> Arc<Self> {
        match &self.confined {
            Some(confined) if barrier::is_in_operation() => Arc::clone(&confined.free),
            _ => Arc::clone(self),
        }
    }

    pub(super) fn check_confinement(&self, target: &dyn Display) -> Result<(), Error> {
        let Some(confined) = self.confined.as_ref().filter(|_| !barrier::is_in_operation()) else {
            return Ok(());
        };
        if let Some(owner) = confined.owner.upgrade() {
            owner.has_escaped(target);
        }
        Err(Error::invalid("a workflow function has made this handle, so only its steps may use it"))
    }
}
