//! The interface between a cluster's network and the layers on it: [`Net`] sends, and [`Dispatch`] receives.
//!
//! ```
//! use std::{sync::Arc, time::Duration};
//! use netcore::testing::{LocalMesh, Recorder};
//! use netcore::{Net, Routes, ServerName};
//!
//! # tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
//! let echo = ServerName::new("echo")?;
//! let routes = Routes::new().route(echo.clone(), Arc::new(Recorder::default()));
//!
//! let mesh = LocalMesh::new();
//! let a = mesh.node("a".parse()?, Arc::new(Routes::new()));
//! let b = mesh.node("b".parse()?, Arc::new(routes));
//! a.connect(&b.local().id, &b.local().address);
//! assert_eq!(a.call(&b.local().id, &echo, "hello".into(), Duration::from_secs(5)).await?, "hello");
//! # Ok::<(), Box<dyn std::error::Error>>(()) })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! This crate has no sockets and no cryptography. Gossip, gen_servers, groups, tables and locks run on any [`Net`]. `netkernel`
//! implements one, an encrypted mesh, and re-exports these items. Where this documentation mentions a kernel or its
//! settings, it describes that mesh.
//!
//! # Module map
//!
//! | item | purpose |
//! |---|---|
//! | [`Net`] | sessions, casts and calls. Its page has the contract, and the parts for an implementation |
//! | [`Dispatch`], [`Routes`] | the receiver of a node's messages, and one that routes by server name |
//! | [`Call`], [`Responder`], [`ByteStream`] | the two ends of a call, and the stream that it may open |
//! | [`NodeId`], [`Address`], [`ServerName`] | validated names |
//! | [`host`] | randomness, clocks and scheduling, which a simulation can replace |
//! | [`statistics`] | counts, errors and latency histograms for the layers above |
//! | [`trace`] | propagation of trace contexts |
//!
//! Log events have targets under `netkernel`, so one filter covers both crates.
//!
//! # Features
//!
//! - `sim`: lets a simulator replace the [`host`].
//! - `test-util`: the module `testing`, with conformance suites for both traits, and a `Net` without a network.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod call;
mod error;
mod events;
pub mod host;
#[doc(hidden)]
pub mod input;
mod key_name;
mod net;
mod node;
mod patience;
mod proto;
mod routes;
pub mod statistics;
mod stream;
#[cfg(feature = "test-util")]
pub mod testing;
pub mod trace;

pub use call::{Call, Opening, ReplySender, Responder};
pub use error::{CallError, ConnectError, Executed, HandshakeError, Refusal, SendError, Stage, StreamError};
pub use events::{Lagged, PeerEventSender, PeerEvents};
pub use key_name::{KeyName, KeyRingError};
pub use net::{
    Accepted, BoxFuture, Dispatch, DownReason, Dropped, Net, Peer, PeerEvent, PeerState, PeerStatus, Queued,
    Traffic,
};
pub use node::{Address, AddressError, Incarnation, NameError, Node, NodeId, Role, ServerName};
pub use routes::Routes;
pub use stream::ByteStream;

/// For `netkernel`, which keeps the state of calls and streams under the lock of their link. It is not a public interface, and no
/// other [`Net`] needs it.
#[doc(hidden)]
pub mod internal {
    pub use crate::call::{CallId, Inbound, Outcome, Reply, ReplySink, ReplySlot, deadline_after};
    pub use crate::key_name::KEYS_MAX;
    pub use crate::patience::Patience;
    pub use crate::proto::stream::{Came, Part, Signal, Stream, decode_reason, encode_reason};
    pub use crate::stream::{Carrier, Entry, STREAM_IDLE, StreamId, StreamKey};
    #[cfg(feature = "test-util")]
    pub use crate::testing::step::step;
    pub use crate::trace::state::BYTES_MAX as TRACE_STATE_BYTES_MAX;
}

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
