//! The weight that an interrupted drain must restore.

use std::io;
use std::path::{Path, PathBuf};

use gossip::Gossip;
use netkernel::NodeId;
use storage::FileError;

/// The weight of a node whose drain has set it to 0, in a file of the data directory.
///
/// A node without a data directory needs none: each of its starts announces the configured weight.
#[derive(Debug, Clone)]
pub(crate) struct StoredWeight(Option<PathBuf>);

impl StoredWeight {
    pub(crate) fn new(data_dir: Option<&Path>) -> Self {
        Self(data_dir.map(|folder| storage::absolute(&folder.join(FILE))))
    }

    /// Undoes a drain that a crash has interrupted.
    pub(crate) async fn recover(&self, gossip: &Gossip, me: &NodeId) {
        let stored = self.on_disk(|path| storage::read(path).map(Some)).await;
        let weight = match stored {
            Ok(None) => return,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return,
            Ok(Some(bytes)) => str::from_utf8(&bytes).ok().and_then(|text| text.trim().parse().ok()),
            Err(_) => None,
        };
        if weight.is_none() {
            tracing::error!(target: LOG,
                file = FILE, "a file in the data directory is damaged; using the default weight"
            );
        }
        let weight = weight.unwrap_or(hashring::WEIGHT_DEFAULT);
        tracing::warn!(target: LOG, weight, "the last run ended while it was leaving the ring; that drain is undone");
        self.restore(gossip, me, weight).await;
    }

    pub(crate) async fn store(&self, weight: u32) -> io::Result<()> {
        self.on_disk(move |path| storage::replace(path, format!("{weight}\n").as_bytes())).await
    }

    /// Gives the node its weight back, unless it has left or an operator has set another. The file stays until that is done.
    pub(crate) async fn restore(&self, gossip: &Gossip, me: &NodeId, weight: u32) -> bool {
        if gossip.view().member(me).is_some_and(|member| member.weight == 0)
            && let Err(error) = gossip.update(me, weight).await
        {
            tracing::error!(target: LOG, error = error.to_string(), weight, "this node cannot restore its weight");
            return false;
        }
        match self.on_disk(storage::remove).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::error!(target: LOG, error = error.to_string(), file = FILE, "cannot delete a file in the data directory");
            }
            _ => {}
        }
        true
    }

    async fn on_disk<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> Result<T, FileError> + Send + 'static,
    ) -> io::Result<T> {
        let Some(path) = self.0.clone() else { return Ok(T::default()) };
        let done = netkernel::host::blocking(move || work(&path)).await.map_err(io::Error::other)?;
        done.map_err(|error| io::Error::new(error.source.kind(), format!("{error}: {}", error.source)))
    }
}

const FILE: &str = "leaving";
/// Users filter the log of a node by `clusterluck`.
pub(crate) const LOG: &str = "clusterluck::drain";
