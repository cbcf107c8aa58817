//! What an archive needs from the place of its objects.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use netkernel::BoxFuture;
use tokio::time::sleep;

use super::REQUESTS_AT_ONCE;
use super::attempt::{self, LISTING_MAX, SILENCE_MAX};
use super::requests::is_permanent;

/// A place for the objects of an [`Archive`](super::Archive). A name is `file` or `folder/file`, in ASCII.
///
/// Any operation may fail or be dropped, and is then repeated. A reader retries for minutes, unless the error's kind says that
/// waiting cannot help, as `PermissionDenied`, `InvalidInput` and `Unsupported` do. No error may contain a secret.
pub trait Objects: Send + Sync + 'static {
    /// Stores an object durably. It must never be visible in part. If it exists, it has the same bytes.
    ///
    /// It may refuse to replace one, with `AlreadyExists` or `PermissionDenied`. The caller then reads the object, and compares it.
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>>;

    /// Reads an object. The error for a missing one has the kind `NotFound`.
    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>>;

    /// The names of the files and folders at the top, in any order.
    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>>;

    /// The files of a folder, without the folder's name and in any order. A missing folder is empty.
    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>>;

    /// Deletes an object, if it exists.
    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// The first files of a folder whose names sort after `after`, which need not be a file's name.
    ///
    /// The default lists the whole folder, so its time and memory grow with that.
    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BoxFuture<'a, io::Result<ObjectPage>> {
        Box::pin(async move {
            attempt::allow(LISTING_MAX);
            Ok(ObjectPage::last(self.list(folder).await?, after))
        })
    }

    /// Deletes up to 1,000 objects, in any order. After an error, any of them may remain.
    ///
    /// The default makes a request for each.
    fn delete_all<'a>(&'a self, names: &'a [String]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(delete_each(self, names))
    }
}

/// A part of a folder's listing, from [`Objects::list_page`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectPage {
    /// In ascending order, without the folder's name.
    pub files: Vec<String>,
    /// Whether more files may follow. If so, this page has at least one.
    pub has_more: bool,
}

impl ObjectPage {
    /// The rest of a whole listing.
    pub(super) fn last(mut files: Vec<String>, after: &str) -> Self {
        files.retain(|file| file.as_str() > after);
        files.sort_unstable();
        Self { files, has_more: false }
    }
}

pub(super) async fn delete_each(objects: &(impl Objects + ?Sized), names: &[String]) -> io::Result<()> {
    let deletions = stream::iter(names).map(|name| delete_with_retries(objects, name));
    let mut deletions = deletions.buffered(REQUESTS_AT_ONCE).boxed();
    while let Some(deleted) = deletions.next().await {
        deleted?;
        attempt::allow(SILENCE_MAX);
    }
    Ok(())
}

/// Of a thousand requests some fail, and the caller could only begin again with the first.
async fn delete_with_retries(objects: &(impl Objects + ?Sized), name: &str) -> io::Result<()> {
    for pause_ms in [50, 200, 800, 3_200] {
        match objects.delete(name).await {
            Err(error) if !is_permanent(&error) => sleep(Duration::from_millis(pause_ms)).await,
            deleted => return deleted,
        }
    }
    objects.delete(name).await
}
