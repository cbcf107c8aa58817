//! How the children of a run end with it. A child that is cancelled stays pending until it reports its end.

use durable::{DurableAddr, DurableCx};
use genserver::Cx;

use super::turn::Turn;
use super::{Server, run_at};
use crate::format::failure::Failure;
use crate::format::features::Features;
use crate::format::journal::Id;
use crate::format::payload::Payload;
use crate::format::pending::{Pending, State};
use crate::format::wire::{ChildEnded, Control, Launch, Origin, Start};

impl Server {
    /// The function has ended. Returns whether the run must wait for a child.
    pub(super) fn cancel_children(&mut self, cx: &mut Cx<Self>) -> bool {
        let children = self.pending.iter().filter(|(_, pending)| pending.child.is_some());
        let ids = Vec::from_iter(children.map(|(name, pending)| pending.id(name)));
        if self.policy().children_end_first && !ids.is_empty() {
            self.change(cx, |mut turn| ids.iter().for_each(|id| _ = turn.cancel_child(id)));
        }
        self.pending.values().any(Pending::is_cancelling)
    }

    pub(super) async fn child_ended(&mut self, ended: ChildEnded, cx: &mut Cx<Self>) {
        let seen = self.journal.len();
        if self.change(cx, |mut turn| turn.child_ended(ended)) {
            self.wake(seen, cx).await;
            self.yield_if_idle(cx);
            self.release_held_resume(cx).await;
        }
    }

    pub(super) fn terminate_children(&self, cx: &mut Cx<Self>) {
        for pending in self.pending.values().filter(|_| self.policy().children_end_first) {
            if let Some(child) = address(pending, cx) {
                cx.send_unlimited(&child, Control::Terminate);
            }
        }
    }
}

impl Turn<'_> {
    /// Starts another run. With a parent, the operation waits for that run's end.
    pub(super) fn start(&mut self, id: &Id, run: &DurableAddr<Server>, start: Start) {
        let mut origin = Origin::default();
        if let Some(child) = start.parent.as_ref().and(run.key()).map(ToString::to_string) {
            let pending = self.pending(id);
            pending.set_state(State::ChildRunning { child: &child });
            // It may have waited for room.
            pending.last_error = None;
            if Features::of(self.cx).deletion {
                let children = self.run.extras.children.get_or_insert_default();
                children.push(child);
                children.keep_last(CHILDREN_MAX);
            }
            origin.permits = self.run.permits();
            origin.resume = self
                .choices()
                .filter(|_| id.past.has_failed_child)
                .map(|choices| choices.for_child(&id.name));
        } else {
            self.record(id, Ok(Payload::unit()));
        }
        // Below version 3 of the store it chooses its own nonce, which a restore would not keep.
        match Features::of(self.cx).launch {
            true => self.cx.send_unlimited(run, Launch { start, nonce: id.nonce(self.run.nonce), origin }),
            false => self.cx.send_unlimited(run, start),
        }
    }

    /// Returns false if the operation has no running child.
    pub(super) fn cancel_child(&mut self, id: &Id) -> bool {
        let Some(pending) = self.run.pending.get_mut(&id.name).filter(|pending| pending.is(id)) else {
            return false;
        };
        let Some(child) = address(pending, self.cx) else { return false };
        if let State::ChildRunning { child: key } = pending.state() {
            let key = key.to_owned();
            pending.set_state(State::ChildCancelling { child: &key, since_ms: self.now_ms });
            self.cx.send_unlimited(&child, Control::Cancel);
        }
        true
    }

    /// Returns false if the run does not wait for that child any more.
    fn child_ended(&mut self, ChildEnded { name, child, outcome }: ChildEnded) -> bool {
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
    run_at(pending.child.as_ref()?, cx)
}

/// Older ones are left to their retention when the run is deleted.
const CHILDREN_MAX: u64 = 1_000_000;
