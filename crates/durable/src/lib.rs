//! Durable servers: gen_servers whose state, reminders and sent messages are on a quorum of disks before they reply.
//!
//! Keys hash to shards, and each shard is a Raft group. A key's server runs on its shard's leader. The log carries the new state and
//! never the code, so handlers need not be deterministic. The umbrella crate `clusterluck` sets all this up as an `App`,
//! and its guide has the examples and the guarantees. Without it, a [`Member`] opens the store on a fixed list of nodes.
//!
//! ```text
//!   caller ──▶ router ──▶ leader of the shard                              followers
//!              retries    ┌─────┐ turn  ┌──────┐ one entry at a time     ┌─────────┐
//!                         │ key │──────▶│ gate │────────────────────────▶│ journal │
//!                         └─────┘       └──┬───┘                         └─────────┘
//!   reply ◀────────────────────────────────┘ after the commit
//! ```
//!
//! [`Caller::atomically`] commits the turns of several keys together. A handler may *run* twice, because a deposed leader
//! can run a turn that never commits. Only one of those turns takes effect.
//!
//! # Module map
//!
//! - For programs: one of the [`names`] declares a [`Kind`], and a [`Caller`] reaches it through [`Durable`] and [`DurableAddr`]. Handlers use
//!   [`DurableCx`]. A state may hold a [`Map`] or a [`Log`], have [indexes](Kind::index), and emit to a [`Stream`].
//!   A [`Feed`] has all keys of a kind, and their changes.
//!   [`Registers`] are a kind that is built in.
//! - For a node: [`Service`], [`Topology`], [`Status`], [`Backup`] and [`restore`]. An [`Archive`] is a continuous backup, from
//!   which [`Store::read_past`] reads keys as they were.
//! - Inside there are three layers, and each uses only those before it. `format` has the rows, the messages and the encoding of
//!   values. `client` sends requests. `leader` serves one shard, with the features `turns`, `reminders`, `messages`, `registers`,
//!   `collections`, `indexes`, `streams`, `changes` and `transactions`. The crate [`shards`] replicates the rows.

#![cfg_attr(docsrs, feature(doc_cfg))]

// The fuzz targets share `decoders`, and know this crate by its name.
#[cfg(test)]
extern crate self as durable;

mod activity;
mod books;
mod budget;
mod build_id;
mod catalog;
mod changes;
mod client;
mod collections;
mod consumers;
#[cfg(test)]
mod corpus;
#[cfg(test)]
#[path = "../tests/decoders/mod.rs"]
mod decoders;
mod effects;
mod elements;
mod error;
#[doc(hidden)]
pub mod export;
mod feed;
mod first_state;
mod format;
#[doc(hidden)]
pub mod import;
mod indexes;
mod kind;
mod leader;
mod link;
mod log_limit;
mod member;
mod messages;
pub mod names;
mod node;
mod past;
mod registers;
mod reminders;
mod restore;
mod schedule;
mod server;
mod service;
mod serving;
mod state;
mod status;
mod store;
mod stream;
mod streams;
mod sync;
#[doc(hidden)]
pub mod times;
mod transactions;
mod turns;
mod version;

#[doc(hidden)]
pub use build_id::build_of_program;
pub use catalog::{Catalog, ConsumerInfo, IndexInfo, KindInfo, StreamInfo};

pub use client::address::{Durable, DurableAddr};
pub use client::backup::Backup;
pub use client::call::DurableCall;
#[doc(hidden)]
pub use client::call::PreparedCall;
pub use client::caller::Caller;
pub use client::calls::Calls;
pub use client::change_reader::ChangeReader;
pub use client::changes::{ChangeBatch, Changed, RowChange};
pub use client::conclusion::Conclusion;
pub use client::events::{Event, Events};
pub use client::follow::Follower;
pub use client::into_stream::Items;
pub use client::query::Query;
pub use client::registers::{Entries, Read, Registers, Write};
pub use client::scan::Keys;
#[doc(hidden)]
pub use client::tool_query::{JsonBounds, ToolQuery};
pub use client::transaction::{Refused, Transaction};
pub use client::watch::{Change, Watch};
#[doc(hidden)]
pub use client::work::Work;
#[doc(hidden)]
pub use collections::is_named_form;
pub use collections::{Log, Map, Rows};
pub use effects::{Committed, DurableCx};
pub use error::{Error, SpawnError};
pub use feed::Feed;
pub use format::backup::Contents;
#[doc(hidden)]
pub use format::wire::Answered;
pub use genserver;
#[doc(hidden)]
pub use kind::index::IndexValues;
pub use kind::{Kind, Retry};
pub use member::Member;
pub use names::Changes;
pub use netkernel;
pub use past::{Chosen, Difference, Past, PastError, PastKey};

pub use restore::{RestoreError, restore};
pub use schedule::{Schedule, ScheduleError};
pub use service::{Parts, Service};
#[cfg(feature = "sim")]
pub use shards::MemoryObjects;
pub use shards::{
    Archive, ArchiveError, ArchiveStatus, DiskStatus, History, ObjectPage, Objects, OpenError, Part, Period,
    Preferences, Recovery, ReplicaStatus, Restored, Rule, STORE_VERSION, Settings, ShardStatus, SplitStatus,
    Topology, Transfer, Verified, server_name,
};
pub use status::{Collection, Counts, DueItem, Failing, Inspected, Pending, Problem, Status, StoredState};
pub use store::Store;
pub use stream::{Batch, Stream, WhenFull};
#[doc(hidden)]
pub use values::keys::sorting::stored_key;
pub use values::keys::sorting::{AsStored, ByNumber, ByTime, Descending};
#[doc(hidden)]
pub use values::stored::forms::{replace as replace_value, write as write_value};
pub use values::stored::{Value, ValueError};
pub use version::Version;

/// For the workflow engine, and for servers in other languages.
#[doc(hidden)]
pub mod __private {
    pub use crate::client::barrier::{InTurn, with_requests, without_requests};
    pub use crate::effects::tombstones::{leave_tombstone, read_tombstone};
}

/// `#[server]`, `#[derive(Wire)]` and `#[derive(SortKey)]`, for a program that depends on this crate and not on `clusterluck`.
///
/// They have the options of `clusterluck::server` and `clusterluck::Wire`. Their code names this crate as `durable`.
pub mod macros {
    pub use ::macros::{DurableSortKey as SortKey, DurableWire as Wire, durable_server as server};
}
