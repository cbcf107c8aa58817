//! Casts that wait for capacity, in FIFO order per server and round-robin across servers. Only as many are woken as can
//! proceed, to avoid a thundering herd.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use netcore::ServerName;
use tokio::sync::Notify;

use crate::proto::credit::{self, Credit, Load};

/// The casts of one link that wait.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// Those for one server, by their tickets' numbers.
    by_server: BTreeMap<ServerName, BTreeMap<u64, Waiter>>,
    /// The servers, the next to have room first.
    order: VecDeque<ServerName>,
    last: u64,
    /// Some wait because the link's queue is full, not for credit: then everybody waits behind them.
    queue_is_full: bool,
}

#[derive(Debug)]
struct Waiter {
    bytes: usize,
    wake: Arc<Notify>,
}

/// The place of a cast among those that wait, and what wakes it.
#[derive(Debug, Clone)]
pub(super) struct Ticket {
    number: u64,
    pub(super) wake: Arc<Notify>,
}

impl Waiters {
    /// Whether a cast that comes now has to wait behind others.
    pub(super) fn are_before(&self, server: &ServerName) -> bool {
        !self.by_server.is_empty() && (self.queue_is_full || self.by_server.contains_key(server))
    }

    /// Registers a cast of so many bytes. With a ticket from before it has its old place again. `queue_is_full`: it waits for
    /// room in the link's queue, not for credit.
    pub(super) fn wait(
        &mut self,
        server: &ServerName,
        bytes: usize,
        ticket: Option<Ticket>,
        queue_is_full: bool,
    ) -> Ticket {
        let ticket = ticket.unwrap_or_else(|| {
            self.last += 1;
            Ticket { number: self.last, wake: Arc::default() }
        });
        self.queue_is_full |= queue_is_full;
        let order = &mut self.order;
        let waiters = self.by_server.entry(server.clone()).or_insert_with(|| {
            order.push_back(server.clone());
            BTreeMap::new()
        });
        waiters.insert(ticket.number, Waiter { bytes, wake: Arc::clone(&ticket.wake) });
        ticket
    }

    /// Removes a cancelled cast. Returns `false` if it was already woken, in which case its capacity is free for another.
    pub(super) fn leave(&mut self, server: &ServerName, ticket: &Ticket) -> bool {
        let Some(waiters) = self.by_server.get_mut(server) else { return false };
        let waited = waiters.remove(&ticket.number).is_some();
        if waiters.is_empty() {
            self.by_server.remove(server);
            self.order.retain(|other| other != server);
        }
        waited
    }

    /// Removes the waiters to wake: as many as credit and capacity allow, or all if there is no session. Each checks again, and
    /// keeps its position if it loses the race.
    pub(super) fn wake(&mut self, credit: &Credit, room_bytes: Option<u64>) -> Vec<Arc<Notify>> {
        match room_bytes {
            _ if self.by_server.is_empty() => Vec::new(),
            Some(room_bytes) => self.next(credit, room_bytes),
            None => self.all(),
        }
    }

    fn all(&mut self) -> Vec<Arc<Notify>> {
        // Ticket numbers are not reset, because a woken waiter may return with its old one.
        let Self { by_server, last, .. } = std::mem::take(self);
        self.last = last;
        by_server.into_values().flat_map(BTreeMap::into_values).map(|waiter| waiter.wake).collect()
    }

