//! `#[server]` and `#[derive(Wire)]`, for a program that depends on this crate and not on `clusterluck`.
//!
//! ```
//! use genserver::macros::server;
//! use genserver::System;
//!
//! struct Counter(u64);
//!
//! #[server]
//! impl Counter {
//!     async fn add(&mut self, n: u64) -> u64 {
//!         self.0 += n;
//!         self.0
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let system = System::local();
//! let counter = system.spawn("counter", Counter(0)).await?;
//! assert_eq!(counter.add(2).await?, 2);
//! # Ok(())
//! # }
//! ```
//!
//! They have the options of `clusterluck::server` and `clusterluck::Wire`. Their code names this crate as `genserver`.

pub use ::macros::{GenserverWire as Wire, genserver_server as server};
