//! Why a call on a replica failed.

use std::fmt;

use thiserror::Error;

use crate::ReplicaId;

/// Why a call on a [`Replica`](crate::Replica) failed, and what happened to the log.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum Error {
    /// The replica does not lead in that term, or is handing over. Nothing was appended.
    #[error("this replica is not the leader")]
    NotLeader {
        /// The leader, if this replica knows another one.
        leader: Option<ReplicaId>,
    },
    /// The entry was appended, and then the leadership ended. It may still commit.
    #[error("the leader changed, and the entry may still commit")]
    Unknown,
    /// No quorum confirmed the leader in time. Nothing was appended.
    #[error("no quorum confirmed the leader")]
    NoQuorum,
    /// An earlier change of membership is not committed yet. Nothing was appended.
    #[error("another change of membership is under way")]
    ChangeInProgress,
    /// The replica's disk [has stalled](crate::Pressure::is_stalled). Nothing was changed.
    #[error("the replica's disk has stalled")]
    Stalled,
    /// The arguments or the message make no sense, for the given reason. Nothing was changed.
    #[error("{0}")]
    Invalid(String),
    /// The replica was shut down, or its storage failed. An entry that was proposed may still commit.
    #[error("the replica has stopped: {0}")]
    Stopped(String),
}

impl Error {
    pub(crate) fn invalid(reason: impl fmt::Display) -> Self {
        Self::Invalid(reason.to_string())
    }

    pub(crate) fn stopped(reason: impl fmt::Display) -> Self {
        Self::Stopped(reason.to_string())
    }
}