    fn next(&mut self, credit: &Credit, mut room_bytes: u64) -> Vec<Arc<Notify>> {
        let mut woken = Vec::new();
        let mut outstanding = credit.outstanding();
        let mut spent: BTreeMap<ServerName, Load> = BTreeMap::new();
        let mut without_credit = 0;
        while without_credit < self.order.len() {
            let Some(server) = self.order.pop_front() else { break };
            let spent = spent.entry(server.clone()).or_insert_with(|| credit.spent(&server));
            if !credit::is_open(*spent, outstanding) {
                self.order.push_back(server);
                without_credit += 1;
                continue;
            }
            if room_bytes == 0 {
                self.order.push_front(server);
                self.queue_is_full = true;
                return woken;
            }
            without_credit = 0;
            let Some(waiters) = self.by_server.get_mut(&server) else { continue };
            if let Some((_, waiter)) = waiters.pop_first() {
                let load = Load::cast(waiter.bytes);
                spent.add(load);
                outstanding.add(load);
                room_bytes = room_bytes.saturating_sub(load.cost_bytes());
                woken.push(waiter.wake);
            }
            if waiters.is_empty() {
                self.by_server.remove(&server);
            } else {
                self.order.push_back(server);
            }
        }
        self.queue_is_full = false;
        woken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::credit::WINDOW;

    fn server(name: &str) -> ServerName {
        ServerName::new(name).unwrap()
    }

    /// Waiters, each with its ticket.
    #[derive(Default)]
    struct Waiting {
        waiters: Waiters,
        all: Vec<(&'static str, Ticket)>,
    }

    impl Waiting {
        fn come(&mut self, name: &'static str, bytes: usize, queued: bool) -> u64 {
            let ticket = self.waiters.wait(&server(name), bytes, None, queued);
            self.all.push((name, ticket.clone()));
            ticket.number
        }

        /// Who is woken, by its number.
        fn woken(&mut self, credit: &Credit, room_bytes: Option<u64>) -> Vec<(&'static str, u64)> {
            let woken = self.waiters.wake(credit, room_bytes);
            let whose = |wake| self.all.iter().find(|(_, ticket)| Arc::ptr_eq(&ticket.wake, wake)).unwrap();
            woken.iter().map(whose).map(|(name, ticket)| (*name, ticket.number)).collect()
        }
    }

    #[test]
    fn servers_have_room_in_turn_and_each_ones_casts_in_their_order() {
        let (mut waiting, credit) = (Waiting::default(), Credit::default());
        for name in ["b", "b", "b", "a", "a"] {
            waiting.come(name, 1_000, true);
        }
        // Room is asked for before each: the last exceeds it.
        assert_eq!(waiting.woken(&credit, Some(0)), []);
        assert_eq!(waiting.woken(&credit, Some(1)), [("b", 1)]);
        assert_eq!(waiting.woken(&credit, Some(2_000)), [("a", 4), ("b", 2)]);
        assert!(waiting.waiters.are_before(&server("other")), "they wait for room in the queue");
        assert_eq!(waiting.woken(&credit, Some(100_000)), [("a", 5), ("b", 3)]);
        assert!(!waiting.waiters.are_before(&server("a")));
    }

    #[test]
    fn as_many_are_woken_as_there_is_credit_for() {
        let (mut waiting, mut credit) = (Waiting::default(), Credit::default());
        let window = usize::try_from(WINDOW.messages).unwrap();
        for _ in 0..window + 10 {
            waiting.come("small", 1, false);
        }
        for _ in 0..3 {
            waiting.come("large", 1 << 20, false);
        }
        let woken = waiting.woken(&credit, Some(u64::MAX));
        let small = woken.iter().filter(|(name, _)| *name == "small").count();
        assert_eq!((small, woken.len() - small), (window, 2));
        assert!(
            waiting.waiters.are_before(&server("small")) && !waiting.waiters.are_before(&server("other"))
        );
        for (name, number) in woken {
            let (name, bytes) = (server(name), if name == "small" { 1 } else { 1 << 20 });
            assert!(credit.spend(&name, bytes), "{number} was woken in vain");
        }
        assert_eq!(waiting.woken(&credit, Some(u64::MAX)), []);
        credit.refund(&server("large"), Load::cast(1 << 20));
        assert_eq!(waiting.woken(&credit, Some(u64::MAX)), [("large", window as u64 + 13)]);
    }

    #[test]
    fn one_that_finds_no_room_after_all_is_where_it_was() {
        let (mut waiting, credit) = (Waiting::default(), Credit::default());
        let first = waiting.come("a", 1, true);
        waiting.come("a", 1, true);
        assert_eq!(waiting.woken(&credit, Some(1)), [("a", first)]);
        let ticket = waiting.all[0].1.clone();
        assert_eq!(waiting.waiters.wait(&server("a"), 1, Some(ticket), true).number, first);
        assert_eq!(waiting.woken(&credit, Some(1)), [("a", first)]);
    }

    /// All are woken where there is no session, and some find no room.
    #[test]
    fn one_that_comes_later_does_not_take_the_place_of_one_that_was_woken_in_vain() {
        let (mut waiting, credit) = (Waiting::default(), Credit::default());
        let first = waiting.come("a", 1, true);
        assert_eq!(waiting.woken(&credit, None), [("a", first)]);
        let later = waiting.come("a", 1, true);
        let ticket = waiting.all[0].1.clone();
        waiting.waiters.wait(&server("a"), 1, Some(ticket), true);
        assert_eq!(waiting.woken(&credit, None), [("a", first), ("a", later)]);
    }

    #[test]
    fn one_that_leaves_is_not_woken_and_leaves_nothing_behind() {
        let (mut waiting, credit) = (Waiting::default(), Credit::default());
        let first = waiting.come("a", 1, true);
        waiting.come("a", 1, true);
        let [one, other] = [0, 1].map(|at| waiting.all[at].1.clone());
        waiting.waiters.leave(&server("a"), &other);
        assert_eq!(waiting.woken(&credit, None), [("a", first)]);
        waiting.waiters.leave(&server("a"), &one);
        assert!(waiting.waiters.order.is_empty() && waiting.waiters.by_server.is_empty());
    }
}
