//! The errors of tables. Each says what happened to the data.

use netcore::{CallError, Executed, NodeId};
use thiserror::Error;

use crate::key::KeyError;
use crate::proto::{Failure, LoadError};
use crate::settings::Settings;
use crate::store::StoreError;

/// Why a table was not opened. Its data is unchanged.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The name is invalid.
    #[error("`{name}` cannot be a table's name: it takes 1 to 64 lower-case letters, digits, `-` and `_`")]
    Name {
        /// The name.
        name: String,
    },
    /// The replication factor is out of range.
    #[error("a replication factor of {copies}: expected 1 to 255")]
    Copies {
        /// The replication factor that was requested.
        copies: usize,
    },
    /// The node has no data directory, and does not allow tables in memory.
    #[error(
        "a table needs a data directory: set `data_dir` or `--data-dir`; for one that a restart may lose, set `in_memory` or `--in-memory`"
    )]
    NoDataDir,
    /// The table has another type or another replication factor.
    #[error("table `{name}` {at} has {known}, not {given}")]
    Unlike {
        /// The table.
        name: String,
        /// Where the mismatch was found: `on this node`, or another node that has the table open.
        at: String,
        /// The table's settings.
        known: Box<Settings>,
        /// The settings that were requested.
        given: Box<Settings>,
    },
    /// The table's file cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A later release has written to the table.
    #[error(transparent)]
    Load(#[from] LoadError),
    /// The operating system's random number generator has failed.
    #[error("the random number generator has failed: {reason}")]
    Random {
        /// Its error.
        reason: String,
    },
    /// The node is shutting down.
    #[error("this node is shutting down")]
    ShuttingDown,
    /// This build has a version of a dependency with which it would store values differently.
    #[error(transparent)]
    Dependency(#[from] values::assumptions::Changed),
}

/// Why an operation on a table has failed. [`executed`](Self::executed) says whether it may have changed anything.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TableError {
    /// The key is invalid.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The value cannot be encoded.
    #[error("the value cannot be written: {reason}")]
    Unwritable {
        /// The codec's error.
        reason: String,
    },
    /// A value cannot be decoded. It has a later version of the type, or another type.
    #[error("the value of `{key}` cannot be read: {reason}")]
    Unreadable {
        /// Its key.
        key: String,
        /// The codec's error.
        reason: String,
    },
    /// The coordinator's answer lacks the key.
    #[error("the coordinator's answer lacks the key")]
    Missing,
    /// No replica is known: this node has not reached any of its seeds, is in no ring, or no member has a weight.
    #[error("no replica of the table is known: this node has not reached its seeds, or the ring is empty")]
    NoHolder,
    /// This node has more operations in flight than the replicas answer in time. Nothing was changed.
    #[error("too many operations on the table are in flight: wait for some of them first")]
    Busy,
    /// The coordinator has reported a failure.
    #[error("node `{node}`: {failure}")]
    Failed {
        /// The node.
        node: NodeId,
        /// The reason.
        failure: Failure,
    },
    /// The node has not opened the table, or has opened it with another type or replication factor.
    #[error("node `{node}` has not opened the table, or has opened it with other settings")]
    NotOpen {
        /// The node.
        node: NodeId,
    },
    /// No replica has answered.
    #[error("node `{node}`: {error}")]
    Call {
        /// The last replica that was tried.
        node: NodeId,
        /// Why there is no answer.
        error: CallError,
    },
    /// The operation has failed, and may have changed some keys.
    #[error("some keys may have been changed: {rest}")]
    Partly {
        /// Why it stopped.
        rest: Box<Self>,
    },
    /// This node has closed the table.
    #[error("this node has closed the table")]
    Closed,
    /// The table was [dropped](crate::Table::drop_table), and has not been created again with this type.
    #[error("the table was dropped: open or recreate it to use the name again")]
    Dropped,
    /// The client [on whose behalf](crate::Table::on_behalf_of) the write runs no longer waits, or cannot be reached.
    #[error("the client has not confirmed that it still waits for the write")]
    Abandoned,
}

