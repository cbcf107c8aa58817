//! The control protocol between an operator and a node.
//!
//! A request consists of a version, a command's name and its arguments. Commands are identified by name, so that an
//! older node can report which it lacks. Arguments and answers are postcard, and their structs may gain fields (see
//! [`growing`]). A command whose meaning changes gets a new name. A new version is only for requests that older nodes
//! would misread.
//!
//! [`growing`]: crate::growing

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::activity::{Activity, ActivityReport};
use crate::bench::{Bench, Measurement, Stand};
use crate::calls::{Call, CallKey, Cast, MessageInfo, Messages};
use crate::drain::{Depart, Departed};
use crate::durable::{
    BackUpStore, BackupPart, DiscardFailing, InspectKey, LostShard, RecoverStore, Shards, StoreInfo,
    StoredKey,
};
use crate::failure::Failure;
use crate::forward::Pass;
use crate::group_list::{GroupInfo, ListGroups};
use crate::growing::growing;
use crate::keyed::{Active, ActiveKey, KeyState, KindInfo, Kinds};
use crate::large_answers::Part;
use crate::live::{Follow, Followed, Watch, Watched};
use crate::locks::{Locks, LocksInfo, RecoverLocks, ReleaseLock, ReplaceVoter, SetVoters};
use crate::metrics::Metric;
use crate::observe::{Observation, Observe};
use crate::risk::{Risk, Risks};
use crate::rotation::{AddKey, KeysInfo, ListKeys, RetireKey, UseKey};
use crate::status::{NodeStatus, Status};
use crate::table_admin::{AlterTable, TableAltered};
use crate::table_bulk::{ClearTable, DumpTable, LoadTable, TableLoaded, TablePage, UploadValue};
use crate::table_requests::{Table, TableAnswer, TableInfo, Tables};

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

/// A node's id and address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct NodeInfo {
    /// Its id.
    pub id: String,
    /// Its advertised host.
    pub host: String,
    /// Its advertised port.
    pub port: u16,
}

/// The queried node has applied a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Done {
    /// Whether every reachable member has acknowledged it. `None` if the command did not wait for that.
    pub propagated: Option<bool>,
}

/// The whole ring.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Inspect {
    /// Whether to list every point.
    pub points: bool,
}

/// A description of a ring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Inspection {
    /// The ring's name; `None` when the node is in none.
    pub ring: Option<String>,
    /// The weight of a node that was given none.
    pub default_weight: u32,
    /// How many nodes a call by key tries, including the owner. Each table has a [replication factor](crate::TableInfo) of its own.
    pub replicas: u32,
    /// The members with their part of the ring, ordered by id.
    pub members: Vec<InspectedMember>,
    /// Every point in ascending order with the index of its member; empty unless asked for.
    pub points: Vec<(u64, u32)>,
    /// The ring's fingerprint, 64 hexadecimal digits: equal on nodes that place keys identically.
    pub fingerprint: String,
}

/// A member and its part of the ring.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct InspectedMember {
    /// The member.
    pub node: NodeInfo,
    /// How many points it has.
    pub weight: u32,
    /// The fraction of all keys that it owns, from 0 to 1.
    pub ownership: f64,
    /// Whether it is the queried node, or has a session with that node.
    pub connected: bool,
    /// Whether it was inserted but has not been heard from, so that it has no points yet.
    pub joining: bool,
    /// `alive`, `suspect` or `down`, as the queried node sees it; `unknown` until it is first heard from.
    pub liveness: String,
}

/// Every member's address.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Nodes {}

/// One member's address.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Get {
    /// The member's id.
    pub id: String,
}

/// Whether a node is a member.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Has {
    /// The node's id.
    pub id: String,
}

/// One member's weight.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Weight {
    /// The member's id.
    pub id: String,
}

/// Every member's weight.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Weights {}

/// Whether the node answers.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Ping {}

/// Whether the node is ready for traffic.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Ready {}

/// A node's readiness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Readiness {
    /// The obstacle and its fix; `None` if the node is ready.
    pub obstacle: Option<String>,
}

/// Joins a ring; the node must be in none.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Join {
    /// The ring's name.
    pub ring: String,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Meets another node: the two merge their membership.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Meet {
    /// The expected id of the node. Empty accepts any id.
    pub id: String,
    /// Its host.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Leaves the ring.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Leave {
    /// Leave at once, even if data is lost.
    pub force: bool,
}

