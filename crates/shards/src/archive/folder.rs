//! An archive in a folder.

use std::collections::{BTreeSet, BinaryHeap};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use netkernel::{BoxFuture, host};
use storage::FileError;
use tokio::sync::Semaphore;

use super::attempt::{self, LISTING_MAX, SILENCE_MAX};
use super::layout::{Identity, LEADERS, Object};
use super::{EMPTIED, ObjectPage, Objects, REQUESTS_AT_ONCE};
use crate::sync::locked;

pub(super) struct FolderObjects {
    path: PathBuf,
    /// A network volume that hangs keeps the thread of each request, even of one that has timed out.
    threads: Arc<Semaphore>,
    /// Listings and deletions take long, and no upload may wait for them.
    upkeep_threads: Arc<Semaphore>,
    /// The folders into which this process has uploaded.
    prepared: Mutex<BTreeSet<String>>,
}

/// The error of a listing. One request then distinguishes a missing folder from an empty one, even while its volume is being mounted.
#[derive(Debug, thiserror::Error)]
#[error("the folder does not exist")]
pub(super) struct NoFolder;

impl FolderObjects {
    pub(super) fn new(path: PathBuf) -> Self {
        let threads = || Arc::new(Semaphore::new(REQUESTS_AT_ONCE));
        Self { path, threads: threads(), upkeep_threads: threads(), prepared: Mutex::default() }
    }

    fn run<T: Send + 'static>(
        &self,
        threads: &Arc<Semaphore>,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'_, io::Result<T>> {
        // A second attempt would only wait for the same volume.
        attempt::allow(2 * SILENCE_MAX);
        let threads = Arc::clone(threads);
        let path = self.path.join(name);
        Box::pin(async move {
            let thread = threads.acquire_owned().await.map_err(io::Error::other)?;
            let work = move || {
                let _thread = thread;
                work(&path)
            };
            host::blocking(work).await.map_err(io::Error::other)?
        })
    }
}

