//! Why an archive cannot be used.

use std::path::PathBuf;
use std::time::SystemTime;

use crate::error::OpenError;

/// Why an archive cannot be used. Nothing in it has changed, and no store was created.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ArchiveError {
    /// The text of the setting is malformed, or there is no such setting.
    #[error("invalid archive: {reason}")]
    Setting {
        /// What is expected.
        reason: String,
    },
    /// It does not answer, or refuses the request. A retry may succeed.
    #[error("cannot use the archive {location}: {reason}")]
    Unusable {
        /// The archive.
        location: String,
        /// The cause.
        reason: String,
    },
    /// No store has uploaded anything there.
    #[error("{location} has no archive of a durable store")]
    Empty {
        /// The archive.
        location: String,
    },
    /// It has the history of another store, such as the one that this one was restored from.
    #[error(
        "the archive {location} belongs to the store {store:016x}: give each store its own folder or prefix"
    )]
    OtherStore {
        /// The archive.
        location: String,
        /// The id of its store.
        store: u64,
    },
    /// Two stores have begun to upload at the same moment.
    #[error(
        "the archive {location} has the stores {}: delete the objects with the wrong id, and give that store its own folder or prefix",
        Vec::from_iter(stores.iter().map(|store| format!("{store:016x}"))).join(" and ")
    )]
    SeveralStores {
        /// The archive.
        location: String,
        /// Their ids.
        stores: Vec<u64>,
    },
    /// A newer release wrote it.
    #[error("a newer release wrote the archive {location}")]
    NewerFormat {
        /// The archive.
        location: String,
    },
    /// The time is in none of the [periods](crate::History::periods) that can be restored.
    #[error("the archive lacks that time; {}", advice(*nearest))]
    OutOfRange {
        /// The nearest point that can be restored.
        nearest: Option<SystemTime>,
    },
    /// The latest point was asked for, and the newest objects cannot be used because others are missing.
    #[error("objects are missing, so the latest writes cannot be restored; {}", advice(Some(*nearest)))]
    Incomplete {
        /// The latest point that can be restored.
        nearest: SystemTime,
    },
    /// An object fails its checksum or has vanished, and the point cannot be restored without it.
    #[error("the object {object} is damaged or missing; {}", advice(*nearest))]
    Damaged {
        /// Its name.
        object: String,
        /// The nearest point that does not need it.
        nearest: Option<SystemTime>,
    },
    /// The rows that were asked for do not fit into memory.
    #[error("those keys have more than {} MiB: read fewer at a time, or restore the store", bytes_max >> 20)]
    TooLarge {
        /// The limit.
        bytes_max: usize,
    },
    /// The data directory has a store.
    #[error("{} already has a durable store: restore into an empty data directory", folder.display())]
    Exists {
        /// The store's folder.
        folder: PathBuf,
    },
    /// A setting is out of range, or the files cannot be written.
    #[error(transparent)]
    Open(#[from] OpenError),
}

fn advice(nearest: Option<SystemTime>) -> String {
    match nearest {
        Some(time) => format!("the nearest point that works is {}", humantime::format_rfc3339_millis(time)),
        None => "no point can be restored".to_owned(),
    }
}
