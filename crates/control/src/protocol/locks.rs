//! Commands for locks.

use serde::{Deserialize, Serialize};

use super::growing::growing;

/// Lists lock voters, holders and waiters.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Locks {
    /// Restricts the answer to this name, with all its holders.
    pub name: Option<String>,
}

/// The locks of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LocksInfo {
    /// The voter that leads.
    pub leader: String,
    /// All voters, ordered by id.
    pub voters: Vec<VoterInfo>,
    /// Processes that may hold locks.
    pub sessions: u64,
    /// The highest token that was ever granted.
    pub last_token: u64,
    /// The names that are held or waited for, in order: 500 at most.
    pub names: Vec<LockInfo>,
    /// The total number of such names.
    pub names_total: u64,
}

/// A voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct VoterInfo {
    /// Its node's id.
    pub id: String,
    /// Its lag in log entries. `None` if it does not answer, or is still catching up after a disk loss.
    pub behind: Option<u64>,
}

/// A name that is held or waited for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LockInfo {
    /// The name.
    pub name: String,
    /// How many slots it has, if it is a semaphore.
    pub slots: Option<u32>,
    /// The holders, ordered by their tokens: 10 at most, or 5,000 if only this name was requested.
    pub holders: Vec<LockHolderInfo>,
    /// The total number of holders.
    pub holders_total: u64,
    /// The waiters in queue order, with the same limit.
    pub waiting: Vec<LockWaiterInfo>,
    /// The total number of waiters.
    pub waiting_total: u64,
}

/// A holder of a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LockHolderInfo {
    /// The id of the node where its process runs.
    pub id: String,
    /// `read`, `write` or `slot`.
    pub mode: String,
    /// Its fencing token.
    pub token: u64,
}

/// A waiter for a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct LockWaiterInfo {
    /// The id of the node where its process runs.
    pub id: String,
    /// `read`, `write` or `slot`.
    pub mode: String,
}

/// Forcibly releases a lock.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReleaseLock {
    /// Its name.
    pub name: String,
    /// The token of the holder.
    pub token: u64,
}

/// Replaces a voter.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReplaceVoter {
    /// The id of the current voter.
    pub old: String,
    /// The id of its replacement.
    pub new: String,
}

/// Makes exactly these members the voters, while locks stay held.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct SetVoters {
    /// The ids of one, three or five members.
    pub voters: Vec<String>,
}

/// Founds a new group of voters after the loss of a quorum. The answer is a token above all earlier ones.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct RecoverLocks {
    /// The ids of one, three or five members.
    pub voters: Vec<String>,
    /// A token that is known to be in use, or 0. Voters that have a quorum are recovered only if their tokens are below it.
    pub above: u64,
}

growing!(SetVoters, RecoverLocks);
growing!(Locks, LocksInfo, VoterInfo, LockInfo, LockHolderInfo, LockWaiterInfo, ReleaseLock, ReplaceVoter);
