//! Errors, by operation.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::time::Duration;

use netcore::{NameError, NodeId};
use thiserror::Error;

use crate::proto::Kind;

/// Why no session was opened. A voter that was started keeps running, so that the others can find it. Retry the open.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The lease is too short to renew, or so long that a dead process would block its locks.
    #[error("a lease of {lease:?} is outside the range of 1 s to 1 h: 10 s suits most uses")]
    Lease {
        /// The requested lease.
        lease: Duration,
    },
    /// Another node was started with other voters, or the voters have changed.
    #[error(
        "`{node}` has the voters {}, and this node was given {}: name the same on every node",
        names(voters),
        names(given)
    )]
    OtherVoters {
        /// The node that reported it.
        node: NodeId,
        /// Its voters.
        voters: BTreeSet<NodeId>,
        /// The voters configured here.
        given: BTreeSet<NodeId>,
    },
    /// This voter cannot open its file.
    #[error("cannot open {path}: {source}; check the disk, and that no other node uses this data directory")]
    Disk {
        /// The file.
        path: String,
        /// The cause.
        source: io::Error,
    },
    /// The state is too large for another session.
    #[error("the voters have no capacity for another session: release unused locks")]
    Full,
    /// No quorum of the voters answered.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// This voter's file failed verification. None of it was used, and this node does not vote.
    #[error(
        "{path} is damaged ({reason}): move it away and restart this node, and the other voters send it their log; without a quorum of intact voters, then run `clusterluck locks --recover --voters <voters>`"
    )]
    Damaged {
        /// The file.
        path: String,
        /// The verification error.
        reason: String,
    },
    /// This node would be a voter, has no data directory, and does not allow a voter in memory. No voter was started.
    #[error(
        "a lock voter needs a data directory: set `data_dir` or `--data-dir`; if its fencing tokens may begin again after a restart, set `in_memory` or `--in-memory`"
    )]
    NoDataDir,
}

/// Why a lock was not granted.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum LockError {
    /// The name is invalid.
    #[error("invalid lock name: {0}")]
    Name(#[from] NameError),
    /// Others hold the lock. The request was withdrawn.
    #[error("{}: `clusterluck locks {name}` shows the holders", held(name, *within))]
    Held {
        /// Its name.
        name: String,
        /// The time waited. Zero for a request made [at once](crate::Acquire::at_once).
        within: Duration,
    },
    /// The name is in use as another kind of lock.
    #[error("`{name}` is in use as {kind}: request the same kind everywhere, or use another name")]
    InUseAs {
        /// The name.
        name: String,
        /// Its current kind.
        kind: Kind,
    },
    /// The state is too large for another request.
    #[error("the voters have no capacity for more locks: over 30,000 holders and waiters exist")]
    Full,
    /// No quorum of the voters answered. The request was withdrawn.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a lock was not released by this call.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock was already lost: its session ended, or an operator released it. Others may have held it since.
    #[error(
        "`{name}` was lost before it was released: another holder may have acquired it after token {token}"
    )]
    Lost {
        /// Its name.
        name: String,
        /// Its token.
        token: u64,
    },
    /// The token is not one of the lock's holders.
    #[error("token {token} does not hold `{name}`: `clusterluck locks {name}` shows the holders")]
    NotHeld {
        /// The lock's name.
        name: String,
        /// The token given.
        token: u64,
    },
    /// The name is invalid.
    #[error("invalid lock name: {0}")]
    Name(#[from] NameError),
    /// No quorum of the voters answered. This node keeps retrying. At the latest, the lock is freed when its session ends.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a voter was not replaced.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ReplaceError {
    /// The node to replace is not a voter.
    #[error("`{old}` does not vote: the voters are {}", names(voters))]
    NoVoter {
        /// That node.
        old: NodeId,
        /// The voters.
        voters: BTreeSet<NodeId>,
    },
    /// The voters rejected the change.
    #[error("the voters are unchanged: {why}")]
    Refused {
        /// The reason.
        why: String,
    },
    /// No quorum of the voters answered. The voters may have been changed.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    /// Another change is in progress. It continues.
    #[error("a change to the voters {} is in progress: retry when it has finished", names(target))]
    InProgress {
        /// The voters after that change.
        target: BTreeSet<NodeId>,
    },
}

/// Why the voters were not changed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum SetVotersError {
    /// Another change is in progress. It continues.
    #[error("a change to the voters {} is in progress: retry when it has finished", names(target))]
    InProgress {
        /// The voters after that change.
        target: BTreeSet<NodeId>,
    },
    /// One of the named nodes is not ready to vote. The voters are unchanged.
    #[error("the voters are unchanged, because `{node}` cannot vote: {why}")]
    CannotVote {
        /// The node.
        node: NodeId,
        /// The reason.
        why: String,
    },
    /// No leader has answered. The voters may have been changed, and it is safe to retry.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why the locks were not recovered. Only after [`Interrupted`](Self::Interrupted) has anything changed.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RecoverError {
    /// The voters need no recovery, which would take every lock from its holder.
    #[error(
        "a quorum of the voters {} is alive, so there is nothing to recover: to change them, use `clusterluck locks --voters` without `--recover`",
        names(voters)
    )]
    QuorumAlive {
        /// The present voters.
        voters: BTreeSet<NodeId>,
    },
    /// A member has not reported its state. It might be part of a quorum that still works.
    #[error(
        "`{node}` has not reported its state ({why}): start it with its locks open, or remove it from the ring if it is permanently lost"
    )]
    Absent {
        /// The member.
        node: NodeId,
        /// The reason.
        why: String,
    },
    /// One of the named nodes is not ready to vote.
    #[error("`{node}` cannot vote: {why}")]
    CannotVote {
        /// The node.
        node: NodeId,
        /// The reason.
        why: String,
    },
    /// The new tokens would leave no room for later grants.
    #[error(
        "tokens cannot continue at {token}, which is above 2^62: check the token that you gave, and this node's clock"
    )]
    TokenTooHigh {
        /// The token at which they would have to continue.
        token: u64,
    },
    /// The recovery started but did not finish. The old voters may be unable to grant locks.
    #[error("the recovery was interrupted ({why}): run it again")]
    Interrupted {
        /// The reason.
        why: String,
    },
}

/// No quorum of the voters answered in time.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("no leader of the voters has answered within {within:?}: {why}")]
#[non_exhaustive]
pub struct Unavailable {
    /// The timeout.
    pub within: Duration,
    /// Each voter's answer, or why it did not answer.
    pub why: String,
}

fn held(name: &str, within: Duration) -> String {
    if within.is_zero() {
        return format!("`{name}` is already held");
    }
    format!("`{name}` was still held after {within:?}")
}

/// Formats node ids as `ash, birch, cedar`.
pub(crate) fn names(nodes: &BTreeSet<NodeId>) -> impl fmt::Display {
    let nodes: Vec<&str> = nodes.iter().map(NodeId::as_str).collect();
    nodes.join(", ")
}
