//! The numbers of a function's maps, which tell apart those of one name.
//!
//! A map's scope is known only at its first poll. But a `select!` polls its branches by chance, and in a random order. So maps get
//! their numbers while the function is at rest, one at a time, in the order of their creation.

use std::collections::BTreeMap;
use std::task::{Poll, Waker};

use super::Replay;

#[derive(Default)]
pub(crate) struct Maps {
    created: u64,
    /// By ticket, those that were polled and have no number.
    new: BTreeMap<u64, Waker>,
    /// The ticket of the map that gets its number if it is polled before the next rest.
    asked: Option<u64>,
    /// By full name, how many have got their numbers.
    counts: BTreeMap<String, u64>,
}

impl Maps {
    /// Returns the ticket of a new map.
    pub(crate) fn create(&mut self) -> u64 {
        self.created += 1;
        self.created
    }

    /// Gives out the next number of a full name, from 1 on.
    pub(crate) fn number(&mut self, name: &str) -> u64 {
        let count = self.counts.entry(name.to_owned()).or_default();
        *count += 1;
        *count
    }

    /// The function has dropped a map, or the map has got its number.
    pub(crate) fn withdraw(&mut self, ticket: u64) {
        self.new.remove(&ticket);
    }

    /// The function is at rest. Returns whether a map was woken.
    pub(super) fn ask_next(&mut self) -> bool {
        let Some((ticket, waker)) = self.new.pop_first() else {
            self.asked = None;
            return false;
        };
        self.asked = Some(ticket);
        waker.wake();
        true
    }
}

impl Replay {
    pub(crate) fn maps(&mut self) -> &mut Maps {
        &mut self.maps
    }

    /// The number of the map with this ticket and full name.
    pub(crate) fn poll_map(&mut self, ticket: u64, name: &str, waker: &Waker) -> Poll<u64> {
        self.unsettle();
        if self.maps.asked == Some(ticket) {
            self.has_advanced = true;
            return Poll::Ready(self.maps.number(name));
        }
        self.maps.new.insert(ticket, waker.clone());
        Poll::Pending
    }
}
