//! Nodes and clients on a network in memory.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[cfg(all(feature = "service", feature = "sim", feature = "workflow"))]
mod app;
#[cfg(all(feature = "durable", feature = "sim"))]
mod app_deploys;
mod away;
mod by_key;
mod calling;
#[cfg(all(feature = "service", feature = "sim", feature = "workflow"))]
mod clean_up;
mod client;
mod client_groups;
mod cluster;
#[path = "../common/mod.rs"]
mod common;
mod control;
#[cfg(all(feature = "durable", feature = "locks", feature = "sim", feature = "table"))]
mod corpus;
#[cfg(feature = "sim")]
mod cut_link;
mod dns;
#[cfg(all(feature = "durable", feature = "sim"))]
mod durable;
#[cfg(all(
    target_os = "linux",
    feature = "locks",
    feature = "service",
    feature = "table",
    feature = "workflow"
))]
mod folders;
#[cfg(all(feature = "durable", feature = "locks", feature = "service", feature = "sim"))]
mod founding;
#[cfg(all(feature = "sim", feature = "workflow"))]
mod golden_store;
mod groups;
#[cfg(all(feature = "locks", feature = "sim", feature = "table"))]
mod guarantees;
mod holders;
mod keyed;
mod keys;
#[cfg(all(feature = "durable", feature = "sim"))]
mod kinds;
mod life;
#[cfg(feature = "locks")]
mod locks;
mod macros;
#[cfg(all(feature = "durable", feature = "locks", feature = "sim", feature = "table"))]
mod memory;
mod names;
#[cfg(all(feature = "locks", feature = "table"))]
mod operations;
mod own_layers;
#[cfg(all(feature = "durable", feature = "sim"))]
mod panics;
#[cfg(feature = "service")]
mod program_metrics;
#[cfg(all(feature = "sim", feature = "workflow"))]
mod records;
#[cfg(all(feature = "durable", feature = "sim"))]
mod regions;
mod releases;
mod seeds;
#[cfg(all(feature = "durable", feature = "sim"))]
#[path = "../../../sim/tests/shared/site.rs"]
mod simulated;
#[cfg(all(feature = "sim", feature = "table"))]
mod table_faults;
#[cfg(feature = "table")]
mod tables;
mod traces;
#[cfg(all(feature = "sim", feature = "workflow"))]
mod unit_tests;
