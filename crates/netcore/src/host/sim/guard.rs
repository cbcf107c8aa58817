//! Keeps a thread on a simulated machine, for a simulator that does not own the runtime.

use std::fmt;
use std::rc::Rc;

use super::{CURRENT, Host};

/// Like [`on`](super::on), until it is dropped. Drop nested guards in reverse order.
#[must_use = "the thread leaves the simulated machine when this is dropped"]
pub struct HostGuard(Option<Rc<dyn Host>>);

impl HostGuard {
    /// Puts this thread on a simulated machine.
    pub fn enter(host: Rc<dyn Host>) -> Self {
        Self(CURRENT.replace(Some(host)))
    }
}

impl Drop for HostGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0.take());
    }
}

impl fmt::Debug for HostGuard {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("HostGuard").finish_non_exhaustive()
    }
}
