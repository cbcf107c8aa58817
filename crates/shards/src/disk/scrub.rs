//! The scrub of a node's two databases. `journal.wal` is read only at a start, and verifies itself.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use storage::Scrubber;

use super::health::{Broken, Health};
use crate::sync::locked;

/// It keeps no file locked, so a step may outlast the node.
pub(crate) struct Scrub {
    files: Mutex<Files>,
    health: Health,
    pub(crate) passes: AtomicU64,
    pub(crate) verified_bytes: AtomicU64,
}

struct Files {
    journal: Scrubber,
    state: Scrubber,
    is_journal_done: bool,
}

impl Scrub {
    pub(super) fn new(journal: Scrubber, state: Scrubber, health: Health) -> Self {
        let files = Mutex::new(Files { journal, state, is_journal_done: false });
        Self { files, health, passes: 0.into(), verified_bytes: 0.into() }
    }

    /// Verifies the next pages. Returns whether a pass has ended. It blocks.
    pub(crate) fn step(&self) -> Result<bool, Broken> {
        let files = &mut *locked(&self.files);
        loop {
            let file = if files.is_journal_done { &mut files.state } else { &mut files.journal };
            if let Some(bytes) = file.step().map_err(|error| self.health.fail_file(&error))? {
                self.verified_bytes.fetch_add(bytes, Ordering::Relaxed);
                return Ok(false);
            }
            files.is_journal_done = !files.is_journal_done;
            if !files.is_journal_done {
                self.passes.fetch_add(1, Ordering::Relaxed);
                return Ok(true);
            }
        }
    }

    /// `state.redb` is a new file.
    pub(super) fn follow(&self, state: Scrubber) {
        locked(&self.files).state = state;
    }
}
