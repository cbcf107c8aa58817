//! Keyed servers: their protocol, its simulations, and their driver.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bounds;
mod builds;
mod corpus;
mod kinds;
mod list;
mod machine;
mod needed;
mod nodes;
mod servers;
mod stories;
mod unkept;
