//! Conformance suites for the crate's traits, as functions that panic on a violation. [`LocalMesh`] is an in-process net for
//! tests.
//!
//! ```
//! use std::sync::Arc;
//! use netcore::testing::{self, LocalMesh, Recorder};
//!
//! # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
//! let mesh = LocalMesh::new();
//! let at_b = Arc::new(Recorder::default());
//! let a = mesh.node("a".parse()?, Arc::new(Recorder::default()));
//! let b = mesh.node("b".parse()?, at_b.clone());
//! testing::net(&a, &b, &at_b).await;
//! # Ok::<(), Box<dyn std::error::Error>>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod dispatch;
mod local;
mod net;
mod recorder;
mod served;
pub(crate) mod step;
mod under_way;

pub use dispatch::dispatch;
pub use local::{LocalMesh, LocalNet};
pub use net::net;
pub use recorder::{Arrived, Recorder};
pub use served::{Asked, Served, Taken};

use std::time::Duration;

const PATIENCE: Duration = Duration::from_secs(20);
