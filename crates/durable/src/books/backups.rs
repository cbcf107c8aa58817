//! The backups that are beginning, and the replies that they hold back.

use std::cmp::Reverse;
use std::time::Duration;

use tokio::time::Instant;

use super::Release;

/// The backups that have begun under this leader. Several may, because the reader of one may have vanished without closing it.
#[derive(Default)]
pub(crate) struct Backups {
    running: Vec<Backup>,
    /// What is committed, and waits for the end of a hold.
    held: Vec<Release>,
}

impl Backups {
    /// Whether messages from other shards have to wait. A pause that lasts too long fails its backup.
    pub(crate) fn is_paused(&mut self) -> bool {
        self.expire();
        self.running.iter().any(|backup| backup.is_paused)
    }

    /// Takes the releases of a commit, and returns those that may run now, in their order.
    pub(crate) fn pass(&mut self, releases: Vec<Release>) -> Vec<Release> {
        if self.running.iter().any(|backup| backup.holds) {
            self.held.extend(releases);
            self.held.extract_if(.., |release| matches!(release, Release::BackupStep(..))).collect()
        } else if self.held.is_empty() {
            releases
        } else {
            self.take_held().into_iter().chain(releases).collect()
        }
    }

    pub(crate) fn take_held(&mut self) -> Vec<Release> {
        std::mem::take(&mut self.held)
    }

    pub(crate) fn find(&mut self, id: u64) -> Option<&mut Backup> {
        self.expire();
        self.running.iter_mut().find(|backup| backup.id == id)
    }

    /// If too many run, the one that has been silent longest fails.
    pub(crate) fn begin(&mut self, id: u64) {
        self.running.sort_by_key(|backup| Reverse(backup.deadline));
        self.running.truncate(BACKUPS_MAX - 1);
        self.running.push(Backup {
            id,
            is_paused: true,
            is_pinned: false,
            holds: false,
            deadline: Instant::now() + PAUSE_MAX,
        });
    }

    fn expire(&mut self) {
        self.running.retain(|backup| backup.deadline > Instant::now());
    }

    pub(crate) fn close(&mut self, id: u64) {
        self.running.retain(|backup| backup.id != id);
    }

    /// Fails a backup that still holds replies back.
    pub(crate) fn fail_if_holding(&mut self, id: u64) {
        self.running.retain(|backup| backup.id != id || !backup.holds);
    }
}

pub(crate) struct Backup {
    id: u64,
    is_paused: bool,
    is_pinned: bool,
    /// Replies wait for it.
    holds: bool,
    /// When the backup is abandoned, unless its next step arrives before.
    deadline: Instant,
}

impl Backup {
    pub(crate) fn is_pinned(&self) -> bool {
        self.is_pinned
    }

    /// Its snapshot is taken now, and replies wait from here on.
    pub(crate) fn pin(&mut self) {
        self.is_pinned = true;
        self.holds = true;
    }

    /// Lets messages and replies pass again.
    pub(crate) fn resume(&mut self) {
        self.is_paused = false;
        self.holds = false;
        self.deadline = Instant::now() + IDLE_MAX;
    }
}

const BACKUPS_MAX: usize = 4;
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A reader takes the shards in turn, and renews them all meanwhile.
const IDLE_MAX: Duration = Duration::from_secs(120);
