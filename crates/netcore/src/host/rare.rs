//! How a small simulated workload reaches rare branches, and how a test proves that it has.
//!
//! The ideas are FoundationDB's `BUGGIFY` and TigerBeetle's marks.

use std::time::Duration;

#[cfg(feature = "sim")]
use super::sim;

/// An internal limit, such as the size of a page, which a simulation may shrink.
///
/// Within one run, limits of the same name and bounds have one value, on all machines.
///
/// ```
/// use netcore::host::Limit;
///
/// const PAGE_ROWS: Limit = Limit::new("rows of a page", 256, 1);
/// assert_eq!(PAGE_ROWS.get(), 256);
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Limit {
    /// What it limits, for the timeline of a simulation.
    pub name: &'static str,
    /// Its value outside a simulation.
    pub normal: usize,
    /// The smallest value with which the code still keeps its promises.
    pub smallest: usize,
}

impl Limit {
    /// A limit that is `normal`, unless a simulation shrinks it as far as `smallest`.
    #[must_use]
    pub const fn new(name: &'static str, normal: usize, smallest: usize) -> Self {
        Self { name, normal, smallest }
    }

    /// Its value.
    #[inline]
    #[must_use]
    pub fn get(self) -> usize {
        #[cfg(feature = "sim")]
        if let Some(host) = sim::current() {
            return host.limit(self);
        }
        self.normal
    }

    /// Its value, as milliseconds.
    #[inline]
    #[must_use]
    pub fn millis(self) -> Duration {
        Duration::from_millis(self.get() as u64)
    }
}

/// Marks a rare branch, so that a simulated test can require that it is reached. It does nothing outside a simulation.
#[inline]
#[cfg_attr(not(feature = "sim"), expect(unused_variables, reason = "only a simulation counts branches"))]
pub fn reached(branch: &'static str) {
    #[cfg(feature = "sim")]
    if let Some(host) = sim::current() {
        host.reached(branch);
    }
}
