//! Operating a node from outside: the control protocol, its client and its server.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use std::time::Duration;
//! use control::{Client, Departure, Risks};
//!
//! let cookie = netkernel::Cookie::read_file("cookie")?;
//! let client = Client::connect(&"127.0.0.1:7022".parse()?, None, &cookie, Duration::from_secs(5)).await?;
//! let risks = client.run(&Risks { ids: vec!["birch".into()], departure: Departure::Stop }).await?;
//! println!("birch can be stopped: {}", risks.is_empty());
//! # Ok(()) }
//! ```
//!
//! Each [`Command`] is a struct, and names the type of its answer. [`Client`] runs commands on a node.
//!
//! # Module map
//!
//! - `protocol` lists the commands. `growing` lets their structs gain fields from release to release.
//! - [`server`] is the node's end. Each feature of a node plugs into it as a [`Layer`](server::Layer).
//! - `status` defines the layers' reports. `census` collects it from all members. `readiness` and `risk` are pure functions of a
//!   census, and `drain` hands a node's data over before it leaves.
//! - [`metrics`] are the node's metrics, `activity` has its rates and hot keys, and `journal` keeps its recent [`Event`]s.
#![cfg_attr(docsrs, feature(doc_cfg))]

mod activity;
mod bench;
mod caller;
mod calls;
mod census;
mod changes;
mod client;
mod cookies;
mod description;
mod drain;
mod durable;
mod events;
mod failure;
mod forward;
mod group_list;
mod growing;
mod journal;
mod keyed;
mod large_answers;
mod layer;
mod live;
mod locks;
mod long_poll;
mod lookups;
pub mod metrics;
mod node;
mod node_requests;
mod observe;
#[cfg(feature = "process")]
#[doc(hidden)]
pub mod process;
mod protocol;
mod readiness;
mod ring_requests;
mod risk;
mod rotation;
pub mod server;
mod status;
mod table_admin;
mod table_bulk;
mod table_requests;

pub use activity::{Activity, ActivityReport, HotKeyInfo, MailboxInfo, SeriesInfo};
pub use bench::{Bench, Measurement, Stand};
pub use calls::{Call, CallKey, Cast, JsonMessage, MessageInfo, Messages};
pub use client::{Client, ClientError, ask};
pub use drain::{Depart, Departed};
pub use durable::{
    BackUpStore, BackupPart, DiscardFailing, EndTurn, InspectKey, LostShard, PendingInfo, RecoverStore,
    RetryFailing, ShardInfo, ShardReplica, Shards, StoreInfo, StoredKey,
};
pub use events::{Event, Events};
pub use failure::Failure;
pub use forward::{Pass, Recipient};
pub use group_list::{GroupInfo, ListGroups};
pub use keyed::{Active, ActiveKey, KeyState, KindInfo, Kinds};
pub use large_answers::Part;
pub use live::{Follow, Followed, Place, RingNodeInfo, Watch, Watched, WatchedEvent};
pub use locks::{
    LockHolderInfo, LockInfo, LockWaiterInfo, Locks, LocksInfo, RecoverLocks, ReleaseLock, ReplaceVoter,
    SetVoters, VoterInfo,
};
pub use node_requests::{Info, LinkInfo, Metrics, NodeReport, Ping, Readiness, Ready, ServerInfo, Servers};
pub use observe::{Observation, Observe};
pub use protocol::{COMMANDS, Command};
pub use readiness::Health;
pub use ring_requests::{
    Done, Get, Has, Insert, Inspect, InspectedMember, Inspection, Join, Leave, Meet, MemberInfo, Members,
    NodeInfo, Nodes, Owner, Remove, Update, Weight, Weights,
};
pub use risk::{Departure, Risk, RiskKind, Risks};
pub use rotation::{AddKey, KeyInfo, KeysInfo, ListKeys, RetireKey, UseKey};
pub use status::{
    Dataset, Finding, NodeStatus, Remaining, ReplicaSet, ReplicaState, Replication, Severity, Status,
};
pub use table_admin::{AlterTable, TableAltered, TableChange};
pub use table_bulk::{
    ClearTable, DumpTable, LoadTable, TableLoaded, TablePage, TableRecord, TableValue, UploadValue,
};
pub use table_requests::{
    Table, TableAnswer, TableCopy, TableEntry, TableInfo, TableKey, TableRequest, Tables,
};