impl Objects for FolderObjects {
    fn put<'a>(&'a self, name: &'a str, bytes: Bytes) -> BoxFuture<'a, io::Result<()>> {
        let top = self.path.clone();
        let (group, file) = name.split_once('/').unzip();
        let is_in_group = group.is_some();
        // The leaders of all shards write to that folder at once.
        let shard = group.filter(|group| *group != LEADERS);
        let is_first = shard.is_some_and(|shard| locked(&self.prepared).insert(shard.to_owned()));
        let is_segment = matches!(file.and_then(Object::parse), Some(Object::Segment(_)));
        let is_merge = is_segment && attempt::is_background();
        self.run(&self.threads, name, move |path| {
            let folder = path.parent().expect("it is in the archive's folder");
            if !storage::exists(folder) {
                // An unmounted volume leaves an empty folder, or none.
                let is_identity = |name: &String| Identity::parse(name).is_some();
                if is_in_group && !unless_missing(storage::list(&top))?.iter().any(is_identity) {
                    return Err(io::Error::other(EMPTIED));
                }
                storage::create_shared_dir_all(folder).map_err(with_cause)?;
            }
            if is_in_group {
                // The operator may have opened the archive to other users since.
                storage::share_dir(folder, &top);
            }
            if is_first {
                remove_unfinished(folder)?;
            }
            check_room(folder, is_merge)?;
            // A deposed leader may be writing the same object.
            let temporary = folder.join(format!("{:016x}{UNFINISHED}", host::random()));
            storage::write_shared(&temporary, &bytes, &top).map_err(with_cause)?;
            storage::rename(&temporary, path)
                .map_err(with_cause)
                .inspect_err(|_| drop(storage::remove(&temporary)))
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.run(&self.threads, name, |path| storage::read(path).map(Bytes::from).map_err(with_cause))
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.run(&self.threads, "", |path| match storage::list(path) {
            Err(error) if error.source.kind() == ErrorKind::NotFound => {
                Err(io::Error::new(ErrorKind::NotFound, NoFolder))
            }
            listed => listed.map_err(with_cause),
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.run(&self.upkeep_threads, folder, |path| unless_missing(storage::list(path)))
    }

    fn list_page<'a>(&'a self, folder: &'a str, after: &'a str) -> BoxFuture<'a, io::Result<ObjectPage>> {
        attempt::allow(LISTING_MAX);
        let after = after.to_owned();
        self.run(&self.upkeep_threads, folder, move |path| unless_missing(page(path, &after, PAGE_FILES)))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.run(&self.upkeep_threads, name, |path| unless_missing(storage::remove(path)))
    }

    fn delete_all<'a>(&'a self, names: &'a [String]) -> BoxFuture<'a, io::Result<()>> {
        let paths = Vec::from_iter(names.iter().map(|name| self.path.join(name)));
        self.run(&self.upkeep_threads, "", move |_| storage::remove_files(&paths).map_err(with_cause))
    }
}

/// A directory has no order, so each page reads all of it, and keeps the lowest names.
fn page(folder: &Path, after: &str, files_max: usize) -> Result<ObjectPage, FileError> {
    let mut lowest = BinaryHeap::new();
    let mut has_more = false;
    for file in storage::entries(folder)? {
        let file = file?;
        if file.as_str() <= after {
            continue;
        }
        if lowest.len() < files_max {
            lowest.push(file);
            continue;
        }
        has_more = true;
        if let Some(mut highest) = lowest.peek_mut().filter(|highest| file < **highest) {
            *highest = file;
        }
    }
    Ok(ObjectPage { files: lowest.into_sorted_vec(), has_more })
}

/// A crash leaves them. If one is still being written, its upload fails and is repeated.
///
/// An upload waits for this, so it reads only as many names as a merged folder has.
fn remove_unfinished(folder: &Path) -> io::Result<()> {
    for file in storage::entries(folder).map_err(with_cause)?.take(PAGE_FILES) {
        let file = file.map_err(with_cause)?;
        if file.ends_with(UNFINISHED) {
            unless_missing(storage::remove(&folder.join(file)))?;
        }
    }
    Ok(())
}

/// The store's own files may be on the same volume.
fn check_room(folder: &Path, is_merge: bool) -> io::Result<()> {
    let Ok(space) = storage::free_space(folder) else { return Ok(()) };
    // Each small segment takes a whole block, so a merge frees space too.
    let reserve_bytes = RESERVE_BYTES.min(space.total_bytes / 4) / if is_merge { 2 } else { 1 };
    let left = if space.available_bytes < reserve_bytes {
        format!("{} MiB", space.available_bytes >> 20)
    } else if lacks_inodes(space.available_inodes, space.total_inodes, is_merge) {
        format!("{} inodes", space.available_inodes)
    } else {
        return Ok(());
    };
    let reason = format!("its volume has only {left} left: enlarge it, or shorten `keep`");
    Err(io::Error::new(ErrorKind::StorageFull, reason))
}

/// A merge takes one inode to free hundreds, so it may use most of the reserve.
fn lacks_inodes(available: u64, total: u64, is_merge: bool) -> bool {
    let reserve = RESERVE_INODES.min(total / 4) / if is_merge { 8 } else { 1 };
    // Some file systems without a limit report that none is free. Where that is true, the write fails.
    (1..reserve).contains(&available)
}

fn unless_missing<T: Default>(result: Result<T, FileError>) -> io::Result<T> {
    match result {
        Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(T::default()),
        result => result.map_err(with_cause),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is the argument of `map_err`")]
fn with_cause(error: FileError) -> io::Error {
    let kind = error.source.kind();
    let remedy = if kind == ErrorKind::PermissionDenied { SHARE } else { "" };
    io::Error::new(kind, format!("{error}: {}{remedy}", error.source))
}

const UNFINISHED: &str = ".new";
/// Well above the reserve at which a store rejects writes.
const RESERVE_BYTES: u64 = 1 << 30;
const RESERVE_INODES: u64 = 20_000;
/// About 2 MiB, and two years of merged segments.
const PAGE_FILES: usize = 20_000;
const SHARE: &str = "; if several users share the archive, give them one group, and run `chgrp -R GROUP` and `chmod -R g+rwX` on its folder";

#[cfg(test)]
mod tests;
