//! The crate's traits, implemented with public items only.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod broken_nets;
mod own_net;
mod parts;
#[path = "../../examples/own_net/pipes/mod.rs"]
mod pipes;
mod routes;
#[path = "../../examples/own_net/stack.rs"]
mod stack;
