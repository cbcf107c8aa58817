//! The voters, leader, holders and waiters.

use std::num::NonZeroU32;

use netcore::NodeId;
use serde::{Deserialize, Serialize};

/// The locks of a cluster, as their leader knows them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// The current leader.
    pub leader: NodeId,
    /// The voters, ordered by node.
    pub voters: Vec<VoterStatus>,
    /// Processes with a session.
    pub sessions: u64,
    /// The highest token that was ever granted.
    pub last_token: u64,
    /// The names that are held or waited for, in order: 500 at most.
    pub names: Vec<NameStatus>,
    /// The total number of such names.
    pub names_total: u64,
}

/// A voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct VoterStatus {
    /// Its node.
    pub node: NodeId,
    /// Its lag in log entries. `None` if it does not answer, or is still catching up after a disk loss.
    pub behind: Option<u64>,
}

/// A name that is held or waited for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NameStatus {
    /// The name.
    pub name: String,
    /// The number of slots, if it is a semaphore.
    pub slots: Option<NonZeroU32>,
    /// The holders, in token order: at most 10, or 5,000 if only this name was requested.
    pub holders: Vec<HolderStatus>,
    /// The total number of holders.
    pub holders_total: u64,
    /// The waiters, in queue order, with the same limit.
    pub waiting: Vec<WaiterStatus>,
    /// The total number of waiters.
    pub waiting_total: u64,
}

/// A holder of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct HolderStatus {
    /// Its process's node.
    pub node: NodeId,
    /// `read`, `write` or `slot`.
    pub mode: String,
    /// Its fencing token.
    pub token: u64,
}

/// A waiter for a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct WaiterStatus {
    /// Its process's node.
    pub node: NodeId,
    /// `read`, `write` or `slot`.
    pub mode: String,
}
