//! The store's status, for operators.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use netkernel::NodeId;
use serde::{Deserialize, Serialize};
use shards::{ArchiveStatus, DiskStatus, ShardStatus};

use crate::catalog::StreamInfo;

/// The store, as one node sees it. Its data about other nodes is up to half a second old.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Status {
    /// The store's id. `None` while this node knows no store.
    pub store: Option<u64>,
    /// The replication factor.
    pub copies: u8,
    /// The version of the store that this node's files have. 0 while this node knows no store.
    pub version: u32,
    /// The nodes that run an earlier release, or hold the version. They keep the version from rising, as do nodes with replicas that
    /// are down. Once it has risen they get no replicas.
    pub outdated: Vec<NodeId>,
    /// All shards, in order.
    pub shards: Vec<ShardStatus>,
    /// The pages of snapshots that the running members have received. It changes while a replica is being filled.
    pub pages_copied: u64,
    /// This node's files.
    pub disk: DiskStatus,
    /// This node's uploads. `None` if it has no archive.
    pub archive: Option<ArchiveStatus>,
    /// The store's problems.
    pub problems: Vec<Problem>,
    /// This node's counters since it started.
    pub counts: Counts,
    /// The streams, on the shards that this node leads.
    pub streams: Vec<StreamInfo>,
}

/// A problem of the store on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Problem {
    /// The files cannot be used. The node keeps trying to reopen them.
    Disk {
        /// The cause.
        reason: String,
    },
    /// A file is damaged or missing, so this node keeps no replicas now. It sets its files aside and is rebuilt as soon as every
    /// shard has a quorum without it. Until then they are unchanged, and may hold the only replica of some writes.
    Damaged {
        /// The file and its fault.
        reason: String,
        /// Why the rebuild has to wait. Start the missing members. If their files are lost too, recover the store on a healthy
        /// member, or restore a backup.
        obstacle: Option<String>,
    },
    /// The volume will soon be full, or has no room for a merge or a snapshot.
    DiskLow {
        /// Its free space.
        available_bytes: u64,
    },
    /// The volume is nearly full. A shard whose quorum needs this node rejects writes that add data. Reads and deletes work.
    DiskFull {
        /// Its free space.
        available_bytes: u64,
    },
    /// A write has waited for the disk for seconds. The node hands over its shards, and takes no part until the disk answers.
    StalledDisk,
    /// The folder was rolled back: other nodes remember a later state. The node does not participate until the folder is deleted.
    RestoredFolder,
    /// No member that this node has heard from has a store.
    NotFounded {
        /// The reason for the delay.
        reason: String,
        /// Whether this node may have lost one: it is alone, a seed is silent, or its archive is not known to be empty.
        may_exist: bool,
    },
    /// This node has no store, and a member that may have one does not answer. This node may have lost its replicas.
    StoreUnknown {
        /// That member.
        node: NodeId,
    },
    /// These nodes belong to another store. Two stores never merge.
    OtherStore {
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// Other nodes run a kind that this one lacks, so it leads a shard only if no replica that has all kinds can. That kind's keys then fail.
    MissingKind {
        /// The kind.
        kind: String,
    },
    /// A reminder or message keeps failing on a shard that this node leads.
    Failing(Failing),
    /// A turn has run for more than five seconds on a shard that this node leads. Its key handles nothing else meanwhile.
    Stuck {
        /// The key, with its kind.
        key: String,
        /// For how long.
        running: Duration,
    },
    /// A shard that this node leads rejects the turns that send to a key, because its [inbox](crate::Kind::inbox) is full.
    FullInbox {
        /// The key, with its kind.
        key: String,
    },
    /// The last record of this node's journal was torn or damaged. These replicas do not vote until all other voters have answered.
    InDoubt {
        /// Their shards.
        shards: Vec<u16>,
    },
    /// This node's wall clock disagrees with those of the other members. Reminders follow the majority, or wait if there is none.
    WrongClock {
        /// How far it is ahead. Negative if it is behind.
        ahead_ms: i64,
    },
    /// The replicas of shards that this node leads have different rows, and no quorum of them agrees. Nothing was deleted.
    ReplicasDiffer {
        /// The shards.
        shards: Vec<u16>,
    },
    /// A key of a shard that this node leads has a state or row that this build cannot read. It is unchanged.
    Unreadable {
        /// The key, with its kind.
        key: String,
        /// What does not fit.
        reason: String,
    },
    /// An index cannot be completed on a shard that this node leads, so its queries fail. Calls go on.
    IndexFailing {
        /// The kind.
        kind: String,
        /// The index.
        index: String,
        /// The key that cannot be indexed, with its kind.
        key: String,
        /// Why not.
        reason: String,
    },
    /// A consumer has made no progress for 30 seconds on shards that this node leads, or has [stopped at a gap](crate::Feed::consumer).
    ConsumerStalled {
        /// The stream.
        stream: String,
        /// The consumer.
        consumer: String,
        /// The events of those shards that wait for it.
        lag: u64,
        /// Its last error, or what else is known.
        reason: String,
    },
    /// A shard that this node leads refuses the turns that emit to a stream, because its consumers are too far behind.
    StreamFull {
        /// The stream.
        stream: String,
    },
    /// A transaction has locked a key of a shard that this node leads for more than five seconds. The key handles nothing meanwhile.
    Locked {
        /// The key, with its kind.
        key: String,
        /// A random id, which all keys of the transaction share.
        transaction: u64,
        /// The shard that decides the transaction.
        home: u16,
        /// For how long, under this leader.
        locked: Duration,
        /// Whether only the home can free it. That needs its quorum.
        is_prepared: bool,
        /// Whether a forced recovery may have lost the decision. Only [an operator](crate::Durable::resolve_prepared) can free it.
        is_orphaned: bool,
    },
    /// The archive is not found, does not get all writes, has a damaged object, or is not merged and pruned.
    /// The store goes on, and the node keeps trying.
    ArchiveFailing {
        /// The shard and the cause.
        reason: String,
    },
    /// The archive cannot restore some times. The leader of shard 0 reports the latest gap, until it is older than the history.
    ArchiveGap {
        /// Which, as in "a time after 2026-01-31T09:00:00.000Z".
        times: String,
        /// Whether it lasts until now.
        is_open: bool,
    },
    /// Members have met, and not exactly one of them is the founder, or the founder expects more. No store is founded until that changes.
    NoFounder {
        /// The founders that their settings name.
        reason: String,
    },
    /// What follows from [`OtherStore`](Self::OtherStore). It lasts until those nodes have given up their store or are removed.
    TwoStores {
        /// The other store's nodes, and which store is the new one.
        reason: String,
        /// What an operator has to do.
        remedy: String,
        /// Whether this node rejects calls, and runs nothing on its shards. Its data is unchanged.
        rejects_calls: bool,
    },
    /// A reminder, or the first message of an inbox, has been due for more than 30 seconds on a shard that this node leads. Its turn
    /// has not begun, or has not ended.
    Overdue {
        /// The key, with its kind.
        key: String,
        /// The reminder's name. `None` for a message.
        reminder: Option<String>,
        /// For how long this leader has seen it due.
        waiting: Duration,
    },
    /// A shard that this node leads has had more to delete than one commit takes, for over 30 seconds. It accepts about half as many
    /// new rows of that sort as it deletes.
    CleanUpBehind {
        /// The shard.
        shard: u16,
        /// Which, as in "expired receipts and keys".
        rows: String,
        /// For how long, under this leader.
        behind: Duration,
    },
    /// These members run a release before 0.1.6, or hold a version of the store below 5. They count as cut off until they are upgraded.
    OldMembers {
        /// The members.
        nodes: Vec<NodeId>,
    },
    /// This node's build would lose or hide stored data. It runs none of its kinds, and leads no shard that another node can.
    Refused {
        /// Each change, with the line that fixes it.
        reason: String,
    },
    /// This node has yet to compare its types with those of the store, and runs none of its kinds until then.
    Unchecked {
        /// What it waits for.
        reason: String,
    },
}

