//! Delivers a peer's casts, and buffers those for full servers. The buffer fits the sender's whole credit. A sender that
//! exceeds its credit loses the excess.

use std::collections::{BTreeMap, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use netcore::trace::Trace;
use netcore::{Accepted, Dispatch, Peer, ServerName};

use crate::link::{Control, FullServers, Link, Retry};
use crate::proto::credit::{Load, WINDOW};
use crate::proto::due::Due;

/// The receiving side of one session's casts.
pub(super) struct Mailboxes {
    link: Arc<Link>,
    peer: Arc<Peer>,
    dispatch: Arc<dyn Dispatch>,
    held: BTreeMap<ServerName, Held>,
    /// The sum over all servers.
    held_load: Load,
    held_bytes_max: u64,
    /// Credit to be given back.
    due: Due,
    retry: Retry,
}

/// The casts that wait for one server, in order.
#[derive(Default)]
struct Held {
    bodies: VecDeque<Bytes>,
    /// The trace that casts are part of, and how many in a row are.
    traces: VecDeque<(Trace, usize)>,
}

impl Held {
    /// Adds a cast of the current trace.
    fn push(&mut self, body: Bytes) {
        let trace = Trace::current();
        match self.traces.back_mut() {
            Some((last, casts)) if *last == trace => *casts += 1,
            _ => self.traces.push_back((trace, 1)),
        }
        self.bodies.push_back(body);
    }

    /// The first casts, as many as are part of one trace, or of none.
    fn first(&mut self) -> Option<(Trace, &[Bytes])> {
        let (trace, casts) = self.traces.front()?.clone();
        Some((trace, &self.bodies.make_contiguous()[..casts]))
    }

    /// Removes so many of the [`first`](Self::first) casts.
    fn remove(&mut self, casts: usize) {
        self.bodies.drain(..casts);
        if let Some((_, left)) = self.traces.front_mut() {
            *left -= casts;
            if *left == 0 {
                self.traces.pop_front();
            }
        }
    }
}

impl Mailboxes {
    pub(super) fn new(
        link: &Arc<Link>,
        peer: &Arc<Peer>,
        dispatch: &Arc<dyn Dispatch>,
        servers: &Arc<FullServers>,
        held_bytes_max: usize,
    ) -> Self {
        Self {
            link: Arc::clone(link),
            peer: Arc::clone(peer),
            dispatch: Arc::clone(dispatch),
            held: BTreeMap::new(),
            held_load: Load::default(),
            held_bytes_max: held_bytes_max as u64,
            due: Due::default(),
            retry: Retry::new(servers),
        }
    }

    /// Whether casts wait for this server: a call would overtake them.
    pub(super) fn hold_for(&self, server: &ServerName) -> bool {
        !self.held.is_empty() && self.held.contains_key(server)
    }

    pub(super) fn hold_any(&self) -> bool {
        !self.held.is_empty()
    }

    /// Hands casts that came together to their server, and holds those it has no room for.
    pub(super) fn deliver(&mut self, server: &ServerName, bodies: &[Bytes]) {
        let taken = if self.hold_for(server) { 0 } else { self.offer(server, bodies) };
        let Some(next) = bodies.get(taken) else { return };
        self.retry.wait_for(&*self.dispatch, server, next);
        let exceeding = bodies[taken..].iter().filter(|body| !self.hold(server, body)).collect::<Vec<_>>();
        for body in exceeding {
            self.refused(server, Load::cast(body.len()), 1);
        }
    }

    /// Offers casts to a server, and returns how many it accepted or permanently rejected.
    fn offer(&mut self, server: &ServerName, bodies: &[Bytes]) -> usize {
        let Accepted { messages, refused, .. } = self.dispatch.casts(&self.peer, server, bodies);
        let taken = messages.min(bodies.len());
        self.refused(server, Load::casts(&bodies[..taken]), refused as u64);
        taken
    }

    /// Casts are done with, of which so many were refused.
    fn refused(&mut self, server: &ServerName, casts: Load, refused: u64) {
        self.due.took(server, casts, refused);
        if refused > 0 {
            self.link.counters.casts_refused.add(refused);
        }
    }

    /// Refuses casts without asking their server.
    pub(super) fn refuse(&mut self, server: &ServerName, bodies: &[Bytes]) {
        self.refused(server, Load::casts(bodies), bodies.len() as u64);
    }

    /// Holds a cast until its server has room; false if that would exceed what may wait.
    fn hold(&mut self, server: &ServerName, body: &Bytes) -> bool {
        let load = Load::cast(body.len());
        let waiting = self.held.get(server).map_or(0, |held| held.bodies.len() as u64);
        if waiting >= 2 * WINDOW.messages
            || self.held_load.cost_bytes() + load.cost_bytes() > self.held_bytes_max
        {
            return false;
        }
        // A body from a single frame would pin its much larger read buffer.
        let body = if body.len() < COPIED_BYTES_MAX { Bytes::copy_from_slice(body) } else { body.clone() };
        self.held.entry(server.clone()).or_default().push(body);
        self.held_load.add(load);
        self.show_held();
        true
    }

    fn show_held(&self) {
        let [messages, bytes] = &self.link.held;
        let shown = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        messages.store(shown(self.held_load.messages), Ordering::Relaxed);
        bytes.store(shown(self.held_load.cost_bytes()), Ordering::Relaxed);
    }

    /// Completes when held casts are to be offered again. Cancel safe.
    pub(super) async fn retry_is_due(&mut self) {
        self.retry.is_due().await;
    }

    /// Offers the servers what waits for them, as much as they take.
    pub(super) fn offer_again(&mut self) {
        let before = self.held_load.messages;
        for (server, mut held) in std::mem::take(&mut self.held) {
            while let Some((trace, bodies)) = held.first() {
                let taken = trace.within(|| self.offer(&server, bodies));
                self.held_load = self.held_load.less(Load::casts(&bodies[..taken]));
                let is_full = taken < bodies.len();
                held.remove(taken);
                if is_full {
                    self.held.insert(server, held);
                    break;
                }
            }
        }
        self.show_held();
        self.retry.offered(self.held_load.messages < before);
        for (server, held) in &self.held {
            if let Some(next) = held.bodies.front() {
                self.retry.wait_for(&*self.dispatch, server, next);
            }
        }
    }

    /// Sends the credit that is worth a frame. True if there was any.
    pub(super) fn give_credit(&mut self) -> bool {
        let grants = self.due.grants();
        let any = !grants.is_empty();
        for grant in grants {
            self.link.control(Control::Credit(grant));
        }
        any
    }
}

/// When the session ends for any reason, its held casts are offered once more. The rest are lost, and counted.
impl Drop for Mailboxes {
    fn drop(&mut self) {
        if self.held_load.messages == 0 {
            return;
        }
        // After a panic of the layer above it is not asked again.
        let offer = AssertUnwindSafe(|| self.offer_again());
        if !std::thread::panicking() && catch_unwind(offer).is_err() {
            tracing::error!(peer = %self.link.id(), "the dispatcher panicked while delivering held casts");
        }
        if self.held_load.messages > 0 {
            let casts = usize::try_from(self.held_load.messages).unwrap_or(usize::MAX);
            self.link.log.held_lost(self.link.id(), casts);
            self.link.counters.casts_refused.add(self.held_load.messages);
        }
        self.held_load = Load::default();
        self.show_held();
    }
}

/// A larger body came in pieces and has memory of its own.
const COPIED_BYTES_MAX: usize = 64 * 1_024;

#[cfg(test)]
#[path = "../../tests/unit/mailboxes.rs"]
mod tests;
