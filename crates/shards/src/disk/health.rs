//! The first failure of a node's files. After it nothing is written, and the node reopens them.

use std::fmt;
use std::io;

use netkernel::host::watch;
use serde::de::DeserializeOwned;
use storage::DatabaseError;

/// The node's files have failed. The node stops its replicas, reports the cause and reopens the files, so a task just ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Broken;

impl From<Broken> for io::Error {
    fn from(_: Broken) -> Self {
        Self::other("the durable store's files have failed")
    }
}

/// Records the first failure of a node's files. Clones share it.
#[derive(Debug, Clone)]
pub struct Health(watch::Sender<Option<String>>);

impl Health {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(None))
    }

    pub(crate) fn fail(&self, cause: impl fmt::Display) -> Broken {
        self.0.send_if_modified(|first| first.is_none() && first.replace(cause.to_string()).is_none());
        Broken
    }

    pub(super) fn fail_file(&self, error: &DatabaseError) -> Broken {
        self.fail(describe(error))
    }

    pub(crate) fn check(&self) -> Result<(), Broken> {
        if self.0.borrow().is_some() { Err(Broken) } else { Ok(()) }
    }

    /// Empty while nothing has failed.
    pub(crate) fn cause(&self) -> String {
        self.0.borrow().clone().unwrap_or_default()
    }

    pub(crate) async fn failed(&self) {
        let mut receiver = self.0.subscribe();
        let _never_closed = receiver.wait_for(Option::is_some).await.is_ok();
    }

    /// Decodes something that was stored.
    ///
    /// # Errors
    ///
    /// It cannot be decoded, so the disk is damaged.
    pub fn decode<T: DeserializeOwned>(&self, stored: &[u8]) -> Result<T, Broken> {
        postcard::from_bytes(stored)
            .map_err(|error| self.fail(format_args!("a stored row is damaged: {error}")))
    }

    /// Unwraps what was parsed from the key of a row.
    ///
    /// # Errors
    ///
    /// It is `None`, so the disk is damaged.
    pub fn parsed<T>(&self, parsed: Option<T>) -> Result<T, Broken> {
        parsed.ok_or_else(|| self.fail("the key of a stored row is damaged"))
    }

    /// Runs work on the files, away from the runtime's workers.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Broken> + Send + 'static,
    ) -> Result<T, Broken> {
        netkernel::host::blocking(work).await.map_err(|error| self.fail(error))?
    }
}

/// An error of a file, with that of the operating system.
pub(super) fn describe(error: &DatabaseError) -> String {
    match error {
        DatabaseError::Io(file) => format!("{file}: {}", file.source),
        error => error.to_string(),
    }
}
