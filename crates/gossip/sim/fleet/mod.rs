//! Large rings of complete machines, for benchmarks: the latency and cost of a change, and the cost of an idle ring.
//!
//! Hosts have a network card of 1 Gbit/s and disks that take some milliseconds. Links are TCP connections: data arrives
//! in order, after 0.5 to 15 ms, and a lost packet delays all behind it by a retransmission. The failure detector has its
//! default settings. Computation takes no time.
//!
//! ```
//! use gossip::sim::fleet::Fleet;
//!
//! let mut fleet = Fleet::settled(100, 0, 42);
//! fleet.run_for(3_000);
//! let spread = fleet.insert(7).expect("everyone hears of it");
//! assert!(spread.all_ms < 1_400);
//! ```

mod cluster;
mod soak;
mod traffic;
mod weather;

pub use cluster::Fleet;
pub use soak::Soak;
pub use traffic::Traffic;

/// The propagation of a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Spread {
    /// From the command until the last node had it, in milliseconds.
    pub all_ms: u64,
    /// The traffic during propagation, and in the following second.
    pub traffic: Traffic,
}
