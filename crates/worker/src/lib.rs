//! Stateless workers that run the heavy steps of workflows, away from the nodes that store them.
//!
//! ```
//! use std::time::Duration;
//!
//! use worker::{Attempt, Failure, Task, Worker};
//!
//! const ENCODE: Task<Vec<String>, u64> = Task::named("encode");
//!
//! # fn encode_chunk(_: &str) -> u64 { 0 }
//! fn encode(chunks: Vec<String>, attempt: &Attempt) -> Result<u64, Failure> {
//!     let mut bytes = 0;
//!     for chunk in &chunks {
//!         attempt.check()?; // it fails after a timeout or a cancellation
//!         bytes += encode_chunk(chunk);
//!     }
//!     Ok(bytes)
//! }
//!
//! # async fn program(store: durable::Caller, stop: impl Future<Output = ()>) -> Result<(), Box<dyn std::error::Error>> {
//! let worker = Worker::new().slots(4).blocking(ENCODE, encode).start(&store)?;
//! stop.await;
//! worker.drain(Duration::from_secs(600)).await?;
//! # Ok(())
//! # }
//! ```
//!
//! The nodes [declare](Task::declare) the task, and a function awaits it with [`Workflow::task`](workflow::Workflow::task). A task runs
//! **at least once**. A worker stores nothing, and is no member of the cluster.
//!
//! # Module map
//!
//! - [`Worker`] has the code of the tasks, [`Running`] drains them, and each gets an [`Attempt`], which can start a [`Child`].
//! - `poller` keeps the tickets of one kind, `job` takes one from its offer to its outcome, and `code` runs the user's function.
//! - [`design`] has the protocol.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod attempt;
mod builder;
mod code;
mod job;
mod poller;
mod process;
mod running;

pub use attempt::Attempt;
pub use builder::{StartError, Worker};
pub use process::Child;
pub use running::{Running, Unfinished};
pub use workflow::Failure;
pub use workflow::names::Task;

#[doc = include_str!("../docs/design.md")]
pub mod design {}