/// Adds members.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Insert {
    /// The nodes to add.
    pub nodes: Vec<NodeInfo>,
    /// Their weight; the default if `None`.
    pub weight: Option<u32>,
    /// Skips the queue of operations.
    pub force: bool,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Changes a member's weight.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Update {
    /// The member's id.
    pub id: String,
    /// The new weight; the default if `None`.
    pub weight: Option<u32>,
    /// Accepted for compatibility with the node.js library. An update never queues, so it has no effect.
    pub force: bool,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Removes members.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Remove {
    /// Their ids.
    pub ids: Vec<String>,
    /// Removes even the last replica of some data, or a quorum. It also skips the queue of operations.
    pub force: bool,
    /// How long to wait until every reachable member has acknowledged the change, in milliseconds.
    pub wait_ms: Option<u64>,
}

/// Lists every member with its details.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Members {}

/// The details of a member.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct MemberInfo {
    /// Its id and address.
    pub node: NodeInfo,
    /// `joining`, `member` or `draining`.
    pub status: String,
    /// Whether it is the queried node, or has a session with that node.
    pub connected: bool,
    /// Identifies the node's run.
    pub incarnation: u64,
    /// How many points it has.
    pub weight: u32,
    /// The zone it is in, if one was given.
    pub zone: Option<String>,
    /// Its protocol version.
    pub version: u16,
    /// The last round trip measured, in microseconds.
    pub round_trip_us: Option<u64>,
    /// Its operator-defined tags.
    pub tags: BTreeMap<String, String>,
    /// `alive`, `suspect` or `down`, as the queried node sees it; `unknown` until it is first heard from.
    pub liveness: String,
}

/// Finds a key's replicas.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Owner {
    /// The key.
    pub key: Vec<u8>,
    /// How many nodes to list, the owner first.
    pub replicas: u32,
}

/// The gen_servers on the node.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Servers {}

/// The details of a gen_server.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ServerInfo {
    /// Its name.
    pub name: String,
    /// Messages in its mailbox.
    pub mailbox: u64,
    /// Messages it has handled.
    pub handled: u64,
    /// How long it has run, in milliseconds.
    pub uptime_ms: u64,
}

/// The node itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Info {}

/// A node's report on itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct NodeReport {
    /// Its id and address.
    pub node: NodeInfo,
    /// Identifies this run of the node.
    pub incarnation: u64,
    /// Its release of clusterluck.
    pub release: String,
    /// The name of its ring, if it is in one.
    pub ring: Option<String>,
    /// How many members the ring has.
    pub members: u64,
    /// How long it has run, in milliseconds.
    pub uptime_ms: u64,
    /// Its links, ordered by the peer's id.
    pub links: Vec<LinkInfo>,
}

/// One link of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LinkInfo {
    /// The peer's id.
    pub id: String,
    /// Whether a session is up.
    pub connected: bool,
    /// The last round trip measured, in microseconds.
    pub round_trip_us: Option<u64>,
    /// Messages waiting to be sent.
    pub queued_messages: u64,
    /// Bytes waiting to be sent.
    pub queued_bytes: u64,
    /// Messages sent.
    pub sent: u64,
    /// Messages received.
    pub received: u64,
    /// Messages dropped.
    pub dropped: u64,
    /// Sessions established.
    pub sessions: u64,
    /// The peer's declared role: `node` or `client`; unknown before its first session.
    pub role: Option<String>,
}

/// The node's metrics.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Metrics {}

growing!(
    NodeInfo,
    Done,
    Inspect,
    Inspection,
    InspectedMember,
    Nodes,
    Get,
    Has,
    Weight,
    Weights,
    Ping,
    Ready,
    Readiness,
    Join,
    Meet,
    Leave,
    Insert,
    Update,
    Remove,
    Members,
    MemberInfo,
    Owner,
    Servers,
    ServerInfo,
    Info,
    NodeReport,
    LinkInfo,
    Metrics,
);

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
    "leave" Leave => Done,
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
    "durable-backup" BackUpStore => BackupPart,
    "durable-recover" RecoverStore => Vec<LostShard>,
    "keys" ListKeys => KeysInfo,
    "add-key" AddKey => KeysInfo,
    "use-key" UseKey => KeysInfo,
    "retire-key" RetireKey => KeysInfo,
    "status" Status => NodeStatus,
    "risks" Risks => Vec<Risk>,
    "depart" Depart => Departed,
}
