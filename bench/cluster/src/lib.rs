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
pub mod postgres;
pub mod redis;
pub mod shelf;

use std::time::Duration;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The size of a stored value.
pub const VALUE_BYTES: usize = 100;
/// The concurrent callers of a row that measures throughput.
pub const CALLERS: usize = 64;
/// Nothing that works takes this long.
pub const PATIENCE: Duration = Duration::from_secs(60);
