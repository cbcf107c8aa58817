//! What the types promise: laws, bytes, bounds and single cases.

mod clients;
mod codec;
mod corpus;
mod cost;
#[path = "../decoders/mod.rs"]
mod decoders;
mod json;
mod laws;
mod regressions;
mod retire;
mod serde;
mod token;
mod types;
