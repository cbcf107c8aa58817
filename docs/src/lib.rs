//! The guide's pages as documentation tests: `cargo test` compiles and runs each Rust block in them.
//!
//! To read the guide as a book: `mdbook serve docs`. A page that is not named here fails `cargo xtask tidy`.

#[cfg(doctest)]
#[doc = include_str!("../pages/introduction.md")]
mod introduction {}

#[cfg(doctest)]
#[doc = include_str!("../pages/guarantees.md")]
mod guarantees {}

#[cfg(doctest)]
#[doc = include_str!("../pages/faq.md")]
mod faq {}

#[cfg(doctest)]
#[doc = include_str!("../pages/comparison.md")]
mod comparison {}

#[cfg(doctest)]
#[doc = include_str!("../pages/benchmarks.md")]
mod benchmarks {}

#[cfg(doctest)]
#[doc = include_str!("../pages/getting-started.md")]
mod getting_started {}

#[cfg(doctest)]
#[doc = include_str!("../pages/tutorial.md")]
mod tutorial {}

#[cfg(doctest)]
#[doc = include_str!("../pages/three-machines.md")]
mod three_machines {}

#[cfg(doctest)]
#[doc = include_str!("../pages/servers.md")]
mod servers {}

#[cfg(doctest)]
#[doc = include_str!("../pages/sharding.md")]
mod sharding {}

#[cfg(doctest)]
#[doc = include_str!("../pages/keyed.md")]
mod keyed {}

#[cfg(doctest)]
#[doc = include_str!("../pages/durable.md")]
mod durable {}

#[cfg(doctest)]
#[doc = include_str!("../pages/collections.md")]
mod collections {}

#[cfg(doctest)]
#[doc = include_str!("../pages/transactions.md")]
mod transactions {}

#[cfg(doctest)]
#[doc = include_str!("../pages/running-workflows.md")]
mod running_workflows {}
#[doc = include_str!("../pages/workflows.md")]
mod workflows {}

#[cfg(doctest)]
#[doc = include_str!("../pages/stored-state.md")]
mod stored_state {}

#[cfg(doctest)]
#[doc = include_str!("../pages/values.md")]
mod values {}

#[cfg(doctest)]
#[doc = include_str!("../pages/groups.md")]
mod groups {}

#[cfg(doctest)]
#[doc = include_str!("../pages/python.md")]
mod python {}

#[cfg(doctest)]
#[doc = include_str!("../pages/tables.md")]
mod tables {}

#[cfg(doctest)]
#[doc = include_str!("../pages/locks.md")]
mod locks {}

#[cfg(doctest)]
#[doc = include_str!("../pages/causality.md")]
mod causality {}

#[cfg(doctest)]
#[doc = include_str!("../pages/testing.md")]
mod testing {}

#[cfg(doctest)]
#[doc = include_str!("fixed-tickets.md")]
mod fixed_tickets {}

#[cfg(doctest)]
#[doc = include_str!("../pages/operations.md")]
mod operations {}

#[cfg(doctest)]
#[doc = include_str!("../pages/monitoring.md")]
mod monitoring {}

#[cfg(doctest)]
#[doc = include_str!("../pages/troubleshooting.md")]
mod troubleshooting {}

#[cfg(doctest)]
#[doc = include_str!("../pages/maintenance.md")]
mod maintenance {}

#[cfg(doctest)]
#[doc = include_str!("../pages/durable-store.md")]
mod durable_store {}

#[cfg(doctest)]
#[doc = include_str!("../pages/runbooks.md")]
mod runbooks {}

#[cfg(doctest)]
#[doc = include_str!("../pages/security.md")]
mod security {}

#[cfg(doctest)]
#[doc = include_str!("../pages/from-the-original.md")]
mod from_the_original {}

// These READMEs show the umbrella, on which their own crates cannot depend.
#[cfg(doctest)]
#[doc = include_str!("../../crates/keyed/README.md")]
mod keyed_readme {}

#[cfg(doctest)]
#[doc = include_str!("../../crates/lock/README.md")]
mod lock_readme {}

#[cfg(doctest)]
#[doc = include_str!("../../crates/table/README.md")]
mod table_readme {}

#[cfg(doctest)]
#[doc = include_str!("../pages/apps.md")]
mod apps {}

#[cfg(doctest)]
#[doc = include_str!("../pages/moving-to-app.md")]
mod moving_to_app {}
