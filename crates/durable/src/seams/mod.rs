//! What the other crates of this workspace need beyond the public API. They pin this crate with `=`, so any release may change it.
//!
//! A seam adds methods through extension traits. So an import shows who depends on what.
//!
//! | seam | for | users |
//! |---|---|---|
//! | [`messaging`] | messages without limits, and calls that travel as messages | workflows |
//! | [`absence`] | proofs that no message is on its way | workflows, HTTP |
//! | [`promises`] | what the store believes without a check | workflows, Python |
//! | [`hosting`] | running an engine on the store | workflows, workers, HTTP, Python |
//! | [`foreign`] | servers in other languages | Python |
//! | [`tools`], [`export`], [`import`], [`times`] | reading and writing without a program's types | the command line, HTTP, Python |
//! | [`checking`] | reading a store with the types of a new build | the umbrella, Python |
//! | [`testing`] | what a test may know of a node | the umbrella's test clock |

pub mod absence;
pub mod checking;
pub mod export;
pub mod foreign;
pub mod hosting;
pub mod import;
pub mod messaging;
pub mod promises;
pub mod testing;
pub mod times;
pub mod tools;
