//! The contract of a replicated state machine.

use std::io;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{BoxFuture, Entry, Membership, Payload, Position};

/// The state that a group replicates. It stores checkpoints on its own schedule.
pub trait StateMachine: Send + Sync + 'static {
    /// A handle on one stored state. The [`Transport`](crate::Transport) sends it to a lagging replica.
    type Snapshot: Send + 'static;

    /// How far the state in memory has got.
    fn applied(&self) -> Applied;

    /// Called for every committed entry, in order. The result is the proposer's reply.
    fn apply(&self, entry: &Entry) -> Bytes;

    /// The newest state that is on disk. A restart begins from it, and lagging replicas are sent it.
    fn stored(&self) -> BoxFuture<'_, io::Result<Option<Snapshot<Self::Snapshot>>>>;

    /// Replaces the state. The new state is on disk when this returns.
    fn install(&self, snapshot: Snapshot<Self::Snapshot>) -> BoxFuture<'_, io::Result<()>>;

    /// The state of the disk that the log and the checkpoints are on. It is called for every entry, and must not block.
    fn pressure(&self) -> Pressure {
        Pressure::default()
    }
}

/// How far a disk is behind. A disk that stays full must become stalled, because requests wait in memory until then.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Unwritten data has reached its limit. Proposals and the leader's entries wait.
    pub is_full: bool,
    /// A write has waited too long. The replica rejects other replicas, and its [`Host`](crate::Host) gives up leadership.
    pub is_stalled: bool,
}

/// The part of the log that a state reflects. A state machine stores it with each checkpoint.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The last entry that was applied.
    pub position: Option<Position>,
    /// The last membership that was applied.
    pub membership: Membership,
    /// The entry that holds that membership.
    pub membership_at: Option<Position>,
}

impl Applied {
    /// Records that `entry` was applied.
    pub fn advance(&mut self, entry: &Entry) {
        self.position = Some(entry.position);
        if let Payload::Membership(membership) = &entry.payload {
            self.membership = membership.clone();
            self.membership_at = Some(entry.position);
        }
    }
}

/// A whole state at one position of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot<D> {
    /// The entries that it reflects.
    pub applied: Applied,
    /// The state.
    pub data: D,
}
