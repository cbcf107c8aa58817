//! Continuous backup: where a store keeps its history, and how that is read.
//!
//! Each leader uploads *segments* of its shard's log, and from time to time an *image* of its rows. Objects never change. A restore
//! takes an image of each shard, and replays the segments up to one [stamp](crate::stamps).
//!
//! | module | contents |
//! |---|---|
//! | `reading`, `replay` | restoring, and reading rows at a point |
//! | `merging`, `pruning`, `verifying` | the upkeep |
//! | `history` | which points the objects can restore |
//! | `group`, `timeline`, `listing` | the objects of one Raft group, in bounded memory |
//! | `claim`, `tail` | for the uploads: whose archive it is, and where a group's log ends |
//! | `layout` | the names and contents of objects |
//! | `location` | the text that names an archive |
//! | `requests`, `attempt` | limits, retries and timeouts |
//! | `objects`, `folder`, `s3`, `memory` | the places for them |
//! | `s3_settings`, `s3_errors` | the checks of the `AWS_` variables, and the remedies for a bucket's errors |

mod attempt;
pub(crate) mod claim;
mod error;
mod folder;
mod group;
mod history;
pub(crate) mod layout;
mod listing;
mod location;
#[cfg(feature = "sim")]
mod memory;
mod merging;
mod objects;
mod pruning;
mod reading;
mod replay;
mod requests;
#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "s3")]
mod s3_errors;
#[cfg(any(feature = "s3", test))]
mod s3_settings;
mod streaming;
mod tail;
mod timeline;
mod verifying;

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

pub use self::error::ArchiveError;
pub(crate) use self::history::time_at;
pub use self::history::{History, Period};
use self::layout::Identity;
#[cfg(feature = "sim")]
pub use self::memory::MemoryObjects;
pub use self::objects::{ObjectPage, Objects};
pub use self::reading::{PastRows, Restored, Transfer};
pub use self::streaming::Replayed;
pub(crate) use self::tail::{Tail, Uploaded};
pub(crate) use self::verifying::Scrub;
pub use self::verifying::Verified;
use crate::format::StoreInfo;

/// A folder or an S3 bucket to which a store backs up continuously, and how long it keeps its history there.
///
/// ```
/// use shards::Archive;
///
/// let archive: Archive = "/mnt/backups/shop?keep=30d".parse()?;
/// assert_eq!(archive.to_string(), "/mnt/backups/shop");
/// # Ok::<(), shards::ArchiveError>(())
/// ```
///
/// All nodes must reach the same place, and each store needs its own. `s3://bucket/prefix` needs the feature `s3`, and takes its
/// region, endpoint and credentials from the usual `AWS_` variables or the machine's role. Parsing checks those variables.
#[derive(Clone)]
pub struct Archive {
    location: Arc<str>,
    objects: Arc<dyn Objects>,
    requests: requests::Requests,
    /// Why its path is refused.
    mistake: Option<Arc<str>>,
    pub(crate) keep: Duration,
}

/// Whose history an archive has.
pub(crate) enum Owner {
    Nobody,
    Store(StoreInfo),
    /// It is unknown, because the folder may be on a volume that is not mounted.
    NoFolder,
}

impl Archive {
    /// An archive in a folder. For more than one machine it must be on a shared volume.
    ///
    /// No store is founded until the folder exists, because it may be on a volume that is not mounted. A store that exists creates it.
    ///
    /// A near miss, such as `~/backups`, `host:/backups` or a URL, fails the start of the store and every read.
    pub fn folder(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        let mistake = location::check_folder(&path).err().map(Arc::from);
        // A mistaken URL may contain a secret.
        let location = if mistake.is_some() { "(invalid)".to_owned() } else { path.display().to_string() };
        Self { mistake, ..Self::new(&location, folder::FolderObjects::new(storage::absolute(&path))) }
    }

    /// An archive in any other place. Messages call it `location`.
    pub fn new(location: &str, objects: impl Objects) -> Self {
        Self {
            location: location.into(),
            objects: Arc::new(objects),
            requests: requests::Requests::default(),
            mistake: None,
            keep: KEEP,
        }
    }

    /// How far back the store can be restored. Default seven days, and at least a second.
    ///
    /// Deleted data leaves the archive after about twice that time.
    #[must_use]
    pub fn keep(mut self, history: Duration) -> Self {
        self.keep = history.clamp(Duration::from_secs(1), KEEP_MAX);
        self
    }

    /// The store whose history it has.
    pub(crate) async fn owner(&self) -> Result<Owner, ArchiveError> {
        let Some(names) = self.list_top_if_present().await? else { return Ok(Owner::NoFolder) };
        Ok(self.identify(&names)?.map_or(Owner::Nobody, Owner::Store))
    }

    fn identify(&self, names: &[String]) -> Result<Option<StoreInfo>, ArchiveError> {
        let location = self.to_string();
        let mut stores = Vec::new();
        for identity in names.iter().filter_map(|name| Identity::parse(name)) {
            match identity {
                Identity::Store(store) => stores.push(store),
                Identity::Newer => return Err(ArchiveError::NewerFormat { location }),
            }
        }
        match stores[..] {
            [] | [_] => Ok(stores.pop()),
            _ => {
                let stores = stores.iter().map(|store| store.id).collect();
                Err(ArchiveError::SeveralStores { location, stores })
            }
        }
    }

    pub(crate) fn of_other_store(&self, store: u64) -> ArchiveError {
        ArchiveError::OtherStore { location: self.to_string(), store }
    }

    /// Fails if its path is a near miss.
    pub(crate) fn check(&self) -> Result<(), ArchiveError> {
        match &self.mistake {
            Some(reason) => Err(ArchiveError::Setting { reason: reason.to_string() }),
            None => Ok(()),
        }
    }
}

impl fmt::Display for Archive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.location)
    }
}

impl fmt::Debug for Archive {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Archive").field("location", &self.location).field("keep", &self.keep).finish()
    }
}

// `Settings` has both traits in release 0.1.3. A panic cannot leave an object half changed.
impl UnwindSafe for Archive {}
impl RefUnwindSafe for Archive {}

const KEEP: Duration = Duration::from_secs(7 * 86_400);
const KEEP_MAX: Duration = Duration::from_secs(100 * 366 * 86_400);
const EMPTIED: &str =
    "it has become empty: mount its volume, or run `clusterluck durable switch-archive` for a new archive";
/// The requests that a reader or a deletion has in flight.
const REQUESTS_AT_ONCE: usize = 8;

#[cfg(test)]
mod tests;
