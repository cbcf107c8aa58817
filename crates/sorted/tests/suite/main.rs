//! The tests of sorted files, in one binary.
#![expect(clippy::unwrap_used, reason = "test support fails by panicking")]

mod cached;
mod corpus;
mod damage;
mod golden;
mod model;
mod rules;
mod support;
