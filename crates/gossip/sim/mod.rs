//! A seeded simulation of many nodes: virtual time, TCP-like links, crashes and disks, and an oracle that knows the
//! expected final roster.
//!
//! One seed determines the whole run, so the seed reproduces a failure. In the safety phase, operations and faults
//! occur at random, and invariants are checked throughout. In the liveness phase, the faults end, and the nodes must
//! converge on exactly the roster that the oracle expects.
//!
//! ```
//! use gossip::sim::{Scenario, Story};
//!
//! let scenario = Scenario::new(Story::ConcurrentInserts, 5, 42);
//! let report = scenario.run().expect("both inserts survive");
//! assert!(report.events >= 2);
//! ```

pub mod fleet;
mod happening;
pub mod liveness;
mod network;
mod node;
mod operator;
mod oracle;
mod report;
mod scenario;
mod storm;
mod turning;
mod world;

pub use network::Ix;
pub use node::Disk;
pub use oracle::Violation;
pub use report::{Fault, Faults, Report};
pub use scenario::{Scenario, Story};
pub use world::{Trace, World, address};
