//! The active faults between nodes.

use std::collections::BTreeMap;

use super::script::{Line, Order};

/// The faults of a network, by sender and receiver. Without a fault, all traffic passes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faults {
    ways: BTreeMap<(String, String), Way>,
}

/// The state of the route from one node to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Way {
    pub(crate) is_cut: bool,
    pub(crate) is_stalled: bool,
    pub(crate) line: Line,
}

impl Faults {
    /// Applies a command. Commands that do not concern faults have no effect.
    pub(crate) fn obey(&mut self, order: &Order) {
        match order {
            Order::Cut(one, other) => {
                self.each(one, other, |way| way.is_cut = true);
                self.each(other, one, |way| way.is_cut = true);
            }
            Order::Stall(from, to) => self.each(from, to, |way| way.is_stalled = true),
            Order::Slow(one, other, line) => {
                self.each(one, other, |way| way.line = *line);
                self.each(other, one, |way| way.line = *line);
            }
            Order::Heal => self.ways.clear(),
            Order::Place(..) | Order::Wait(_) | Order::UntilConverged => {}
        }
    }

    pub(crate) fn way(&self, from: &str, to: &str) -> Way {
        // The map's keys are owned and these names are borrowed. There are few entries, and this runs for every 16 KiB.
        let found = self.ways.iter().find(|((of, at), _)| of == from && at == to);
        found.map(|(_, way)| *way).unwrap_or_default()
    }

    fn each(&mut self, from: &[String], to: &[String], change: impl Fn(&mut Way)) {
        for (from, to) in from.iter().flat_map(|from| to.iter().map(move |to| (from, to))) {
            change(self.ways.entry((from.clone(), to.clone())).or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_add_up_until_they_are_healed() {
        let nodes = ["a", "b", "c"];
        let mut faults = Faults::default();
        for line in ["cut a | b c", "stall b > c", "slow b = c 5ms", "wait 1s"] {
            faults
                .obey(&super::super::script::read(line, &nodes).expect("it is an order").expect("it is one"));
        }
        assert!(faults.way("a", "c").is_cut && faults.way("c", "a").is_cut && !faults.way("b", "c").is_cut);
        assert!(faults.way("b", "c").is_stalled && !faults.way("c", "b").is_stalled);
        assert_eq!(faults.way("b", "c").line, faults.way("c", "b").line);
        faults.obey(&Order::Heal);
        assert_eq!(faults.way("a", "b"), Way::default());
    }
}
