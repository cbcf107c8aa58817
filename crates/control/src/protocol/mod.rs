//! The control protocol between an operator and a node.
//!
//! A request consists of a version, a command's name and its arguments. Commands are identified by name, so that an
//! older node can report which it lacks. Arguments and answers are postcard, and their structs may gain fields (see
//! [`growing`]). A command whose meaning changes gets a new name. A new version is only for requests that older nodes
//! would misread.

pub(crate) mod activity;
pub(crate) mod bench;
pub(crate) mod calls;
pub(crate) mod depart;
pub(crate) mod durable;
pub(crate) mod durable_data;
pub(crate) mod durable_files;
pub(crate) mod durable_past;
pub(crate) mod durable_transactions;
pub(crate) mod durable_types;
pub(crate) mod failure;
pub(crate) mod forward;
pub(crate) mod groups;
pub(crate) mod growing;
pub(crate) mod keyed;
pub(crate) mod keys;
pub(crate) mod live;
pub(crate) mod locks;
pub(crate) mod metrics;
pub(crate) mod node;
pub(crate) mod observe;
pub(crate) mod part;
pub(crate) mod ring;
pub(crate) mod risk;
pub(crate) mod status;
pub(crate) mod table;
pub(crate) mod table_admin;
pub(crate) mod table_bulk;
pub(crate) mod workflow_bulk;
pub(crate) mod workflow_queues;
pub(crate) mod workflows;

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::activity::{Activity, ActivityReport};
use self::bench::{Bench, Measurement, Stand};
use self::calls::{Call, CallKey, Cast, MessageInfo, Messages};
use self::depart::{Depart, Departed};
use self::durable::{
    BackUpStore, BackupPart, DiscardFailing, EndTurn, InitStore, InspectKey, LostShard, RecoverStore,
    RetryFailing, SetGrowing, SetReplicationFactor, Shards, SplitShard, StoreInfo, StoredKey,
};
use self::durable_data::{
    DeleteKeys, DeletePrefix, EventPage, FollowLog, KeyPage, ListDurableKeys, LogPage, QueryIndex,
    ReadCatalog, ReadRows, ReadStream, RemoveConsumer, RescanFeed, RowPage, SkipEvent, StoreCatalog,
};
use self::durable_files::{DescribeImport, ExportKinds, ImportRows};
use self::durable_past::{
    ArchiveSwitched, KeysPutBack, MakeWritable, PastKeyInfo, PutBackKeys, ReadPastKey, SwitchArchive,
};
use self::durable_transactions::{Atomically, ResolvePrepared, TransactionOutcome};
use self::durable_types::{AcceptChange, MigrateKind, MigrationInfo, PatchKey};
use self::failure::Failure;
use self::forward::Pass;
use self::groups::{GroupInfo, ListGroups};
use self::keyed::{Active, ActiveKey, KeyState, KindInfo, Kinds};
use self::keys::{AddKey, KeysInfo, ListKeys, RetireKey, UseKey};
use self::live::{Follow, Followed, Watch, Watched};
use self::locks::{Locks, LocksInfo, RecoverLocks, ReleaseLock, ReplaceVoter, SetVoters};
use self::metrics::Metric;
use self::node::{Info, Metrics, NodeReport, Ping, Readiness, Ready, ServerInfo, Servers};
use self::observe::{Observation, Observe};
use self::part::Part;
use self::ring::{
    Done, Get, Has, Insert, Inspect, Inspection, IsAt, Join, Meet, MemberInfo, Members, NodeInfo, Nodes,
    Owner, Remove, Update, Weight, Weights,
};
use self::risk::{Risk, Risks};
use self::status::{Finding, NodeStatus, Status};
use self::table::{Table, TableAnswer, TableInfo, Tables};
use self::table_admin::{AlterTable, TableAltered};
use self::table_bulk::{ClearTable, DumpTable, LoadTable, TableLoaded, TablePage, UploadValue};
use self::workflow_bulk::{
    ChangeRuns, ChangeRunsOnce, CountMatching, CountRuns, FindRuns, RunCount, RunsChanged,
};
use self::workflow_queues::{ListQueues, OperateQueue, QueueInfo};
use self::workflows::{
    AwaitRun, ChangeRun, CheckWorkflows, ListRuns, ResumeRun, RunJournal, RunPage, RunResumed, ShowRun,
};

/// A command of the control server.
pub trait Command: Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Its name on the wire and on the command line.
    const NAME: &'static str;
    /// The answer type.
    type Answer: Serialize + DeserializeOwned + Send + 'static;
}

/// The wire form of a command.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) version: u16,
    pub(crate) command: String,
    pub(crate) arguments: Vec<u8>,
}

/// The wire form of an answer.
pub(crate) type Response = Result<Vec<u8>, Failure>;

impl Request {
    /// Decodes a request. Every version starts with its number, so that an error can name a newer one.
    pub(crate) fn read(bytes: &[u8]) -> Result<Self, Failure> {
        let malformed = |_| Failure::Malformed { command: String::new() };
        let (version, _) = postcard::take_from_bytes::<u16>(bytes).map_err(malformed)?;
        if version > VERSION {
            let release = env!("CARGO_PKG_VERSION").to_owned();
            return Err(Failure::NewerProtocol { version, newest: VERSION, release });
        }
        postcard::from_bytes(bytes).map_err(malformed)
    }
}