impl Status {
    /// Adds a problem of a stream, which several shards may have.
    pub(crate) fn add_once(&mut self, new: Problem) {
        for known in &mut self.problems {
            match (known, &new) {
                (
                    Problem::ConsumerStalled { stream, consumer, lag, .. },
                    Problem::ConsumerStalled { stream: same, consumer: name, lag: more, .. },
                ) if stream == same && consumer == name => return *lag = lag.saturating_add(*more),
                (known, new) if known == new => return,
                _ => {}
            }
        }
        self.problems.push(new);
    }

    pub(crate) fn new(status: shards::Status, counts: Counts) -> Self {
        let shards::Status {
            store,
            copies,
            version,
            outdated,
            shards,
            pages_copied,
            disk,
            archive,
            problems,
            ..
        } = status;
        let problem = |problem| match problem {
            shards::Problem::Disk { reason } => Some(Problem::Disk { reason }),
            shards::Problem::Damaged { reason, obstacle } => Some(Problem::Damaged { reason, obstacle }),
            shards::Problem::DiskLow { available_bytes } => Some(Problem::DiskLow { available_bytes }),
            shards::Problem::DiskFull { available_bytes } => Some(Problem::DiskFull { available_bytes }),
            shards::Problem::StalledDisk => Some(Problem::StalledDisk),
            shards::Problem::RestoredFolder => Some(Problem::RestoredFolder),
            shards::Problem::NotFounded { reason, may_exist } => {
                Some(Problem::NotFounded { reason, may_exist })
            }
            shards::Problem::StoreUnknown { node } => Some(Problem::StoreUnknown { node }),
            shards::Problem::OtherStore { nodes } => Some(Problem::OtherStore { nodes }),
            shards::Problem::OldMembers { nodes } => Some(Problem::OldMembers { nodes }),
            shards::Problem::NoFounder { reason } => Some(Problem::NoFounder { reason }),
            shards::Problem::TwoStores { reason, remedy, rejects_calls } => {
                Some(Problem::TwoStores { reason, remedy, rejects_calls })
            }
            shards::Problem::MissingKind { kind } => Some(Problem::MissingKind { kind }),
            shards::Problem::InDoubt { shards } => Some(Problem::InDoubt { shards }),
            shards::Problem::ReplicasDiffer { shards } => Some(Problem::ReplicasDiffer { shards }),
            shards::Problem::WrongClock { ahead_ms } => Some(Problem::WrongClock { ahead_ms }),
            shards::Problem::ArchiveFailing { reason } => Some(Problem::ArchiveFailing { reason }),
            shards::Problem::ArchiveGap { times, is_open } => Some(Problem::ArchiveGap { times, is_open }),
            _ => None,
        };
        let problems = problems.into_iter().filter_map(problem).collect();
        Self {
            store,
            copies,
            version,
            outdated,
            shards,
            pages_copied,
            disk,
            archive,
            problems,
            counts,
            streams: Vec::new(),
        }
    }
}

