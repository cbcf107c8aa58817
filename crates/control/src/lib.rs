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
//! Each module imports only from those that are listed before it.
//!
//! - `protocol` defines the commands and their answers, with a file for each subject. Its structs can gain fields from release to release.
//! - `client` is the operator's end. [`metrics`] has the constructors and the text format of metrics.
//! - `node` is the state that commands operate on. Each feature of a node plugs into it as a [`Layer`](server::Layer), and a journal
//!   keeps its recent [`Event`]s.
//! - `health` collects the layers' reports from all members, decides readiness and risks, and drains a node before it leaves.
//! - [`server`] is the node's end. It receives the commands and executes them.
#![cfg_attr(docsrs, feature(doc_cfg))]

// The fuzz target shares its decoders with `corpus`, and knows this crate by its name.
#[cfg(test)]
extern crate self as control;

mod client;
#[cfg(test)]
mod corpus;
#[doc(hidden)]
pub mod first_process;
mod health;
pub mod metrics;
mod node;
#[cfg(feature = "process")]
#[doc(hidden)]
pub mod process;
mod protocol;
pub mod server;

pub use client::{Client, ClientError, ask};
pub use health::readiness::Health;
pub use node::events::{Event, Events};
pub use protocol::activity::{Activity, ActivityReport, HotKeyInfo, MailboxInfo, SeriesInfo};
pub use protocol::bench::{Bench, Measurement, Stand};
pub use protocol::calls::{Call, CallKey, Cast, JsonMessage, MessageInfo, Messages};
pub use protocol::depart::{Depart, Departed};
pub use protocol::durable::{
    BackUpStore, BackupPart, CollectionInfo, DiscardFailing, EndTurn, InitStore, InspectKey, LostShard,
    PendingInfo, RecoverStore, RetryFailing, SetGrowing, SetReplicationFactor, ShardInfo, ShardReplica,
    Shards, SplitShard, StoreInfo, StoredKey,
};
pub use protocol::durable_data::{
    ConsumerInfo, DeleteKeys, DeletePrefix, DurableKindInfo, EventInfo, EventPage, FollowLog, IndexInfo,
    KeyPage, ListDurableKeys, LogPage, PAGE_ITEMS_MAX, QueryIndex, ReadCatalog, ReadRows, ReadStream,
    RemoveConsumer, RescanFeed, RowPage, Selection, SkipEvent, StoreCatalog, StreamInfo,
};
pub use protocol::durable_files::{DescribeImport, ExportKinds, ImportRows};
pub use protocol::durable_past::{
    ArchiveSwitched, DifferenceInfo, KeysPutBack, MakeWritable, PastKeyInfo, PutBackKeys, ReadPastKey,
    SwitchArchive,
};
pub use protocol::durable_transactions::{
    Atomically, KeyOperation, ResolvePrepared, TransactionOutcome, TransactionPart,
};
pub use protocol::durable_types::{AcceptChange, MigrateKind, MigrationInfo, PatchKey};
pub use protocol::failure::Failure;
pub use protocol::forward::{Pass, Recipient};
pub use protocol::groups::{GroupInfo, ListGroups};
pub use protocol::keyed::{Active, ActiveKey, KeyState, KindInfo, Kinds};
pub use protocol::keys::{AddKey, KeyInfo, KeysInfo, ListKeys, RetireKey, UseKey};
pub use protocol::live::{Follow, Followed, Place, RingNodeInfo, Watch, Watched, WatchedEvent};
pub use protocol::locks::{
    LockHolderInfo, LockInfo, LockWaiterInfo, Locks, LocksInfo, RecoverLocks, ReleaseLock, ReplaceVoter,
    SetVoters, VoterInfo,
};
pub use protocol::node::{Info, LinkInfo, Metrics, NodeReport, Ping, Readiness, Ready, ServerInfo, Servers};
pub use protocol::observe::{Observation, Observe};
pub use protocol::part::Part;
pub use protocol::ring::{
    Done, Get, Has, Insert, Inspect, InspectedMember, Inspection, IsAt, Join, Meet, MemberInfo, Members,
    NodeInfo, Nodes, Owner, Remove, Update, Weight, Weights,
};
pub use protocol::risk::{Departure, Risk, RiskKind, Risks};
pub use protocol::status::{
    Dataset, Finding, NodeStatus, Remaining, ReplicaSet, ReplicaState, Replication, Severity, Status,
};
pub use protocol::table::{
    Table, TableAnswer, TableCopy, TableEntry, TableInfo, TableKey, TableRequest, Tables,
};
pub use protocol::table_admin::{AlterTable, TableAltered, TableChange};
pub use protocol::table_bulk::{
    ClearTable, DumpTable, LoadTable, TableLoaded, TablePage, TableRecord, TableValue, UploadValue,
};
pub use protocol::workflow_bulk::{
    ChangeRuns, ChangeRunsOnce, CountMatching, CountRuns, FindRuns, RunCount, RunFilter, RunsAction,
    RunsChanged,
};
pub use protocol::workflow_queues::{
    ListQueues, OperateQueue, PermitInfo, QueueChange, QueueInfo, QueueLimits, TaskInfo, TenantInfo,
    WorkerInfo,
};
pub use protocol::workflows::{
    AwaitRun, ChangeRun, CheckWorkflows, ListRuns, OperationInfo, PastRunInfo, RUNS_MAX, ResumeChoices,
    ResumeRun, RunChange, RunInfo, RunJournal, RunPage, RunResumed, ScheduleInfo, ShowRun,
};
pub use protocol::{COMMANDS, Command};