/// The protocol's version. A node answers every version up to its own.
pub(crate) const VERSION: u16 = 1;

macro_rules! commands {
    ($($name:literal $command:ty => $answer:ty,)*) => {
        $(impl Command for $command {
            const NAME: &'static str = $name;
            type Answer = $answer;
        })*

        /// The names of the commands this release knows.
        pub const COMMANDS: &[&str] = &[$($name),*];
    };
}

commands! {
    "inspect" Inspect => Inspection,
    "nodes" Nodes => Vec<NodeInfo>,
    "get" Get => NodeInfo,
    "has" Has => bool,
    "weight" Weight => u32,
    "weights" Weights => BTreeMap<String, u32>,
    "ping" Ping => String,
    "join" Join => Done,
    "meet" Meet => Done,
    "insert" Insert => Done,
    "update" Update => Done,
    "remove" Remove => Done,
    "members" Members => Vec<MemberInfo>,
    "owner" Owner => Vec<NodeInfo>,
    "servers" Servers => Vec<ServerInfo>,
    "info" Info => NodeReport,
    "metrics" Metrics => Vec<Metric>,
    "activity" Activity => ActivityReport,
    "follow" Follow => Followed,
    "watch" Watch => Watched,
    "part" Part => Vec<u8>,
    "messages" Messages => Vec<MessageInfo>,
    "call" Call => String,
    "cast" Cast => (),
    "call-key" CallKey => Option<String>,
    "pass" Pass => Vec<u8>,
    "observe" Observe => Observation,
    "bench" Bench => Vec<Measurement>,
    "stand" Stand => String,
    "ready" Ready => Readiness,
    "kinds" Kinds => Vec<KindInfo>,
    "active" Active => Vec<ActiveKey>,
    "key-state" KeyState => Option<String>,
    "tables" Tables => Vec<TableInfo>,
    "table" Table => TableAnswer,
    "dump-table" DumpTable => TablePage,
    "load-table" LoadTable => TableLoaded,
    "upload-value" UploadValue => (),
    "clear-table" ClearTable => bool,
    "alter-table" AlterTable => TableAltered,
    "groups" ListGroups => Vec<GroupInfo>,
    "locks" Locks => LocksInfo,
    "release" ReleaseLock => (),
    "replace" ReplaceVoter => (),
    "set-voters" SetVoters => (),
    "recover-locks" RecoverLocks => u64,
    "shards" Shards => StoreInfo,
    "durable-key" InspectKey => StoredKey,
    "durable-discard" DiscardFailing => u64,
    "durable-retry" RetryFailing => u64,
    "durable-end-turn" EndTurn => bool,
    "durable-backup" BackUpStore => BackupPart,
    "durable-recover" RecoverStore => Vec<LostShard>,
    "durable-replication-factor" SetReplicationFactor => (),
    "durable-split" SplitShard => (),
    "durable-grow" SetGrowing => (),
    "durable-init" InitStore => (),
    "durable-catalog" ReadCatalog => StoreCatalog,
    "durable-keys" ListDurableKeys => KeyPage,
    "durable-rows" ReadRows => RowPage,
    "durable-index" QueryIndex => RowPage,
    "durable-follow" FollowLog => LogPage,
    "durable-events" ReadStream => EventPage,
    "durable-remove-consumer" RemoveConsumer => (),
    "durable-skip-event" SkipEvent => bool,
    "durable-rescan" RescanFeed => (),
    "durable-delete" DeleteKeys => u64,
    "durable-delete-prefix" DeletePrefix => u64,
    "durable-export" ExportKinds => BackupPart,
    "durable-describe-import" DescribeImport => String,
    "durable-import" ImportRows => Vec<u8>,
    "durable-past-key" ReadPastKey => PastKeyInfo,
    "durable-put-back" PutBackKeys => KeysPutBack,
    "durable-writable" MakeWritable => (),
    "durable-switch-archive" SwitchArchive => ArchiveSwitched,
    "durable-atomically" Atomically => TransactionOutcome,
    "durable-resolve" ResolvePrepared => bool,
    "durable-accept" AcceptChange => (),
    "durable-migrate" MigrateKind => MigrationInfo,
    "durable-patch" PatchKey => (),
    "workflow-list" ListRuns => RunPage,
    "workflow-show" ShowRun => RunJournal,
    "workflow-change" ChangeRun => bool,
    "workflow-await" AwaitRun => Option<String>,
    "workflow-check" CheckWorkflows => Vec<Finding>,
    "workflow-resume" ResumeRun => RunResumed,
    "workflow-find" FindRuns => RunPage,
    "workflow-change-all" ChangeRuns => RunsChanged,
    "workflow-change-once" ChangeRunsOnce => RunsChanged,
    "workflow-count" CountRuns => Vec<(String, u64)>,
    "workflow-count-matching" CountMatching => Vec<RunCount>,
    "workflow-queues" ListQueues => Vec<QueueInfo>,
    "workflow-queue" OperateQueue => QueueInfo,
    "keys" ListKeys => KeysInfo,
    "add-key" AddKey => KeysInfo,
    "use-key" UseKey => KeysInfo,
    "retire-key" RetireKey => KeysInfo,
    "status" Status => NodeStatus,
    "risks" Risks => Vec<Risk>,
    "depart" Depart => Departed,
    "is-at" IsAt => bool,
}
