//! Conformance suites for the crate's traits, as functions that panic on a violation. [`LocalMesh`] is an in-process net for
//! tests.
//!
//! ```
//! # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
//! let network = netkernel::MemoryNetwork::new();
//! netkernel::testing::transport(&network.host("a"), &"a:0".parse().unwrap()).await;
//! # });
//! ```

mod security;
mod transport;

#[doc(inline)]
pub use netcore::testing::{Arrived, Asked, LocalMesh, LocalNet, Recorder, Served, Taken, dispatch, net};
pub use security::security;
pub use transport::transport;
