//! AI agents for many tenants. The logic is in `ledger` (the data), `jobs` (the workflows) and `app` (their declaration).
#![expect(missing_docs, missing_debug_implementations, reason = "it is public only for its tests")]

pub mod app;
pub mod http;
pub mod jobs;
pub mod ledger;
pub mod mock;
pub mod provider;
