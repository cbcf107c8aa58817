//! The tasks of a server, and the children of a supervisor. The server has ended only when all of them are gone.

use std::sync::{Arc, OnceLock};

use tokio_util::task::TaskTracker;

use super::AnyProcess;
use crate::exit::Exit;
use crate::system::System;

/// It counts them apart from the server's context, because a panic destroys that. Most servers have none, and allocate nothing.
#[derive(Default)]
pub(crate) struct Dependents(OnceLock<TaskTracker>);

impl Dependents {
    pub(crate) fn tracker(&self) -> &TaskTracker {
        self.0.get_or_init(|| {
            let tracker = TaskTracker::new();
            // A closed tracker still counts new tasks. A wait ends only on a closed one.
            tracker.close();
            tracker
        })
    }

    /// Waits until all are dropped. Dropping the server's state and context has told them to end.
    pub(crate) async fn dropped(&self) {
        if let Some(tracker) = self.remaining() {
            tracker.wait().await;
        }
    }

    /// Reports the end of a server that has no task to wait in.
    pub(crate) fn end_when_dropped(&self, system: &System, server: Arc<dyn AnyProcess>) {
        let Some(tracker) = self.remaining().cloned() else { return server.ended(&Exit::Shutdown) };
        let ending = async move {
            tracker.wait().await;
            server.ended(&Exit::Shutdown);
        };
        system.run_server(Box::pin(ending), None);
    }

    fn remaining(&self) -> Option<&TaskTracker> {
        self.0.get().filter(|tracker| !tracker.is_empty())
    }
}
