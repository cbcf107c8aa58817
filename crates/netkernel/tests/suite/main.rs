//! Kernels on a network in memory: what holds of their sessions, and of what they carry.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod calls;
#[path = "../common/certificates.rs"]
mod certificates;
mod checklist;
#[path = "../common/closing.rs"]
mod closing;
#[path = "../common/mod.rs"]
mod common;
mod confirming;
mod conformance;
mod credit;
mod crossed;
mod crowds;
mod dials;
mod dispatches;
mod early;
mod endings;
mod faults;
mod floods;
mod full_servers;
mod giving_up;
mod handshakes;
mod heartbeats;
mod hostile;
mod hostile_streams;
mod instances;
mod keys;
mod last_calls;
mod limits;
mod local;
mod losses;
mod metrics;
mod namesakes;
mod order;
mod own_security;
mod own_transport;
mod panics;
mod partitions;
mod patience;
mod peer_limits;
mod pieces;
mod protocol;
mod reentrancy;
mod refusals;
mod replaced;
#[path = "../common/second.rs"]
mod second;
mod second_implementation;
mod second_tls;
mod sessions;
#[path = "../common/shim.rs"]
mod shim;
mod shutdown;
mod stalls;
mod storm;
mod storm_closing;
mod streams;
mod successors;
mod tasks;
mod tls;
mod traces;
mod waiting;
mod wakeups;
mod windows;
#[path = "../common/wire.rs"]
mod wire;
