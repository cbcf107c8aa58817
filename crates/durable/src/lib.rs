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
//! - Inside there are seven floors, and each uses only those below it: the formats, the client, the program's code, a shard's leader,
//!   its features, the turns, and the handles above. `docs/design.md` begins with them. The crate [`shards`] replicates the rows.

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
mod data_check;
#[cfg(test)]
#[path = "../tests/decoders/mod.rs"]
mod decoders;
mod effects;
mod elements;
mod error;
mod feed;
mod first_state;
mod foreign;
mod format;
mod import;
mod indexes;
mod kind;
mod later_names;
mod leader;
mod link;
mod lists;
mod log_limit;
mod member;
mod messages;
mod migration;
pub mod names;
mod node;
mod past;
mod program;
mod registers;
mod reminders;
mod restore;
mod schedule;
mod schemas;
#[doc(hidden)]
pub mod seams;
mod server;
mod service;
mod serving;
mod state;
mod status;
mod store;
mod stream;
mod streams;
mod sync;
mod transactions;
mod turns;
mod verdict;
mod version;

pub use catalog::{Catalog, ConsumerInfo, IndexInfo, KindInfo, StreamInfo};

pub use client::address::{Durable, DurableAddr};
pub use client::backup::Backup;
pub use client::call::DurableCall;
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
pub use client::transaction::{Refused, Transaction};
pub use client::watch::{Change, Watch};
pub use collections::{Log, Map, Rows};
pub use data_check::DataCheck;
pub use effects::{Committed, DurableCx};
pub use error::{Error, SpawnError};
pub use feed::Feed;
pub use format::backup::Contents;
pub use format::migration::Migration;
pub use genserver;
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
pub use values::keys::sorting::{AsStored, ByNumber, ByTime, Descending};
pub use values::stored::{Value, ValueError};
pub use version::Version;

/// `#[server]`, `#[derive(Wire)]` and `#[derive(SortKey)]`, for a program that depends on this crate and not on `clusterluck`.
///
/// They have the options of `clusterluck::server` and `clusterluck::Wire`. Their code names this crate as `durable`.
pub mod macros {
    pub use ::macros::{DurableSortKey as SortKey, DurableWire as Wire, durable_server as server};
}
