//! What the benchmarks of stored data share: nodes and peers in processes of their own, and the load on them.
//!
//! Every process keeps its files in a temporary folder, on one disk and with real `fsync`. CPU time and memory are read from `/proc`.

pub mod account;
pub mod cart;
pub mod counter;
pub mod etcd;
pub mod flows;
pub mod load;
pub mod nodes;
pub mod objects;
pub mod pairs;
pub mod pgbench;
pub mod plot;
pub mod postgres;
pub mod redis;
pub mod restate;
pub mod shelf;

use std::path::PathBuf;
use std::time::Duration;

/// As in the project of `clusterluck new`. That of the latest release has the system's allocator.
#[cfg(feature = "unreleased")]
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// A program of `bench/workflow_peers`, which is built into the folder of this one.
pub fn peer_program(name: &str) -> Result<PathBuf, Failure> {
    let program = std::env::current_exe()?.with_file_name(name);
    if program.is_file() { Ok(program) } else { Err(format!("`{name}` is missing ({BUILD})").into()) }
}

/// The size of a stored value.
pub const VALUE_BYTES: usize = 100;
/// The concurrent callers of a row that measures throughput.
pub const CALLERS: usize = 64;
/// Nothing that works takes this long.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// The load before the first round, which opens connections and fills caches.
pub const WARM_UP: Duration = Duration::from_secs(2);
const BUILD: &str =
    "cargo build --release --manifest-path bench/workflow_peers/Cargo.toml --target-dir bench/cluster/target";
