//! The driver over real kernels: handshakes, sessions and records, on a network in memory and a paused clock.

mod addresses;
mod common;
mod deploys;
mod disks;
mod down;
mod failed_changes;
mod handles;
mod nodes;
mod operations;
mod own_detector;
mod own_store;
mod restarts;
mod sessions;
mod tags;
