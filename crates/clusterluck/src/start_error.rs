//! The errors of a node's start.

use std::io;

use gossip::RingNameError;
use netkernel::{AddressError, BindError, CookieError, KeyRingError, NameError};
use thiserror::Error;

use crate::user_cookie::UserCookieError;

/// Why a node failed to start. Nothing is left running.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    /// The id is invalid.
    #[error("`{id}` is not a valid node id: {source}")]
    Id {
        /// The id given.
        id: String,
        /// The validation error.
        source: NameError,
    },
    /// The ring's name is invalid.
    #[error(transparent)]
    Ring(#[from] RingNameError),
    /// An address is invalid.
    #[error("`{address}` is not an address: {source}")]
    Address {
        /// The address given.
        address: String,
        /// The parse error.
        source: AddressError,
    },
    /// The cookie cannot be read.
    #[error(transparent)]
    Cookie(#[from] CookieError),
    /// No cookie was given, and the user's own is unavailable.
    #[error(transparent)]
    UserCookie(#[from] UserCookieError),
    /// The keys in the data directory cannot be read.
    #[error(transparent)]
    Keys(#[from] KeyRingError),
    /// The certificates cannot be used.
    #[cfg(feature = "tls")]
    #[error(transparent)]
    Tls(#[from] netkernel::TlsError),
    /// The node cannot listen.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The data directory cannot be created.
    #[error("cannot create the data directory {path}: {source}")]
    DataDir {
        /// The directory.
        path: String,
        /// The I/O error.
        source: io::Error,
    },
    /// A gossip setting is invalid.
    #[error(transparent)]
    Config(#[from] gossip::ConfigError),
    /// Gossip cannot start.
    #[error(transparent)]
    Gossip(#[from] gossip::StartError),
    /// The node did not reach another node in time.
    #[error(transparent)]
    NotJoined(#[from] gossip::NotJoined),
    /// A declared kind of keyed servers cannot be run.
    #[error(transparent)]
    Keyed(#[from] keyed::SpawnError),
    /// A declared table cannot be opened. Its data is unchanged.
    #[cfg(feature = "table")]
    #[error("cannot open the table `{name}`: {source}")]
    Table {
        /// The table.
        name: String,
        /// The cause.
        source: table::OpenError,
    },
    /// The declared durable store cannot be opened. Its data is unchanged.
    #[cfg(feature = "durable")]
    #[error(transparent)]
    Durable(#[from] durable::OpenError),
    /// A declared kind of durable servers has an invalid name, or is declared twice.
    #[cfg(feature = "durable")]
    #[error(transparent)]
    DurableKind(#[from] durable::SpawnError),
    /// The declarations of an app contradict each other. No file was touched.
    #[cfg(feature = "durable")]
    #[error("{reason}")]
    Declaration {
        /// The first mistake.
        reason: String,
    },
    /// An environment variable is missing or invalid.
    #[cfg(feature = "service")]
    #[error(transparent)]
    Env(#[from] crate::service::EnvError),
    /// The declared voters are not valid.
    #[cfg(feature = "locks")]
    #[error(transparent)]
    Locks(#[from] crate::LocksError),
    /// Both a custom store for gossip and a data directory were set. Neither was touched.
    #[error("a node keeps its identity with its data: set `data_dir` or `gossip_store`, not both")]
    StoreAndDataDir,
    /// A worker of the app has a wrong setting.
    #[cfg(feature = "worker")]
    #[error(transparent)]
    Worker(worker::StartError),
}
