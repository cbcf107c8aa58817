//! Whole clusters on one thread, with simulated clocks, network and disks.
//!
//! ```text
//! Simulation ── for each seed ──▶ run ──▶ process: one paused tokio runtime for each machine
//!     │                            │          │ Transport, disk, netkernel::host
//!     ▼                            ▼          ▼
//! self-check, shrinking       watchdog      state: machines, network, timeline ◀── World, Nodes, nemesis, History
//!     ▼
//! report
//! ```

mod capture;
mod clock;
mod faults;
mod handle;
pub mod history;
mod limits;
mod machine;
mod membership;
mod mesh;
mod nemesis;
mod network;
mod nodes;
mod process;
mod report;
mod run;
mod simulation;
mod state;
mod summary;
#[cfg(test)]
mod tests;
mod timeline;

use std::time::Duration;

pub use handle::World;
pub use machine::{Boot, Machine, Member};
pub use mesh::MeshNode;
pub use nemesis::{Fault, Faults};
pub use netkernel::host::sim::Seam;
pub use nodes::{Crashed, Nodes};
pub use report::Report;
pub use simulation::{Simulation, run};
pub use storage::sim::{Damage, Place};
pub use summary::Summary;

/// Any error of a test or a program.
pub type Error = Box<dyn std::error::Error + Send + Sync>;

/// The result of a test or a program.
pub type Result<T = ()> = std::result::Result<T, Error>;

/// One second, to write `30 * SECOND`.
pub const SECOND: Duration = Duration::from_secs(1);

/// The world counts in whole milliseconds, as tokio's timers do.
fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
