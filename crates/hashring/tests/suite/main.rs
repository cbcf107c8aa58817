//! What rings promise: laws, a frozen layout, balance and limits.

mod api;
mod balance;
#[path = "../cases/mod.rs"]
mod cases;
mod corpus;
#[cfg(not(miri))]
mod down;
mod faults;
#[cfg(not(miri))]
mod fleets;
#[path = "../fuzzed/mod.rs"]
mod fuzzed;
mod golden;
mod laws;
#[cfg(not(miri))]
mod layouts;
mod limits;
mod spellings;
