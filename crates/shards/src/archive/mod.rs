//! Continuous backup: where a store keeps its history, and how that is read.
//!
//! Each leader uploads *segments* of its shard's log, and from time to time an *image* of its rows. Objects never change. A restore
//! takes an image of each shard, and replays the segments up to one [stamp](crate::stamps).
//!
//! | module | contents |
//! |---|---|
//! | `reading` | restoring, verifying, and reading rows at a point |
//! | `history` | which points the objects can restore, and which objects are no longer needed |
//! | `group` | the objects of one Raft group |
//! | `layout` | the names and contents of objects |
//! | `folder`, `s3`, `memory` | the places for them |
//! | `s3_settings` | the checks of the `AWS_` variables |

mod error;
mod folder;
mod group;
mod history;
pub(crate) mod layout;
#[cfg(feature = "sim")]
mod memory;
mod reading;
#[cfg(feature = "s3")]
mod s3;
#[cfg(any(feature = "s3", test))]
mod s3_settings;

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::PathBuf;
use std::pin::pin;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use netkernel::{BoxFuture, host};

pub use self::error::ArchiveError;
pub(crate) use self::group::Group;
pub(crate) use self::history::time_at;
pub use self::history::{History, Period};
use self::layout::{GroupId, Identity};
#[cfg(feature = "sim")]
pub use self::memory::MemoryObjects;
pub use self::reading::{PastRows, Restored, Transfer, Verified};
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
    pub(crate) keep: Duration,
}

/// A place for the objects of an [`Archive`]. A name is `file` or `folder/file`, in ASCII.
///
/// Any operation may fail or be dropped, and is then repeated. No error may contain a secret.
pub trait Objects: Send + Sync + 'static {
    /// Stores an object durably. It must never be visible in part. If it exists, it has the same bytes.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>>;

    /// Reads an object. The error for a missing one has the kind `NotFound`.
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>>;

    /// The names of the files and folders at the top, in any order.
    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>>;

    /// The files of a folder, without the folder's name and in any order. A missing folder is empty.
    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>>;

    /// Deletes an object, if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>>;
}

impl Archive {
    /// An archive in a folder, which is created if necessary. For more than one machine it must be on a shared volume.
    pub fn folder(path: impl Into<PathBuf>) -> Self {
        let path = path.into();
        Self::new(&path.display().to_string(), folder::FolderObjects::new(path))
    }

    /// An archive in any other place. Messages call it `location`.
    pub fn new(location: &str, objects: impl Objects) -> Self {
        Self { location: location.into(), objects: Arc::new(objects), keep: KEEP }
    }

    /// How far back the store can be restored. Default seven days, and at least a second.
    ///
    /// Deleted data leaves the archive after about twice that time.
    #[must_use]
    pub fn keep(mut self, history: Duration) -> Self {
        self.keep = history.clamp(Duration::from_secs(1), KEEP_MAX);
        self
    }

    /// Fails if the archive has another store. Otherwise it belongs to this one from now on.
    pub(crate) async fn claim(&self, store: StoreInfo, may_be_empty: bool) -> Result<(), ArchiveError> {
        match self.identify(&self.list_top().await?)? {
            Some(owner) if owner.id == store.id => Ok(()),
            Some(owner) => Err(self.of_other_store(owner.id)),
            None if may_be_empty => {
                self.put(&Identity::name(store), Bytes::from_static(Identity::CONTENT)).await
            }
            None => Err(self.unusable(&io::Error::other(EMPTIED))),
        }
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

    pub(crate) async fn put(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        within(REQUEST_MAX, || self.objects.put(name, bytes)).await.map_err(|error| self.unusable(&error))
    }

    /// `None` if it is missing.
    pub(crate) async fn get(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        match within(REQUEST_MAX, || self.objects.get(name)).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.unusable(&error)),
        }
    }

    async fn list_top(&self) -> Result<Vec<String>, ArchiveError> {
        within(REQUEST_MAX, || self.objects.list_top()).await.map_err(|error| self.unusable(&error))
    }

    pub(crate) async fn list(&self, group: GroupId) -> Result<Group, ArchiveError> {
        let folder = group.folder();
        let files = within(LISTING_MAX, || self.objects.list(&folder)).await;
        Ok(Group::of(&files.map_err(|error| self.unusable(&error))?))
    }

    async fn delete(&self, name: &str) -> Result<(), ArchiveError> {
        within(REQUEST_MAX, || self.objects.delete(name)).await.map_err(|error| self.unusable(&error))
    }

    fn unusable(&self, error: &io::Error) -> ArchiveError {
        ArchiveError::Unusable { location: self.to_string(), reason: error.to_string() }
    }
}

/// Makes a request. One that hangs or panics has failed.
async fn within<'a, T>(
    limit: Duration,
    begin: impl FnOnce() -> BoxFuture<'a, io::Result<T>>,
) -> io::Result<T> {
    let request = async {
        let answer = host::catch_panic("the archive", pin!(async { begin().await })).await;
        answer.unwrap_or_else(|| Err(io::Error::other("its client panicked; the log has the cause")))
    };
    let timed_out = |_| Err(io::Error::other(format!("it has not answered within {limit:?}")));
    tokio::time::timeout(limit, request).await.unwrap_or_else(timed_out)
}

impl FromStr for Archive {
    type Err = ArchiveError;

    /// No error repeats the text, because a mistaken URL may contain a secret.
    fn from_str(text: &str) -> Result<Self, ArchiveError> {
        let invalid = |reason: &str| ArchiveError::Setting { reason: reason.to_owned() };
        let (location, options) = text.split_once('?').map_or((text, None), |(at, rest)| (at, Some(rest)));
        // A node of release 0.1.4 with `keep=6M` must still start. Months are the reading that deletes nothing early.
        let period = |text: &str| netkernel::input::time::period(&text.replace('M', "months"));
        let keep = match options.map(|options| options.strip_prefix("keep=").map(period)) {
            None => KEEP,
            Some(Some(Ok(keep))) if keep >= KEEP_TYPED_MIN => keep,
            Some(_) => return Err(invalid("its only option is `keep`, of a minute or more: `?keep=7d`")),
        };
        let archive = match location.split_once("://") {
            None if location.is_empty() || location.starts_with("s3:") => return Err(invalid(FORMS)),
            None => Self::folder(location),
            Some(("s3", path)) if path.contains(['@', ':']) => {
                return Err(invalid("credentials and endpoints belong in the `AWS_` variables"));
            }
            #[cfg(feature = "s3")]
            Some(("s3", path)) => Self::new(location, s3::Bucket::new(path).map_err(|why| invalid(&why))?),
            #[cfg(not(feature = "s3"))]
            Some(("s3", _)) => return Err(invalid("this program is built without the feature `s3`")),
            Some(_) => return Err(invalid(FORMS)),
        };
        Ok(archive.keep(keep))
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
/// `keep=7m` may be meant as months, but seconds are surely a mistake.
const KEEP_TYPED_MIN: Duration = Duration::from_secs(60);
const KEEP_MAX: Duration = Duration::from_secs(100 * 366 * 86_400);
const EMPTIED: &str = "it has become empty: mount its volume, or restart the nodes to begin anew";
const FORMS: &str = "expected a folder or `s3://bucket/prefix`";
/// An object has a few MiB.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// A shard may have some 100,000 objects.
const LISTING_MAX: Duration = Duration::from_secs(600);
/// The requests that a reader or a deletion has in flight.
const REQUESTS_AT_ONCE: usize = 8;

#[cfg(test)]
mod tests;
