//! A run's side of its queues. Whatever removes a ticket from the state thereby releases it, so no end of an attempt can leak a permit.

use std::collections::BTreeSet;

use durable::DurableCx;
use durable::seams::hosting::HostingCx;
use durable::seams::messaging::MessagingCx;
use genserver::Cx;

use super::{Server, admission, definition, tasks};
use crate::format::pending::State;
use crate::format::ticket::Ticket;
use crate::queue::{self, Grant, QUEUE_PREFIX, Release, Want};

/// Those that belong to no pending operation.
pub(super) fn other_tickets(server: &Server) -> impl Iterator<Item = &Ticket> {
    server.extras.stopping.tickets().chain(server.extras.admission.ticket())
}

/// Releases the tickets that a change has removed. `others` are the [`other_tickets`] from before it.
pub(super) fn release_missing(server: &mut Server, others: Vec<Ticket>, cx: &mut Cx<Server>) {
    let before = Vec::from_iter(server.pending.take_earlier_tickets().chain(others));
    if before.is_empty() {
        return;
    }
    let kept = server.pending.touched_tickets().chain(other_tickets(server));
    let kept = BTreeSet::from_iter(kept.map(|ticket| ticket.id));
    for ticket in before.into_iter().filter(|ticket| !kept.contains(&ticket.id)) {
        release(server, ticket, cx);
    }
}

pub(super) fn release(server: &Server, ticket: Ticket, cx: &mut Cx<Server>) {
    let queue = queue::address(&definition(cx).store, &ticket.queue);
    // An earlier leader may still run the attempt. It is notified after this commit, which therefore must not grant the next permit.
    if server.has_predecessors() {
        cx.send_unlimited(&queue, Release(ticket));
    } else {
        cx.send_direct(&queue, Release(ticket));
    }
}

pub(super) async fn grant(server: &mut Server, Grant { ticket, operation }: Grant, cx: &mut Cx<Server>) {
    if server.extras.stopping.has_ticket(ticket.id) {
        return;
    }
    // A function that has not begun has seen no entry.
    let seen = if admission::awaits_first_permit(server) { 0 } else { server.journal().len() };
    let was_granted = match &operation {
        Some(name) => {
            let stored = server.pending.get_mut(name).and_then(|pending| pending.attempts.ticket.as_mut());
            mark_granted(stored, ticket.id)
        }
        None => server.extras.admission.mark_granted(ticket.id),
    };
    let Some(was_granted) = was_granted else { return release(server, ticket, cx) };
    if was_granted {
        // This is an audit. Release 0.1.4 may have paused the run, and has left it its permits.
        return admission::yield_if_idle(server, cx);
    }
    server.change(cx, |_| ());
    match operation {
        Some(_) => server.wake(seen, cx).await,
        None => admission::continue_admission(server, seen, cx).await,
    }
}

/// Returns whether it was granted before. `None` if the stored ticket is not this one.
pub(super) fn mark_granted(stored: Option<&mut Ticket>, ticket: u64) -> Option<bool> {
    let stored = stored.filter(|stored| stored.id == ticket)?;
    Some(std::mem::replace(&mut stored.is_granted, true))
}

/// Has the run ask again for the permits that it waits for, in case a request was lost or a deploy has changed the queue.
pub(super) fn renew(server: &mut Server, cx: &mut Cx<Server>) {
    server.change(cx, |turn| {
        for pending in turn.run.pending.values_mut() {
            if let State::Queued(_) = pending.state() {
                pending.set_state(State::Ready);
            }
        }
    });
    tasks::renew_running(server, cx);
    server.extras.stopping.recall_from(0, cx);
    admission::ask_queue(server, cx);
    admission::ask_starter(server, cx);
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
