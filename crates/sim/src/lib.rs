//! The parts that all deterministic simulators share.
//!
//! ```
//! use sim::{Random, Seeds};
//!
//! Seeds::new(0..100).check(|seed| {
//!     let roll = 1 + Random::new(seed).below(6);
//!     if roll <= 6 { Ok(()) } else { Err(format!("rolled {roll}")) }
//! });
//! ```
//!
//! # Map
//!
//! - [`Random`]: the generator. One seed gives one sequence on every platform.
//! - [`Seeds`]: runs a range of seeds on all cores, and reports each [`Failure`] with its seed.
//! - [`Rules`]: disables one rule of a protocol, to show that a checker fails without it.
//!
//! The feature `world` adds the simulation of whole clusters: `World`, `Simulation`, `Faults` and the module `history`.
//! Programs reach it as `clusterluck::sim`, which knows how to start a node in it.
#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(hidden)]
pub mod cores;
mod random;
mod rules;
mod seeds;
#[cfg(feature = "world")]
mod solo;
#[cfg(feature = "world")]
mod world;

pub use random::Random;
pub use rules::{Rules, disable_rule};
pub use seeds::{Failure, Runs, Seeds};
#[cfg(feature = "world")]
#[doc(hidden)]
pub use solo::Solo;
#[cfg(feature = "world")]
pub use world::{
    Boot, Crashed, Damage, Error, Fault, Faults, Machine, Member, MeshNode, Nodes, Place, Report, Result,
    SECOND, Seam, Simulation, Summary, World, history, run,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
mod readme {}
