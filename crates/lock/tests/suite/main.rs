//! Locks: the simulator, and voters on a network in memory.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod changes;
mod common;
mod corpus;
mod deadlines;
mod founders;
mod golden;
mod grants;
mod histories;
mod inbox;
mod ordering;
mod recovery;
mod shutdown;
mod simulated;
mod timing;
mod voters;
