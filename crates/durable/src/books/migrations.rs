//! The passes over the keys of a kind that operators have asked this leader for.
//!
//! A pass lasts for one term, so no other build writes during it. The next leader begins again, and skips what is converted.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use keyed::Key;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::format::migration::{Migrate, Migration};

#[derive(Default)]
pub(crate) struct Migrations {
    /// By their kind, and whether they only count.
    passes: BTreeMap<(String, bool), Pass>,
    last_id: u64,
    /// A pass was polled or has ended.
    changed: Arc<Notify>,
}

pub(crate) struct Pass {
    id: u64,
    pub(crate) progress: Migration,
    pub(crate) polled: Instant,
    /// The commands that have polled it before its end.
    runs: VecDeque<u64>,
    /// While it converts a page: the keys that have changed since it has read them.
    pub(crate) changed_keys: Option<BTreeSet<Key>>,
}

/// Names a pass for its task.
#[derive(Clone)]
pub(crate) struct PassId {
    pub(crate) kind: String,
    pub(crate) only_counts: bool,
    id: u64,
}

impl Migrations {
    /// Returns the pass of a command, and whether that is new and needs a task.
    pub(crate) fn poll(&mut self, Migrate { kind, run, only_counts }: Migrate) -> (PassId, bool) {
        self.changed.notify_waiters();
        let name = (kind.clone(), only_counts);
        // A key that has failed may have been repaired since.
        let is_usable = |pass: &&mut Pass| {
            pass.runs.contains(&run) || (!pass.progress.is_done && pass.progress.failed == 0)
        };
        if let Some(pass) = self.passes.get_mut(&name).filter(is_usable) {
            pass.polled = Instant::now();
            if !pass.runs.contains(&run) {
                pass.runs.push_front(run);
                pass.runs.truncate(RUNS_MAX);
            }
            return (PassId { kind, only_counts, id: pass.id }, false);
        }
        self.last_id += 1;
        // The commands that still poll the old pass get the new one, so they cannot replace each other's for ever.
        let mut runs = self.passes.remove(&name).map_or_default(|old| old.runs);
        runs.push_front(run);
        runs.truncate(RUNS_MAX);
        let (id, progress) = (self.last_id, Migration::default());
        self.passes.insert(name, Pass { id, progress, polled: Instant::now(), runs, changed_keys: None });
        (PassId { kind, only_counts, id }, true)
    }

    /// `None` if it was replaced or cancelled.
    pub(crate) fn get(&mut self, PassId { kind, only_counts, id }: &PassId) -> Option<&mut Pass> {
        self.passes.get_mut(&(kind.clone(), *only_counts)).filter(|pass| pass.id == *id)
    }

    pub(crate) fn changed(&self) -> Arc<Notify> {
        Arc::clone(&self.changed)
    }

    pub(crate) fn note_change(&mut self, key: &Key) {
        let passes = self.passes.iter_mut().filter(|((kind, _), _)| kind == key.kind());
        for changed in passes.filter_map(|(_, pass)| pass.changed_keys.as_mut()) {
            changed.insert(key.clone());
        }
    }

    /// An old value has come back, perhaps behind a pass.
    pub(crate) fn cancel(&mut self, kind: &str) {
        self.passes.retain(|(known, _), _| known != kind);
        self.changed.notify_waiters();
    }
}

const RUNS_MAX: usize = 16;
