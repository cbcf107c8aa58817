//! The methods of `Cluster` and `Client` for each feature.

#[cfg(feature = "durable")]
pub(crate) mod durable;
mod keyed;
#[cfg(feature = "locks")]
mod locks;
#[cfg(feature = "table")]
mod tables;