impl TableError {
    /// Its name in metrics.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Busy | Self::Failed { failure: Failure::Busy, .. } => "overloaded",
            Self::Failed { failure: Failure::Fenced { .. } | Failure::Concurrent { .. }, .. } => "conflict",
            Self::Failed { failure: Failure::TooLarge { .. }, .. } => "invalid",
            Self::Failed { failure: Failure::NotStored, .. } => "not_stored",
            _ if self.executed() == Executed::No => "unavailable",
            _ => "unknown",
        }
    }

    /// Whether the operation may have changed the table.
    #[must_use]
    pub fn executed(&self) -> Executed {
        match self {
            Self::Failed { failure, .. } => failure.executed(),
            Self::Call { error, .. } => error.executed(),
            // A write that has begun continues at the other replicas.
            Self::Closed | Self::Partly { .. } => Executed::Maybe,
            _ => Executed::No,
        }
    }

    /// Whether a retry may succeed, at this replica or another.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Failed { failure, .. } => !matches!(
                failure,
                Failure::TooLarge { .. } | Failure::Fenced { .. } | Failure::Concurrent { .. }
            ),
            Self::Call { error, .. } => {
                !matches!(error, CallError::TooLarge { .. } | CallError::ShuttingDown)
            }
            Self::NotOpen { .. } | Self::NoHolder => true,
            _ => false,
        }
    }
}

/// Why a table was not dropped, recreated or repaired, or its replication factor not changed. All of these can be retried,
/// but a retried drop also deletes a table that a node has created again meanwhile, by opening it.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum AdminError {
    /// A member would ignore the change. Nothing was changed.
    #[error("node `{node}` runs a program without tables, and would ignore the change")]
    NoTables {
        /// The member.
        node: NodeId,
    },
    /// Dropping or recreating a table needs more than half of the members. Nothing was changed.
    #[error("only {reached} of {members} members answered, and this needs more than half")]
    NoQuorum {
        /// How many have answered.
        reached: usize,
        /// How many there are.
        members: usize,
    },
    /// This node has stored the drop, but too few others have confirmed it. It takes effect wherever it arrives, however late.
    #[error(
        "the outcome of the drop is unknown: only {reached} of {members} members confirmed it, and it may still take effect; stop writing to the table, and repeat the drop"
    )]
    Unconfirmed {
        /// How many have confirmed it.
        reached: usize,
        /// How many there are.
        members: usize,
    },
    /// A change of the replication factor needs all members. The table keeps the factor that it has reached.
    #[error("node `{node}` does not answer: all members must be up to change the replication factor")]
    Unreachable {
        /// The member.
        node: NodeId,
    },
    /// The replication factor is out of range. Nothing was changed.
    #[error("a replication factor of {copies}: expected 1 to 255")]
    Copies {
        /// The replication factor that was requested.
        copies: usize,
    },
    /// Only a dropped table can be recreated. Nothing was changed.
    #[error("the table exists: only a dropped table can be recreated")]
    Exists,
    /// The key needs no repair. Nothing was changed.
    #[error("the key is not claimed: set or remove it as usual")]
    NotClaimed,
    /// The cluster remembers as many dropped or changed tables as it can. Nothing was changed.
    #[error(
        "the catalog of dropped and changed tables is full (10,000 names or 2 MiB): clear the table instead"
    )]
    CatalogFull,
    /// A request has failed. [`TableError::executed`] says whether a repair may have been stored.
    #[error(transparent)]
    Table(#[from] TableError),
    /// This node cannot read or write its catalog of tables. The change may still take effect.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why a watch has not reported a change. The watch continues.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum WatchError {
    /// Some changes are lost: read the table again. The replica that reported them has failed, has moved or has itself
    /// missed a value, or the watcher was too slow.
    #[error("some changes were missed: read the table again")]
    Missed,
    /// A value cannot be decoded.
    #[error(transparent)]
    Unreadable(TableError),
}
