//! Conformance suites for your own [`Store`](crate::Store) or [`FailureDetector`](crate::liveness::FailureDetector).
//!
//! Call them from a test. They need no runtime, and panic with the rule that was broken.
//!
//! ```
//! use std::time::Duration;
//!
//! use gossip::liveness::Detector;
//! use gossip::{MemoryStore, testing};
//!
//! testing::store(&MemoryStore::new());
//! testing::failure_detector(&Detector::default());
//! testing::detects_failures(&Detector::default(), Duration::from_secs(60));
//! ```

mod detector;
mod store;

pub use detector::{detects_failures, failure_detector};
pub use store::{durable_store, store};
