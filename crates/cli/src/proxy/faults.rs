//! The active faults between nodes.

use std::collections::BTreeMap;

use super::script::{Directive, Line};

/// The faults of a network, by sender and receiver. Without a fault, all traffic passes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Faults {
    ways: BTreeMap<(String, String), Route>,
}

/// The state of the route from one node to another.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) is_cut: bool,
    pub(crate) is_stalled: bool,
    pub(crate) line: Line,
}

impl Faults {
    /// Applies a command. Commands that do not concern faults have no effect.
    pub(crate) fn apply_command(&mut self, directive: &Directive) {
        match directive {
            Directive::Cut(one, other) => {
                self.each(one, other, |route| route.is_cut = true);
                self.each(other, one, |route| route.is_cut = true);
            }
            Directive::Stall(from, to) => self.each(from, to, |route| route.is_stalled = true),
            Directive::Slow(one, other, line) => {
                self.each(one, other, |route| route.line = *line);
                self.each(other, one, |route| route.line = *line);
            }
            Directive::Heal => self.ways.clear(),
            Directive::Place(..) | Directive::Wait(_) | Directive::UntilConverged => {}
        }
    }

    pub(crate) fn route(&self, from: &str, to: &str) -> Route {
        // The map's keys are owned and these names are borrowed. There are few entries, and this runs for every 16 KiB.
        let found = self.ways.iter().find(|((of, at), _)| of == from && at == to);
        found.map_or_default(|(_, route)| *route)
    }

    fn each(&mut self, from: &[String], to: &[String], change: impl Fn(&mut Route)) {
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
            faults.apply_command(
                &super::super::script::read(line, &nodes).expect("it is an order").expect("it is one"),
            );
        }
        assert!(
            faults.route("a", "c").is_cut && faults.route("c", "a").is_cut && !faults.route("b", "c").is_cut
        );
        assert!(faults.route("b", "c").is_stalled && !faults.route("c", "b").is_stalled);
        assert_eq!(faults.route("b", "c").line, faults.route("c", "b").line);
        faults.apply_command(&Directive::Heal);
        assert_eq!(faults.route("a", "b"), Route::default());
    }
}
