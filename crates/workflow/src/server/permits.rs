//! A run's side of its queues. Whatever removes a ticket from the state thereby releases it, so no end of an attempt can leak a permit.

use std::collections::{BTreeMap, BTreeSet};

use durable::DurableCx;
use genserver::Cx;

use super::{Phase, Server, Until, definition, now_ms};
use crate::format::features::Features;
use crate::format::payload::Payload;
use crate::format::pending::State;
use crate::format::ticket::Ticket;
use crate::queue::{self, Grant, QUEUE_PREFIX, Release, Want};

impl Server {
    pub(super) fn tickets(&self) -> impl Iterator<Item = &Ticket> {
        self.pending
            .values()
            .filter_map(|pending| pending.attempts.ticket.as_ref())
            .chain(&self.extras.admission)
    }

    /// Releases those of the tickets from before a change that the run no longer has.
    pub(super) fn release_missing(&self, before: Vec<Ticket>, cx: &mut Cx<Self>) {
        let kept = BTreeSet::from_iter(self.tickets().map(|ticket| ticket.id));
        for ticket in before.into_iter().filter(|ticket| !kept.contains(&ticket.id)) {
            release(ticket, cx);
        }
    }

    pub(super) async fn grant(&mut self, Grant { ticket, operation }: Grant, cx: &mut Cx<Self>) {
        let stored = match &operation {
            Some(name) => self.pending.get_mut(name).and_then(|pending| pending.attempts.ticket.as_mut()),
            None => self.extras.admission.as_mut(),
        };
        let Some(stored) = stored.filter(|stored| stored.id == ticket.id) else { return release(ticket, cx) };
        if !std::mem::replace(&mut stored.is_granted, true) {
            self.change(cx, |_| ());
            // A function that has not begun has seen no entry.
            let is_new = operation.is_none() && self.extras.resumed.is_empty();
            self.wake(if is_new { 0 } else { self.journal.len() }, cx).await;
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
        if let Some(ticket) = self.extras.admission.clone().filter(|ticket| is_declared(&ticket.queue, cx)) {
            want(ticket, None, cx);
        }
    }

    /// The run starts or is resumed.
    pub(super) fn ask_for_admission(&mut self, input: &Payload, cx: &mut Cx<Self>) {
        let place = definition(cx).place(input).filter(|place| !self.extras.permits.contains(&place.queue));
        let Some(place) = place.filter(|_| Features::of(cx).queues) else { return };
        let ticket = self.extras.admission.insert(place.ticket(now_ms(cx)));
        if is_declared(&ticket.queue, cx) {
            want(ticket.clone(), None, cx);
        }
    }

    /// Whether the function may run. Otherwise the run now waits, or is paused.
    pub(super) fn is_admitted(&mut self, cx: &mut Cx<Self>) -> bool {
        let Some(queue) = self.awaited_queue().map(str::to_owned) else { return true };
        // A cancelled run may have to compensate.
        if self.is_cancelled || definition(cx).admission.queue.is_none_or(|declared| declared != queue) {
            self.change(cx, |turn| turn.run.extras.admission = None);
            return true;
        }
        match is_declared(&queue, cx) {
            true => _ = self.phase.transition(Phase::Waiting(BTreeMap::new())),
            false => self.pause(&undeclared(&queue), Until::OtherThan(definition(cx).process), cx),
        }
        false
    }

    pub(super) fn awaited_queue(&self) -> Option<&str> {
        self.extras.admission.as_ref().filter(|ticket| !ticket.is_granted).map(|ticket| ticket.queue.as_str())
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
    cx.send_unlimited(&queue::address(&definition.store, &ticket.queue), Want { ticket, run, operation });
}

fn release(ticket: Ticket, cx: &mut Cx<Server>) {
    cx.send_unlimited(&queue::address(&definition(cx).store, &ticket.queue), Release(ticket));
}

pub(super) fn is_declared(queue: &str, cx: &mut Cx<Server>) -> bool {
    cx.kinds().iter().any(|kind| kind.strip_prefix(QUEUE_PREFIX) == Some(queue))
}

pub(super) fn undeclared(queue: &str) -> String {
    format!("the queue `{queue}` is not declared: add it to the app with its limits")
}
