//! Work outside any turn that a graceful stop waits for, such as the steps of workflows.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::Notify;

use crate::sync::locked;

#[derive(Debug, Default)]
pub(crate) struct InFlight {
    state: Mutex<State>,
    is_none_left: Notify,
    has_begun_to_stop: Notify,
}

#[derive(Debug, Default)]
struct State {
    count: usize,
    is_stopping: bool,
}

/// A graceful stop of the node waits until it is dropped.
#[derive(Debug)]
#[must_use = "dropping it ends the work"]
pub struct Work(Arc<InFlight>);

impl InFlight {
    pub(crate) fn begin(self: &Arc<Self>) -> Work {
        locked(&self.state).count += 1;
        Work(Arc::clone(self))
    }

    pub(crate) fn count(&self) -> usize {
        locked(&self.state).count
    }

    pub(crate) async fn stopping(&self) {
        let has_begun_to_stop = self.has_begun_to_stop.notified();
        if !locked(&self.state).is_stopping {
            has_begun_to_stop.await;
        }
    }

    /// Returns how much work is left after `within`.
    pub(crate) async fn finish(&self, within: Duration) -> usize {
        locked(&self.state).is_stopping = true;
        self.has_begun_to_stop.notify_waiters();
        let finished = async {
            loop {
                let is_none_left = self.is_none_left.notified();
                if locked(&self.state).count == 0 {
                    return;
                }
                is_none_left.await;
                tokio::time::sleep(AFTERMATH).await;
            }
        };
        let _unfinished = tokio::time::timeout(within, finished).await;
        locked(&self.state).count
    }
}

impl Work {
    /// Whether the node is stopping, so that nothing long should begin.
    #[must_use]
    pub fn is_late(&self) -> bool {
        locked(&self.0.state).is_stopping
    }
}

impl Drop for Work {
    fn drop(&mut self) {
        let state = &mut *locked(&self.0.state);
        state.count -= 1;
        if state.count == 0 && state.is_stopping {
            self.0.is_none_left.notify_waiters();
        }
    }
}

/// The end of the last work may cause a turn, which should still commit.
const AFTERMATH: Duration = Duration::from_millis(100);
