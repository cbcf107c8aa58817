//! The version of the store in one shard. Field names, collections, indexes and streams need version 2.

use std::sync::atomic::Ordering;
use std::time::Duration;

use shards::Broken;
use values::cbor::Form;

use super::Leader;
use crate::error::Error;
use crate::format::encoding::READABLE_VERSION;
use crate::format::signed::SIGNED_VERSION;

impl Leader {
    /// Whether no release that lacks this version can become a replica of this shard.
    pub(crate) fn has_version(&self, version: u32) -> Result<bool, Broken> {
        if self.version.load(Ordering::Relaxed) < version {
            self.version.fetch_max(self.term.version()?, Ordering::Relaxed);
        }
        Ok(self.version.load(Ordering::Relaxed) >= version)
    }

    pub(crate) fn is_upgraded(&self) -> Result<bool, Broken> {
        self.has_version(2)
    }

    /// The newest form in which this shard may store values.
    pub(crate) fn form(&self) -> Result<Form, Broken> {
        Ok(if self.has_version(READABLE_VERSION)? { Form::Readable } else { Form::Compact })
    }

    /// Whether a value without field names is stored with its signature. If the files are broken, nothing commits anyway.
    pub(crate) fn stores_signatures(&self) -> bool {
        self.has_version(SIGNED_VERSION).unwrap_or(false)
    }

    pub(crate) fn is_version_imminent(&self) -> Result<bool, Broken> {
        Ok(!self.is_upgraded()? && self.began.elapsed() < IMMINENT && self.term.outdated().is_empty())
    }

    /// Whether the newest version is about to come. A shard that is not there yet may never get there if a replica fails.
    pub(crate) fn is_version_rising(&self) -> Result<bool, Broken> {
        let is_new = !self.has_version(shards::STORE_VERSION)? && self.began.elapsed() < RISE_MAX;
        Ok(is_new && self.term.outdated().is_empty())
    }

    /// A new store begins at version 1, and rises within a second. Its first turns wait for that, so that they get the features.
    pub(crate) async fn await_imminent_version(&self) -> Result<(), Broken> {
        while self.is_version_imminent()? {
            tokio::time::sleep(IMMINENT_CHECK).await;
        }
        Ok(())
    }

    pub(crate) async fn await_version(&self) -> Result<(), Broken> {
        self.await_imminent_version().await?;
        while !self.is_upgraded()? {
            tokio::time::sleep(LATER_CHECK).await;
        }
        Ok(())
    }

    /// The error of a turn that needs version 2.
    pub(crate) fn not_upgraded(&self) -> Error {
        self.lacks_version("collections, streams, transactions and workflows", 2)
    }

    pub(crate) fn lacks_version(&self, features: &str, version: u32) -> Error {
        let nodes: Vec<_> = self.term.outdated().iter().map(|node| format!("`{node}`")).collect();
        let obstacle = match nodes.is_empty() {
            true => "it rises when all replicas are up".to_owned(),
            false => format!(
                "these members run an earlier release, hold the version or lack disk space: {}",
                nodes.join(", ")
            ),
        };
        Error::unavailable(format_args!("{features} need version {version} of the store, and {obstacle}"))
    }
}

const IMMINENT: Duration = Duration::from_secs(3);
/// The version waits for the slowest shard of a new store.
const RISE_MAX: Duration = Duration::from_secs(10);
const IMMINENT_CHECK: Duration = Duration::from_millis(10);
const LATER_CHECK: Duration = Duration::from_secs(1);
