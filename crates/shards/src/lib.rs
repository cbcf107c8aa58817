//! A replicated, sharded, ordered map of bytes, whose application runs on the leader of each shard.
//!
//! Keys hash to shards, and each shard is a Raft group. The members place, move and rebuild the replicas by themselves. Durable
//! servers in `clusterluck` are an [`Application`] of this crate, and most programs use it only through them.
//!
//! ```text
//!   Router ──▶ leader of the shard                                     followers
//!   retries    ┌─────────────┐ writes ┌──────┐ one entry at a time    ┌─────────┐
//!              │ Application │───────▶│ Gate │───────────────────────▶│ journal │
//!              └─────────────┘        └──┬───┘                        └─────────┘
//!   reply ◀──────────────────────────────┘ after the commit
//! ```
//!
//! The log carries rows and never operations. So followers run none of the application's code, and that code need not be
//! deterministic. There are no writes across shards. A shard can split online if its application is [`Splitting`].
//! The example `key-value` is a whole application.
//!
//! # Module map
//!
//! Each module uses only those below it.
//!
//! | module | contents |
//! |---|---|
//! | `host` | [`Host`]: opens a node's files, reopens them after a failure, and receives messages |
//! | `rebuild` | whether damaged files may be set aside |
//! | `replica` | elections, heartbeats, placement, snapshots, splits, recovery, and uploads to the archive |
//! | `leader` | [`Application`], [`Leadership`] and the output [`Gate`] |
//! | `fixed` | [`FixedMembers`]: a cluster from a list, without gossip |
//! | `router` | [`Router`]: finds leaders, and retries |
//! | `archive` | [`Archive`]: continuous backup to a folder or S3, and restoring to a time |
//! | `clock`, `stamps` | [`Clock`]: the time of day by the majority; the order of entries across shards |
//! | `disk` | the journal, checkpoints, the scrub, free space, and [`found`] for a restore |
//! | `format` | [`rows`], the [`ShardMap`], and the messages between nodes |
#![cfg_attr(docsrs, feature(doc_cfg))]

mod archive;
mod clock;
mod copies;
mod disk;
mod error;
mod fence;
mod fixed;
mod format;
mod host;
mod leader;
mod rebuild;
mod replica;
mod router;
mod settings;
mod stamps;
mod status;
mod sync;

#[cfg(feature = "sim")]
pub use archive::MemoryObjects;
pub use archive::{
    Archive, ArchiveError, History, ObjectPage, Objects, PastRows, Period, Replayed, Restored, Transfer,
    Verified,
};
pub use clock::{Clock, Time};
pub use disk::{Broken, Files, Health, Loader, Lookup, NotFounded, Reading, Restoring, Unread, found};
pub use error::{Error, FactorError, OpenError, SplitError};
pub use fixed::FixedMembers;
pub use format::{
    Children, KeyHash, Leader, Reply, Route, SHARDS_MAX, ShardId, ShardMap, SplitStatus, StoreInfo,
    VERSION as STORE_VERSION, encode, rows, server_name,
};
pub use host::Host;
pub use leader::{
    Addressee, Application, Cached, Entry, Gate, Leadership, Owner, Owners, Release, Round, Serving,
    Snapshot, Splitting, Totals,
};
pub use replica::Recovery;
pub use router::{Failed, Members, Router};
pub use settings::{Preferences, Rule, Settings, Topology};
pub use status::{ArchiveStatus, DiskStatus, Part, Problem, ReplicaStatus, ShardStatus, Status};
pub use sync::Locked;
