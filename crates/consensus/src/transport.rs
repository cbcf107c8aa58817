//! The messages between replicas, and the contract of their transport.

use netcore::NodeId;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{BoxFuture, Entry, Outages, Position, ReplicaId, Snapshot, Vote};

/// Carries messages to the other replicas of one group. It may lose, delay and reorder them.
///
/// It must deliver a message only to the replica `to`, never to another replica on the same node.
pub trait Transport<D>: Send + Sync + 'static {
    /// Returns what the receiver's [`Replica::handle`](crate::Replica::handle) returned.
    ///
    /// The caller applies [`Config::request_timeout`](crate::Config::request_timeout). An append carries at most 3 MiB of
    /// commands, unless its only entry is larger.
    fn request(
        &self,
        to: ReplicaId,
        node: &NodeId,
        request: Request,
    ) -> BoxFuture<'_, Result<Response, Unreachable>>;

    /// Returns what the receiver's [`Replica::install`](crate::Replica::install) returned.
    ///
    /// No timeout is applied. The future is dropped when the sender stops leading.
    fn snapshot(
        &self,
        to: ReplicaId,
        node: &NodeId,
        vote: Vote,
        snapshot: Snapshot<D>,
    ) -> BoxFuture<'_, Result<Vote, Unreachable>>;

    /// Logs the nodes that do not answer. A replica calls this once, when it starts.
    fn outages(&self) -> Outages {
        Outages::new("a Raft group")
    }
}

/// No response came from a replica. It may have received the message. A leader retries with backoff.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
#[error("the replica is unreachable")]
pub struct Unreachable;

/// A message from one replica to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Replicates entries. Without entries it is a heartbeat.
    Append {
        /// The leader's vote.
        vote: Vote,
        /// The entry before the first of `entries`.
        previous: Option<Position>,
        /// Consecutive entries.
        entries: Vec<Entry>,
        /// The last entry that the leader knows to be committed.
        committed: Option<Position>,
    },
    /// Asks for a vote.
    Vote {
        /// The candidate's vote.
        vote: Vote,
        /// The candidate's last entry.
        last: Option<Position>,
        /// Whether the leader asked for this election. If so, voters disregard its lease.
        hand_over: bool,
    },
    /// Asks whether a vote would be granted. It changes nothing on the receiver.
    PreVote {
        /// The vote that the sender would ask for.
        vote: Vote,
        /// The sender's last entry.
        last: Option<Position>,
    },
    /// Ends the leader's lease, and makes one voter campaign at once.
    HandOver {
        /// The leader's vote.
        vote: Vote,
        /// The successor.
        to: ReplicaId,
        /// The entry that the successor must have first.
        last: Option<Position>,
    },
}

/// The answer to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The entries are on disk.
    Appended,
    /// The receiver lacks the entry `previous`.
    Conflict,
    /// The receiver has accepted a higher vote, so the sender is no longer the leader.
    Higher(Vote),
    /// Answers a vote or a pre-vote.
    Voted {
        /// The receiver's vote.
        vote: Vote,
        /// Whether it supports the candidate.
        granted: bool,
        /// The receiver's last entry.
        last: Option<Position>,
    },
    /// The receiver has seen the hand-over. The leader learns its outcome from the election.
    HandedOver,
}