/// A reminder or message whose last turn has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Failing {
    /// Its key, with the kind.
    pub key: String,
    /// The reminder's name. `None` for a message.
    pub reminder: Option<String>,
    /// How often it has failed.
    pub failures: u32,
    /// The last error.
    pub error: String,
    /// Whether it is [set aside](crate::Retry::set_aside_after), and no longer retried.
    pub is_set_aside: bool,
}

/// A reminder or message that is due, from [`Store::due_items`](crate::Store::due_items). It does not equal its next run or retry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueItem {
    /// Its key, with the kind.
    pub key: String,
    /// The reminder's name. `None` for a message.
    pub reminder: Option<String>,
    /// Its row in the index of due times.
    pub(crate) index: Bytes,
}

/// The counters of one node.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct Counts {
    /// Turns of its servers, including those of `init`.
    pub turns: u64,
    /// Turns that were rolled back.
    pub failed_turns: u64,
    /// Messages to groups that were dropped because too many waited.
    pub dropped_publications: u64,
    /// Keys in memory now.
    pub active_keys: u64,
    /// The size of the outboxes of the shards that it leads now.
    pub outbox_bytes: u64,
    /// Keys that transactions have locked now.
    pub locked_keys: u64,
    /// The longest time for which one of the shards that it leads has now been behind with its deletions. It is near zero while all keep pace.
    pub clean_up_backlog: Duration,
    /// The deleted collections and ranges of logs that still have rows, up to about 8,000 for each shard that it leads.
    pub garbage_collections: u64,
    /// The entries that its present leaders have written to their logs.
    pub log_entries: u64,
    /// The rows in those entries.
    pub log_rows: u64,
    /// The size of those entries.
    pub log_bytes: u64,
}

/// The stored data of one key, from [`DurableAddr::inspect`](crate::DurableAddr::inspect).
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Inspected {
    /// The key's shard.
    pub shard: u16,
    /// The shard's leader.
    pub leader: NodeId,
    /// `None` if the key has never changed, or was deleted.
    pub state: Option<StoredState>,
    /// Its reminders, and then the first of the messages that wait for it.
    pub pending: Vec<Pending>,
    /// The collections in its state.
    #[serde(skip)]
    pub collections: Vec<Collection>,
}

/// A [`Map`](crate::Map) or [`Log`](crate::Log) in the state of a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Collection {
    /// The path of its field, for [`Durable::rows`](crate::Durable::rows).
    pub field: String,
    /// Otherwise it is a map.
    pub is_log: bool,
    /// The number of its entries.
    pub len: u64,
    /// The number of a log's oldest entry. 0 for a map.
    pub first: u64,
}

/// The state of a key.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct StoredState {
    /// The tag of the type in which it is shown. That is the current one, if the leader can convert it.
    pub tag: String,
    /// The version of that type.
    pub version: u16,
    /// Its encoded size.
    pub bytes: usize,
    /// `None` if it is too large, or if it has no field names and the leader cannot read it.
    pub json: Option<String>,
}

/// A reminder, or a message that waits.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Pending {
    /// The reminder's name. `None` for a message.
    pub reminder: Option<String>,
    /// The tag of the message.
    pub message: String,
    /// When it is due, or is retried. `None` for a message that has not failed, for an item that is set aside, and for a
    /// reminder that [waits for the loss of its server](crate::DurableCx::remind_after_loss).
    pub due: Option<SystemTime>,
    /// Whether it has a schedule.
    pub is_repeating: bool,
    /// How often its turn has failed.
    pub failures: u32,
    /// Why it failed last.
    pub last_error: Option<String>,
    /// Whether it is [set aside](crate::Retry::set_aside_after), and no longer retried.
    #[serde(skip)]
    pub is_set_aside: bool,
    /// The message. `None` if it is too large, or was stored without field names.
    #[serde(skip)]
    pub json: Option<String>,
}

/// How many problems of one kind each shard reports. That is enough for an operator to find the cause.
pub(crate) const REPORTED_MAX: usize = 8;
