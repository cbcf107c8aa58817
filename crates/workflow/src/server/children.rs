//! How the children of a run end with it. A child that is cancelled stays pending until it reports its end.

use durable::{DurableAddr, DurableCx};
use genserver::Cx;

use super::turn::Turn;
use super::{Server, definition};
use crate::failure::Failure;
use crate::journal::{Id, Pending};
use crate::mark::Mode;
use crate::wire::{ChildEnded, Control};

impl Server {
    /// The function has ended. Returns whether the run must wait for a child.
    pub(super) fn cancel_children(&mut self, cx: &mut Cx<Self>) -> bool {
        let children = self.pending.iter().filter(|(_, pending)| pending.child.is_some());
        let ids = Vec::from_iter(children.map(|(name, pending)| pending.id(name)));
        if self.checks.mode == Mode::Strict && !ids.is_empty() {
            self.change(cx, |mut turn| ids.iter().for_each(|id| _ = turn.cancel_child(id)));
        }
        self.pending.values().any(Pending::is_cancelling)
    }

    pub(super) fn terminate_children(&self, cx: &mut Cx<Self>) {
        for pending in self.pending.values().filter(|_| self.checks.mode == Mode::Strict) {
            if let Some(child) = address(pending, cx) {
                cx.send(&child, Control::Terminate);
            }
        }
    }
}

impl Turn<'_> {
    /// Returns false if the operation has no running child.
    pub(super) fn cancel_child(&mut self, id: &Id) -> bool {
        let Some(pending) = self.run.pending.get_mut(&id.name).filter(|pending| pending.is(id)) else {
            return false;
        };
        let Some(child) = address(pending, self.cx) else { return false };
        if !pending.is_cancelling() {
            pending.set_ms = Some(self.now_ms);
            self.cx.send(&child, Control::Cancel);
        }
        true
    }

    /// Returns false if the run does not wait for that child any more.
    pub(super) fn child_ended(&mut self, ChildEnded { name, child, outcome }: ChildEnded) -> bool {
        let pending = self.run.pending.get(&name).filter(|pending| pending.child.as_ref() == Some(&child));
        let Some(pending) = pending else { return false };
        // A cancellation from elsewhere is not this run's.
        let is_own_cancellation = pending.is_cancelling() && self.run.is_cancelled;
        let result = outcome.map_err(|failure| match failure.is_cancelled() && is_own_cancellation {
            true => Failure::cancelled(),
            false => Failure::new(format_args!("the child `{name}` has failed: {failure}")),
        });
        self.record(&pending.id(&name), result);
        true
    }
}

fn address(pending: &Pending, cx: &Cx<Server>) -> Option<DurableAddr<Server>> {
    let (kind, key) = pending.child.as_ref()?.split_once('/')?;
    Some(definition(cx).store.kind(kind).key(key))
}
