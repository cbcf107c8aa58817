//! This node's pending calls to one peer.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasherDefault, Hasher};

use netcore::internal::{CallId, Outcome, ReplySlot};
use netcore::{CallError, ServerName, Stage};

use super::streams::Place;

/// Calls by their ids. Each is taken out once, by whatever ends it: a reply, its caller, or the session.
pub(super) struct PendingCalls {
    calls: HashMap<CallId, Pending, BuildHasherDefault<OwnIds>>,
    max: usize,
}

struct Pending {
    slot: ReplySlot,
    /// The server, if it is a system server. Calls to the others need not pay for the reference count.
    system: Option<ServerName>,
    /// For the stream that the reply may open.
    place: Option<Place>,
    /// A PONG ends it, and no reply.
    is_ping: bool,
    /// A byte of the request was given to the session.
    is_sent: bool,
}

impl Pending {
    fn stage(&self) -> Stage {
        if self.is_sent { Stage::Sent } else { Stage::Queued }
    }
}

/// A completed call. Its outcome is sent to the caller after the link's lock is released.
#[must_use]
pub(super) struct Ended(ReplySlot, Outcome);

impl Ended {
    pub(super) fn tell(self) {
        // A caller that has gone meanwhile needs no answer.
        let _gone = self.0.send(self.1);
    }
}

impl PendingCalls {
    pub(super) fn new(max: usize) -> Self {
        Self { calls: HashMap::default(), max }
    }

    /// Registers a call, with a slot if it requests a stream. Returns `false` if there are too many.
    pub(super) fn insert(
        &mut self,
        id: CallId,
        server: &ServerName,
        slot: ReplySlot,
        place: Option<Place>,
    ) -> bool {
        let has_room = self.calls.len() < self.max;
        if has_room {
            let system = server.is_system().then(|| server.clone());
            self.calls.insert(id, Pending { slot, system, place, is_ping: false, is_sent: false });
        }
        has_room
    }

    /// Registers a PING, regardless of the call limit.
    pub(super) fn insert_ping(&mut self, id: CallId, slot: ReplySlot) {
        self.calls.insert(id, Pending { slot, system: None, place: None, is_ping: true, is_sent: true });
    }

    pub(super) fn is_full(&self) -> bool {
        self.calls.len() >= self.max
    }

    /// Marks the request as sent or unsent. Returns `false` if the call was cancelled.
    pub(super) fn set_sent(&mut self, id: CallId, is_sent: bool) -> bool {
        let pending = self.calls.get_mut(&id);
        pending.is_some_and(|pending| {
            pending.is_sent = is_sent;
            true
        })
    }

    /// Gives the place for the stream of a call; `None` if nobody waits for one.
    pub(super) fn take_place(&mut self, id: CallId) -> Option<Place> {
        self.calls.get_mut(&id)?.place.take()
    }

    /// Whether any call is pending.
    pub(super) fn awaits(&self, id: CallId) -> bool {
        self.calls.contains_key(&id)
    }

    /// Completes a call or a PING, unless the reply is of the wrong kind. An unwanted outcome is returned, because it may hold
    /// a stream and must be dropped outside the link's lock.
    pub(super) fn end(&mut self, id: CallId, is_ping: bool, outcome: Outcome) -> Result<Ended, Outcome> {
        match self.calls.entry(id) {
            Entry::Occupied(pending) if pending.get().is_ping == is_ping => {
                Ok(Ended(pending.remove().slot, outcome))
            }
            _ => Err(outcome),
        }
    }

    /// Cancels a call.
    pub(super) fn remove(&mut self, id: CallId) -> Option<Stage> {
        Some(self.calls.remove(&id)?.stage())
    }

    /// Ends the calls that were sent, or those that were not.
    pub(super) fn fail(&mut self, were_sent: bool, error: &CallError) -> Vec<Ended> {
        let failed = self.calls.extract_if(|_, call| call.is_sent == were_sent);
        failed.map(|(_, call)| Ended(call.slot, Err(error.clone()))).collect()
    }

    /// The calls that were sent, PINGs left out.
    pub(super) fn sent(&self) -> Vec<CallId> {
        let sent = self.calls.iter().filter(|(_, call)| call.is_sent && !call.is_ping);
        sent.map(|(id, _)| *id).collect()
    }

    /// The queued calls to these system servers, oldest first.
    pub(super) fn queued_for(&self, servers: &[ServerName]) -> Vec<CallId> {
        let is_named = |call: &Pending| call.system.as_ref().is_some_and(|server| servers.contains(server));
        let named = self.calls.iter().filter(|(_, call)| !call.is_sent && is_named(call));
        let mut ids: Vec<_> = named.map(|(id, _)| *id).collect();
        ids.sort_unstable();
        ids
    }

    pub(super) fn len(&self) -> usize {
        self.calls.len()
    }
}

/// A hasher for sequential local ids, which an attacker cannot choose.
#[derive(Default)]
struct OwnIds(u64);

impl Hasher for OwnIds {
    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.write_u64(u64::from(*byte));
        }
    }

    fn write_u64(&mut self, id: u64) {
        // Fibonacci hashing (Knuth, TAOCP 3, 6.4); the upper bits are the best, and the table uses both ends.
        let spread = (self.0 ^ id).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.0 = spread ^ (spread >> 32);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
