//! What the runs of a simulation did.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;
use std::time::Duration;

use super::Fault;
use super::timeline::digest;

/// Counts over the seeds of a simulation. Repeated runs of a seed are not counted.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Summary {
    /// The number of seeds.
    pub seeds: u64,
    /// The simulated time of all of them.
    pub simulated: Duration,
    /// The operations of all histories that ended.
    pub operations: u64,
    /// Those of them that failed.
    pub failed_operations: u64,
    /// How often each kind of fault had an effect.
    pub faults: BTreeMap<Fault, u64>,
    /// The planned faults that had none, such as a pause of a crashed machine.
    pub idle_faults: u64,
    /// How often each claim of [`World::sometimes`](crate::World::sometimes) held.
    pub claims: BTreeMap<String, u64>,
    /// A hash of every send, disk write, note and operation. The same program and seeds give the same digest.
    pub digest: u64,
}

impl Summary {
    /// The claims of [`World::sometimes`](crate::World::sometimes) and [`World::must_reach`](crate::World::must_reach) that held in no seed.
    #[must_use]
    pub fn unreached(&self) -> Vec<&str> {
        self.claims.iter().filter(|(_, count)| **count == 0).map(|(claim, _)| claim.as_str()).collect()
    }

    pub(super) fn count_fault(&mut self, kind: Fault, has_fired: bool) {
        match has_fired {
            true => *self.faults.entry(kind).or_default() += 1,
            false => self.idle_faults += 1,
        }
    }
}

impl AddAssign for Summary {
    fn add_assign(&mut self, other: Self) {
        self.seeds += other.seeds;
        self.simulated += other.simulated;
        self.operations += other.operations;
        self.failed_operations += other.failed_operations;
        other.faults.into_iter().for_each(|(kind, count)| *self.faults.entry(kind).or_default() += count);
        self.idle_faults += other.idle_faults;
        other.claims.into_iter().for_each(|(claim, count)| *self.claims.entry(claim).or_default() += count);
        self.digest = digest(self.digest, other.digest);
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seeds, operations, failed_operations, idle_faults, .. } = self;
        write!(
            formatter,
            "{seeds} seeds, {} simulated seconds, {operations} operations ({failed_operations} failed), {} faults \
             ({idle_faults} more had no effect)",
            self.simulated.as_secs(),
            self.faults.values().sum::<u64>(),
        )
    }
}
