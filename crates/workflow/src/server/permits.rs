//! A run's side of its queues. Whatever removes a ticket from the state thereby releases it, so no end of an attempt can leak a permit.

use std::collections::BTreeSet;

use durable::DurableCx;
use genserver::Cx;

use super::stopping::Stopping;
use super::{Server, definition};
use crate::format::pending::State;
use crate::format::ticket::Ticket;
use crate::queue::{self, Grant, QUEUE_PREFIX, Release, Want};

impl Server {
    pub(super) fn tickets(&self) -> impl Iterator<Item = &Ticket> {
        self.pending
            .values()
            .filter_map(|pending| pending.attempts.ticket.as_ref())
            .chain(self.extras.stopping.iter().filter_map(Stopping::ticket))
            .chain(&self.extras.admission)
    }

    /// Releases those of the tickets from before a change that the run no longer has.
    pub(super) fn release_missing(&self, before: Vec<Ticket>, cx: &mut Cx<Self>) {
        let kept = BTreeSet::from_iter(self.tickets().map(|ticket| ticket.id));
        for ticket in before.into_iter().filter(|ticket| !kept.contains(&ticket.id)) {
            self.release(ticket, cx);
        }
    }

    pub(super) fn release(&self, ticket: Ticket, cx: &mut Cx<Self>) {
        let queue = queue::address(&definition(cx).store, &ticket.queue);
        // An earlier leader may still run the attempt. It is notified after this commit, which therefore must not grant the next permit.
        let has_predecessors =
            self.has_dismissed || self.extras.executors.len() > usize::from(self.running.is_some());
        if has_predecessors {
            cx.send_unlimited(&queue, Release(ticket));
        } else {
            cx.send_direct(&queue, Release(ticket));
        }
    }

    pub(super) async fn grant(&mut self, Grant { ticket, operation }: Grant, cx: &mut Cx<Self>) {
        if self.is_stopping(ticket.id) {
            return;
        }
        // A function that has not begun has seen no entry.
        let seen = if self.awaits_first_permit() { 0 } else { self.journal.len() };
        let stored = match &operation {
            Some(name) => self.pending.get_mut(name).and_then(|pending| pending.attempts.ticket.as_mut()),
            None => self.extras.admission.as_mut(),
        };
        let Some(stored) = stored.filter(|stored| stored.id == ticket.id) else {
            return self.release(ticket, cx);
        };
        if std::mem::replace(&mut stored.is_granted, true) {
            // This is an audit. The run may have been paused below version 4 of the store.
            return self.yield_if_idle(cx);
        }
        self.change(cx, |_| ());
        match operation {
            Some(_) => self.wake(seen, cx).await,
            None => self.continue_admission(seen, cx).await,
        }
    }

    /// Has the run ask again for the permits that it waits for, in case a request was lost or a deploy has changed the queue.
    pub(super) fn renew_tickets(&mut self, cx: &mut Cx<Self>) {
        self.change(cx, |turn| {
            for pending in turn.run.pending.values_mut() {
                if let State::Queued(_) = pending.state() {
                    pending.set_state(State::Ready);
                }
            }
        });
        self.renew_running_tasks(cx);
        self.recall_from(0, cx);
        self.ask_queue(cx);
        self.ask_starter(cx);
    }

    /// The queues whose permits it or its ancestors hold.
    pub(super) fn permits(&self) -> Vec<String> {
        let own = self.extras.admission.as_ref().map(|ticket| &ticket.queue);
        self.extras.permits.iter().chain(own).cloned().collect()
    }
}

/// A burst of requests must not roll back the turn that records a result, so a full inbox takes them too.
pub(super) fn want(ticket: Ticket, operation: Option<String>, cx: &mut Cx<Server>) {
    let definition = definition(cx);
    let run = definition.run(cx.key());
    cx.send_direct(&queue::address(&definition.store, &ticket.queue), Want { ticket, run, operation });
}

pub(super) fn is_declared(queue: &str, cx: &mut Cx<Server>) -> bool {
    cx.kinds().iter().any(|kind| kind.strip_prefix(QUEUE_PREFIX) == Some(queue))
}

pub(super) fn undeclared(queue: &str) -> String {
    format!("the queue `{queue}` is not declared: add it to the app with its limits")
}
