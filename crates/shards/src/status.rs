//! The store as one node sees it, for readiness and operators.

use std::time::Duration;

use netkernel::NodeId;

use crate::format::SplitStatus;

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
    /// The nodes that do not know the newest version, or hold an earlier one. They keep the version from
    /// rising, as do nodes with replicas that are down. Once it has risen they get no replicas.
    pub outdated: Vec<NodeId>,
    /// All shards, in the order of their numbers. After a split those may have gaps.
    pub shards: Vec<ShardStatus>,
    /// The pages of snapshots that the running members have received. It changes while a replica is being filled.
    pub pages_copied: u64,
    /// This node's files.
    pub disk: DiskStatus,
    /// This node's uploads. `None` if it has no archive.
    pub archive: Option<ArchiveStatus>,
    /// The store's problems.
    pub problems: Vec<Problem>,
}

/// The uploads of one node to the [archive](crate::Archive).
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct ArchiveStatus {
    /// How long ago all shards that it leads had archived all that a restore needs. It is 0 to 5 s if all is well.
    pub lag: Duration,
    /// The objects that it has uploaded since it opened its files.
    pub uploads: u64,
    /// Their size.
    pub uploaded_bytes: u64,
}

/// The files of one node.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct DiskStatus {
    /// The space that the sorted files take.
    pub used_bytes: u64,
    /// An estimate of the part of it that holds deleted rows, or is about to be freed.
    pub reusable_bytes: u64,
    /// How often the scrub has read all files since they were opened.
    pub scrub_passes: u64,
    /// The bytes that the scrub has verified since the files were opened.
    pub scrubbed_bytes: u64,
    /// How often this process has set damaged files aside.
    pub rebuilds: u64,
}

/// One shard.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ShardStatus {
    /// Its number.
    pub shard: u16,
    /// It owns one in `2^depth` of all keys.
    pub depth: u8,
    /// Whether it splits by itself, as the cluster or its data grows.
    pub grows: bool,
    /// Whether it was restored, and has not been [made writable](crate::Host::make_writable).
    pub is_read_only: bool,
    /// Its running split.
    pub split: Option<SplitStatus>,
    /// The node that leads it now, with a quorum.
    pub leader: Option<NodeId>,
    /// The Raft term of the last known leader.
    pub term: u64,
    /// Whether the leader accepts calls.
    pub is_serving: bool,
    /// Its stored keys.
    pub keys: u64,
    /// Its replicas, as last known.
    pub replicas: Vec<ReplicaStatus>,
    /// This node's role in it.
    pub here: Part,
}

/// One replica of a shard.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ReplicaStatus {
    /// Its node.
    pub node: NodeId,
    /// False for a learner, which is still catching up.
    pub is_voter: bool,
    /// How many entries it lags behind the leader. `None` if its node does not report it.
    pub behind: Option<u64>,
}

/// A node's role in a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Part {
    /// It has no replica, and is not due to get one.
    None,
    /// It is due to be a voter, and is not one yet or lags.
    CatchingUp,
    /// It is a voter that is up to date, or whose shard has no leader to compare with.
    Voter,
    /// It has a replica that is about to be deleted.
    Leaving,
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
    /// Other nodes have a [kind](crate::Application::kinds) that this one lacks.
    MissingKind {
        /// The kind.
        kind: String,
    },
    /// The last record of this node's journal was torn or damaged. These replicas do not vote until all other voters have answered.
    InDoubt {
        /// Their shards.
        shards: Vec<u16>,
    },
    /// This node's wall clock disagrees with those of the other members.
    WrongClock {
        /// How far it is ahead. Negative if it is behind.
        ahead_ms: i64,
    },
    /// The replicas of shards that this node leads have different rows, and no quorum of them agrees. Nothing was deleted.
    ReplicasDiffer {
        /// The shards.
        shards: Vec<u16>,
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
    /// These members run a release before 0.1.6, or hold a version of the store below 5. They count as cut off.
    OldMembers {
        /// The members.
        nodes: Vec<NodeId>,
    },
}
