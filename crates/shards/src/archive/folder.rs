//! An archive in a folder.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use netkernel::{BoxFuture, host};
use storage::FileError;
use tokio::sync::Semaphore;

use super::layout::Identity;
use super::{EMPTIED, Objects, REQUESTS_AT_ONCE};
use crate::sync::locked;

pub(super) struct FolderObjects {
    path: PathBuf,
    /// A network volume that hangs keeps the thread of each request, even of one that has timed out.
    threads: Arc<Semaphore>,
    /// The folders from which this process has removed unfinished uploads.
    swept: Mutex<BTreeSet<String>>,
}

impl FolderObjects {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, threads: Arc::new(Semaphore::new(REQUESTS_AT_ONCE)), swept: Mutex::default() }
    }

    fn run<T: Send + 'static>(
        &self,
        name: &str,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'_, io::Result<T>> {
        let path = self.path.join(name);
        Box::pin(async move {
            let thread = Arc::clone(&self.threads).acquire_owned().await.map_err(io::Error::other)?;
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
        let group = name.split_once('/').map(|(group, _)| group);
        let is_in_group = group.is_some();
        let must_sweep = group.is_some_and(|group| locked(&self.swept).insert(group.to_owned()));
        self.run(name, move |path| {
            let folder = path.parent().expect("it is in the archive's folder");
            if !storage::exists(folder) {
                // An unmounted volume leaves an empty folder, or none.
                let is_identity = |name: &String| Identity::parse(name).is_some();
                if is_in_group && !unless_missing(storage::list(&top))?.iter().any(is_identity) {
                    return Err(io::Error::other(EMPTIED));
                }
                storage::create_dir_all(folder).map_err(with_cause)?;
            }
            if must_sweep {
                remove_unfinished(folder)?;
            }
            check_room(folder)?;
            // A deposed leader may be writing the same object.
            let temporary = folder.join(format!("{:016x}{UNFINISHED}", host::random()));
            storage::write_new(&temporary, &bytes).map_err(with_cause)?;
            storage::rename(&temporary, path)
                .map_err(with_cause)
                .inspect_err(|_| drop(storage::remove(&temporary)))
        })
    }

    fn get<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Bytes>> {
        self.run(name, |path| storage::read(path).map(Bytes::from).map_err(with_cause))
    }

    fn list_top(&self) -> BoxFuture<'_, io::Result<Vec<String>>> {
        self.list("")
    }

    fn list<'a>(&'a self, folder: &'a str) -> BoxFuture<'a, io::Result<Vec<String>>> {
        self.run(folder, |path| unless_missing(storage::list(path)))
    }

    fn delete<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<()>> {
        self.run(name, |path| unless_missing(storage::remove(path)))
    }
}

/// A crash leaves them. If one is still being written, its upload fails and is repeated.
fn remove_unfinished(folder: &Path) -> io::Result<()> {
    for file in unless_missing(storage::list(folder))? {
        if file.ends_with(UNFINISHED) {
            unless_missing(storage::remove(&folder.join(file)))?;
        }
    }
    Ok(())
}

/// The store's own files may be on the same volume.
fn check_room(folder: &Path) -> io::Result<()> {
    match storage::free_space(folder) {
        Ok(space) if space.available_bytes < RESERVE_BYTES.min(space.total_bytes / 4) => {
            Err(io::Error::other(format!("its volume has only {} MiB left", space.available_bytes >> 20)))
        }
        _ => Ok(()),
    }
}

fn unless_missing<T: Default>(result: Result<T, FileError>) -> io::Result<T> {
    match result {
        Err(error) if error.source.kind() == ErrorKind::NotFound => Ok(T::default()),
        result => result.map_err(with_cause),
    }
}

#[expect(clippy::needless_pass_by_value, reason = "it is the argument of `map_err`")]
fn with_cause(error: FileError) -> io::Error {
    io::Error::new(error.source.kind(), format!("{error}: {}", error.source))
}

const UNFINISHED: &str = ".new";
/// Well above the reserve at which a store rejects writes.
const RESERVE_BYTES: u64 = 1 << 30;
