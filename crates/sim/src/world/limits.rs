//! Shrunken limits, and the rare branches that they lead to.

use std::collections::BTreeMap;

use netkernel::host::Limit;

use super::World;
use super::state::{State, TEST};
use super::timeline::{Kind, digest};
use crate::Random;

impl World {
    /// Shrinks about half of the [limits](Limit), so that a small workload fills queues, turns pages and sees things expire. The seed
    /// decides which, and how far. The timeline shows each.
    ///
    /// # Panics
    ///
    /// If a machine was started before, because all must see the same limits.
    #[track_caller]
    pub fn shrink_limits(&self) {
        let mut state = self.state();
        assert!(state.groups.is_empty(), "limits are shrunk before the first machine starts");
        state.limits = Some(BTreeMap::new());
    }

    /// Gives the [limit](Limit) of this name a value from now on, on all machines. It is never below the limit's smallest.
    pub fn set_limit(&self, name: &str, value: usize) {
        let mut state = self.state();
        state.set_limits.insert(name.to_owned(), value);
        state.record(TEST, Kind::Event, format!("limit: {name} is set to {value}"));
    }

    /// Fails the simulation unless some seed reaches the code that calls [`reached`](netkernel::host::reached) with this name, after
    /// this call. [`Summary::claims`](super::Summary::claims) has the count.
    pub fn must_reach(&self, branch: &str) {
        self.sometimes(false, branch);
    }

    /// The machines that have called [`reached`](netkernel::host::reached) with this name in this seed, in any of their processes.
    #[must_use]
    pub fn reached_by(&self, branch: &str) -> Vec<String> {
        let state = self.state();
        let machines = state.machines.iter().filter(|machine| machine.reached.contains(branch));
        machines.map(|machine| machine.name.clone()).collect()
    }
}

impl State {
    pub(super) fn limit(&mut self, limit: Limit) -> usize {
        if let Some(value) = self.set_limits.get(limit.name) {
            return limit.smallest.max(*value);
        }
        let Some(limits) = &mut self.limits else { return limit.normal };
        if let Some(value) = limits.get(&limit) {
            return *value;
        }
        let mut random = Random::new(digest(self.seed, ("limit", limit.name)));
        let shrunk = limit.smallest.saturating_mul(1 << random.below(DOUBLINGS_MAX + 1)).min(limit.normal);
        let value = if random.one_in(2) { shrunk } else { limit.normal };
        limits.insert(limit, value);
        if value != limit.normal {
            self.record(TEST, Kind::Event, format!("limit: {} is {value}, not {}", limit.name, limit.normal));
        }
        value
    }

    pub(super) fn reach(&mut self, branch: &'static str) {
        let Some(process) = self.live_process() else { return };
        self.machines[process.machine].reached.insert(branch);
        if let Some(count) = self.summary.claims.get_mut(branch) {
            *count += 1;
        }
    }
}

/// A limit far above the smallest would be as hard to reach as the normal one.
const DOUBLINGS_MAX: u64 = 3;
