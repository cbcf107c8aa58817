//! This node's cookies during a rotation.
//!
//! They are stored in the data directory, not in the configured cookie file. That file may be a read-only secret, and other
//! programs read it too.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use netkernel::{Cookie, Kernel, KeyName, KeyRing, KeyRingError, Net, Role};

use crate::metrics::{Kind, Metric, Sample, metric, number};
use crate::protocol::keys::{KeyInfo, KeysInfo};

/// This node's keys. Clones share them.
#[derive(Clone)]
pub(crate) struct Keys(Arc<Held>);

struct Held {
    kernel: Kernel,
    /// `None` with a custom security.
    ring: Mutex<Option<KeyRing>>,
    /// Held during a change of the keys, including the write to disk.
    changing: Mutex<()>,
    /// The key file. `None` without a data directory.
    path: Option<PathBuf>,
}

/// The cookies that a node starts with: those in its data directory, and the one that it was given.
///
/// # Errors
///
/// [`KeyRingError`] if the stored ones cannot be read.
pub fn load_keys(cookie: Cookie, data_dir: Option<&Path>) -> Result<KeyRing, KeyRingError> {
    let kept = data_dir.map(|folder| KeyRing::read_file(folder.join(FILE))).transpose()?.flatten();
    let Some(mut ring) = kept else { return Ok(KeyRing::new(cookie)) };
    let key = cookie.name();
    let is_new = ring.names().all(|kept| kept != key);
    if ring.start_with(cookie) {
        if is_new {
            tracing::warn!(target: LOG,
                key = key.to_string(),
                "this node was given a new cookie, and still accepts those in its data directory: retire them if they have leaked"
            );
        }
    } else {
        tracing::warn!(target: LOG,
            key = key.to_string(),
            "this node was given a cookie that is retired, and uses the keys in its data directory: configure the current cookie"
        );
    }
    Ok(ring)
}

/// A write may fail after it has replaced the file. The caller gets the first error.
fn write_or_roll_back(path: &Path, previous: &KeyRing, changed: &KeyRing) -> Result<(), KeyRingError> {
    let written = changed.write_file(path);
    if written.is_err() && storage::exists(path) {
        let _rolled_back = previous.write_file(path);
    }
    written
}

impl Keys {
    pub(crate) fn new(kernel: Kernel, ring: Option<KeyRing>, data_dir: Option<&Path>) -> Self {
        let path = data_dir.map(|folder| storage::absolute(&folder.join(FILE)));
        Self(Arc::new(Held { kernel, ring: Mutex::new(ring), changing: Mutex::default(), path }))
    }

    /// The keys, with the peers that depend on each. Operators' sessions are short-lived, and do not count.
    pub(crate) fn info(&self) -> KeysInfo {
        let peers = self.0.kernel.peers();
        let key = |name: KeyName| {
            let needs =
                |role| peers.iter().filter(move |peer| peer.role == Some(role) && peer.keys == [name]);
            let needed_by = needs(Role::Node).map(|peer| peer.id.to_string()).collect();
            KeyInfo { name: name.to_string(), needed_by, clients: needs(Role::Client).count() as u64 }
        };
        let keys = self.ring().iter().flat_map(KeyRing::names).map(key).collect();
        KeysInfo { keys, kept: self.0.path.is_some() }
    }

    /// Changes the keys on disk, and then in the kernel. It blocks.
    pub(crate) fn change(
        &self,
        change: impl FnOnce(&mut KeyRing) -> Result<(), KeyRingError>,
    ) -> Result<(), KeyRingError> {
        let _one_at_a_time = self.0.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let ring = self.ring().clone().ok_or(KeyRingError::CustomSecurity)?;
        let mut changed = ring.clone();
        change(&mut changed)?;
        if changed.names().eq(ring.names()) {
            return Ok(());
        }
        if let Some(path) = &self.0.path {
            write_or_roll_back(path, &ring, &changed)?;
        }
        self.0.kernel.set_keys(&changed);
        *self.ring() = Some(changed);
        Ok(())
    }

    fn ring(&self) -> MutexGuard<'_, Option<KeyRing>> {
        self.0.ring.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of sessions that use each key.
    pub(crate) fn measure(&self) -> Metric {
        let peers = self.0.kernel.peers();
        let ring = self.ring();
        let samples = ring.iter().flat_map(KeyRing::names).map(|name| Sample {
            labels: vec![("key".to_owned(), name.to_string())],
            value: number(peers.iter().filter(|peer| peer.keys.first() == Some(&name)).count()),
        });
        let help = "Sessions by the first cookie that the node and its peer share";
        Metric { samples: samples.collect(), ..metric(Kind::Gauge, "key_sessions", help) }
    }
}

const FILE: &str = "keys";
/// Users filter the log of a node by `clusterluck`.
const LOG: &str = "clusterluck::keys";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restart_does_not_apply_a_failed_change() {
        let folder = Path::new("/data");
        let cookie = Cookie::generate().unwrap();
        let previous = KeyRing::new(cookie.clone());
        let changed = KeyRing::new(Cookie::generate().unwrap());
        for steps in 0.. {
            let disk = storage::sim::Disk::new(steps);
            let _entered = disk.mount().enter();
            storage::create_dir_all(folder).unwrap();
            disk.fail_once_after(steps);
            if write_or_roll_back(&folder.join(FILE), &previous, &changed).is_ok() {
                assert!(steps > 2, "the disk has failed too few steps");
                break;
            }
            let loaded = load_keys(cookie.clone(), Some(folder)).unwrap();
            assert!(loaded.names().eq(previous.names()), "step {steps}");
        }
    }
}
