//! What an operator sees of locks, and does about them.

use serde::{Deserialize, Serialize};

use crate::growing::growing;

/// Lists lock voters, holders and waiters.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Locks {
    /// One name alone, with all its holders.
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
    /// How many there are.
    pub names_total: u64,
}

/// A voter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct VoterInfo {
    /// Its node's id.
    pub id: String,
    /// How many entries of the log it lacks; `None` while it does not answer, or has lost its disk and
    /// is yet to be sent all.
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
    /// The holders, ordered by their tokens: 10 at most, or 5,000 if this name alone was asked for.
    pub holders: Vec<LockHolderInfo>,
    /// How many there are.
    pub holders_total: u64,
    /// The waiters in queue order, with the same limit.
    pub waiting: Vec<LockWaiterInfo>,
    /// How many there are.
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

/// Releases somebody's lock.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReleaseLock {
    /// Its name.
    pub name: String,
    /// The token of the holder.
    pub token: u64,
}

/// Puts one voter in the place of another.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct ReplaceVoter {
    /// The id of the one that votes.
    pub old: String,
    /// The id of the one that is to.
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
