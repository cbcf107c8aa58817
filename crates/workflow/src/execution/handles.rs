//! A handle that the function makes outside its steps is for its operations. In a task of its own, each replay would repeat its requests.

use std::fmt::Display;
use std::sync::Arc;

use durable::Caller;
use durable::seams::hosting::{ConfinedCaller, Replayed};

use crate::execution::Execution;
use crate::replay::End;

impl Execution {
    /// The source of the function's handles.
    pub(crate) fn caller(self: &Arc<Self>) -> &Caller {
        let store = &self.definition.store;
        let confined = self.confined.get_or_init(|| {
            let is_strict = self.lock().replay.policy().pauses_on_divergence;
            is_strict.then(|| ConfinedCaller::new(store, Arc::<Self>::downgrade(self)))
        });
        confined.as_ref().map_or(store, ConfinedCaller::caller)
    }

    /// How many of the handles exist that the function has made outside its steps.
    pub(crate) fn confined_handles(&self) -> usize {
        self.confined.get().and_then(Option::as_ref).map_or(0, ConfinedCaller::handles)
    }
}

impl Replayed for Execution {
    fn has_escaped(&self, target: &dyn Display) {
        let mut shared = self.lock();
        shared.has_refused_request = true;
        shared.replay.stop(End::Paused(format!("{ESCAPED}. Its request to `{target}` was not sent")));
        drop(shared);
        self.polls.notify();
    }
}

pub(crate) const ESCAPED: &str = "a task has a handle that `wf.get` made outside a step, so each replay would repeat its requests: \
    use `wf.call`, or get or clone the handle inside the step that spawns the task";
