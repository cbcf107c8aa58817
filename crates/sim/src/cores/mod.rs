//! The world that the simulators of protocol cores share. It is not part of the stable API.
//!
//! A simulator adds its own events, nodes, faults and checker. These parts take the unit of time from it.
//!
//! - [`Environment`]: virtual time, the event queue, the generator and the trace.
//! - [`Network`]: sessions, partitions and the order of messages. [`Tcp`] adds delays and packet loss.
//! - [`report!`](crate::report): statistics that add up over many runs.
//!
//! Tests pin seeds, so a change must keep the number and the order of random draws.

mod network;
mod report;

use std::collections::BTreeMap;

use netcore::NodeId;

use crate::Random;
pub use network::{Fate, Link, Network, Tcp};

/// Virtual time, and the events that are scheduled in it. Simultaneous events occur in the order of their scheduling.
#[derive(Debug)]
pub struct Environment<E> {
    /// The current time.
    pub now: u64,
    /// The source of all randomness in the run.
    pub random: Random,
    /// Receives the lines of [`trace`](Self::trace), with their times.
    pub tracer: Option<fn(u64, &str)>,
    queue: BTreeMap<(u64, u64), E>,
    numbers: u64,
}

impl<E> Environment<E> {
    /// An empty queue at time 0.
    #[must_use]
    pub fn new(seed: u64, tracer: Option<fn(u64, &str)>) -> Self {
        Self { now: 0, random: Random::new(seed), tracer, queue: BTreeMap::new(), numbers: 0 }
    }

    /// A number that is higher than all earlier ones.
    pub fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Schedules an event.
    pub fn at(&mut self, time: u64, event: E) {
        let number = self.number();
        self.queue.insert((time, number), event);
    }

    /// Schedules an event relative to the current time.
    pub fn after(&mut self, delay: u64, event: E) {
        self.at(self.now.saturating_add(delay), event);
    }

    /// Schedules an event after a random delay of at least `least`, and less than `least + spread`.
    pub fn within(&mut self, least: u64, spread: u64, event: E) {
        let delay = least + self.random.below(spread);
        self.after(delay, event);
    }

    /// Advances the time to the next event, and returns it. If none is due by `end`, the time advances to `end`.
    pub fn next_until(&mut self, end: u64) -> Option<E> {
        let due = self.queue.first_entry().filter(|entry| entry.key().0 <= end);
        self.now = due.as_ref().map_or(end, |entry| entry.key().0);
        Some(due?.remove())
    }

    /// The scheduled events, in order.
    pub fn pending(&self) -> impl Iterator<Item = &E> {
        self.queue.values()
    }

    /// Writes a line, if the run is traced.
    pub fn trace(&self, line: impl FnOnce() -> String) {
        if let Some(tracer) = self.tracer {
            tracer(self.now, &line());
        }
    }
}

/// The id of the node with this number.
#[must_use]
pub fn id(node: usize) -> NodeId {
    NodeId::new(node.to_string()).expect("a number is a name")
}

/// The number of the node with this [`id`].
#[must_use]
pub fn ix(id: &NodeId) -> usize {
    id.as_str().parse().expect("nodes are named by their numbers")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_occur_by_time_and_then_in_the_order_of_their_scheduling() {
        let mut env = Environment::new(0, None);
        [(5, 'b'), (5, 'a'), (9, 'd'), (2, 'c')].into_iter().for_each(|(at, event)| env.at(at, event));
        let occurred: Vec<_> = std::iter::from_fn(|| Some((env.next_until(7)?, env.now))).collect();
        assert_eq!(occurred, [('c', 2), ('b', 5), ('a', 5)]);
        assert_eq!((env.now, env.pending().count()), (7, 1));
    }
}
