//! Durable servers, workflows and tasks over HTTP: an axum router with JSON, server-sent events and OpenAPI.
//!
//! ```
//! use durable::macros::{Wire, server};
//! use durable::names::Server;
//! use http_api::{Api, ListError};
//! use serde::{Deserialize, Serialize};
//!
//! const COUNTERS: Server<Counter> = Server::named("counters");
//!
//! #[derive(Default, Serialize, Deserialize, Wire)]
//! struct Counter(u64);
//!
//! #[server]
//! impl Counter {
//!     /// `curl --json '{"n": 2}' localhost:8000/api/servers/counters/ada/add`
//!     pub async fn add(&mut self, n: u8) -> u64 {
//!         self.0 += u64::from(n);
//!         self.0
//!     }
//! }
//!
//! fn routes(store: &durable::Caller) -> Result<axum::Router, ListError> {
//!     let api = Api::new(store).server(COUNTERS).allow_anyone();
//!     Ok(axum::Router::new().nest("/api", api.router()?))
//! }
//! ```
//!
//! Only what is listed can be reached, and no command of an operator can be listed. TLS, CORS and authentication are left to a proxy or to
//! middleware.
//!
//! # Module map
//!
//! - [`Api`] lists endpoints: those of `servers`, `reads` and `lists`, and with the feature `workflow` those of `runs` and `tasks`. `openapi` describes them.
//! - `dispatch` takes a request to its endpoint, `request` reads it, and `problem` and `events` write the answers. [`Error`] gives a
//!   program's own routes the same problems.
//! - `int64` converts 64-bit integers to and from strings.
//! - [`Serving`] accepts connections and drains them. `connection` bounds each one's time.
//! - [`design`] has the reasons.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod access;
mod api;
mod connection;
mod connections;
mod dispatch;
mod endpoint;
mod error;
mod events;
mod idempotency;
mod int64;
mod lists;
mod openapi;
mod problem;
mod query;
mod reads;
mod request;
#[cfg(feature = "workflow")]
mod runs;
mod schemas;
mod servers;
mod serving;
#[cfg(feature = "workflow")]
mod tasks;

pub use access::{Access, Scheme};
pub use api::{Action, Api, Authorized, ListError, Target};
pub use axum;
pub use error::Error;
pub use lists::Collection;
pub use schemars;
pub use schemas::{AnyJson, Described};
pub use serving::{Serving, Unfinished};

#[doc = include_str!("../docs/design.md")]
pub mod design {}
