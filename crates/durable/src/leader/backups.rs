//! A leader's part of a backup.
//!
//! All shards refuse each other's messages from before the first snapshot until after the last. Then a message that a snapshot has
//! received was also sent in one, and a message that has left an outbox was also received. So each is in the backup exactly once.
//!
//! For that time they also prepare no turns, and a pause begins only when the prepared ones are finished. So no transaction is partly there.
//!
//! Each shard also holds its replies back, from its snapshot until all have theirs. So no caller learns of a write that
//! one snapshot lacks and then makes one that another has: the snapshots are one instant.
//!
//! A snapshot is a [pin](shards::Gate::pin), which every replica keeps. So after the pause any leader can go on with the backup.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use netkernel::Responder;
use netkernel::host::Limit;
use shards::Broken;
use shards::rows::{Page, Span};
use tokio::time::Instant;

use crate::error::Error;
use crate::format::wire::{BackupStep, Reply};
use crate::leader::{Leader, Release};

/// The backups that have begun under this leader. Several may, because the reader of one may have vanished without closing it.
#[derive(Default)]
pub(crate) struct Backups {
    running: Vec<Backup>,
    /// What is committed, and waits for the end of a hold.
    held: Vec<Release>,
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

/// Every step may be retried.
pub(crate) fn step(
    leader: &Arc<Leader>,
    (id, trailer): (u64, &[u8]),
    step: BackupStep,
    responder: Responder,
) {
    match step {
        // That reader would omit collections and streams.
        _ if trailer.is_empty() => Reply::Failed(Error::invalid(OLD_READER)).send(responder),
        BackupStep::Read(from, until) => read(leader, id, Span::new(from, until), responder),
        step => take_step(leader, id, &step, responder),
    }
}

fn take_step(leader: &Arc<Leader>, id: u64, step: &BackupStep, responder: Responder) {
    let state = &mut *leader.state();
    if matches!(step, BackupStep::Pause) {
        if state.backups.find(id).is_none() {
            state.backups.begin(id);
        }
        if let Some(key) = state.locks.any_prepared() {
            return Reply::retry(format_args!("`{key}` waits for the outcome of a transaction"))
                .send(responder);
        }
    }
    match (step, state.backups.find(id)) {
        (BackupStep::Close, _) => {
            state.backups.close(id);
            keep(leader, id, false);
        }
        (_, None) => return Reply::Failed(Error::unavailable(INTERRUPTED)).send(responder),
        (BackupStep::Open | BackupStep::OpenAndHold, Some(backup)) if !backup.is_pinned() => {
            backup.pin();
            leader.spawn(limit_hold(Arc::clone(leader), id));
            state.gate.pin(id);
        }
        (BackupStep::Resume, Some(backup)) => {
            backup.resume();
            keep(leader, id, true);
        }
        _ => {}
    }
    // Through the gate: earlier messages are then committed, and no other leader has accepted any.
    leader.submit(state, Vec::new(), [Release::BackupStep(responder, Reply::done(&leader.term.generation))]);
}

/// Fails a backup whose reader, or another shard, keeps the callers of this one waiting.
async fn limit_hold(leader: Arc<Leader>, id: u64) -> Result<(), Broken> {
    tokio::time::sleep(HOLD_MAX).await;
    leader.state().backups.fail_if_holding(id);
    // Any commit passes what was held.
    leader.write(Vec::new()).await;
    Ok(())
}

fn read(leader: &Arc<Leader>, id: u64, span: Span, responder: Responder) {
    if span.is_empty() {
        keep(leader, id, true);
        return Reply::done(&Page::default()).send(responder);
    }
    let reading = Arc::clone(leader);
    leader.spawn(async move {
        let page = reading.term.read_pinned(id, span, PAGE_ROWS.get()).await;
        // A replica that has it may answer next time.
        page.map_or_else(|| Reply::retry(LOST), |page| Reply::done(&page)).send(responder);
        Ok(())
    });
}

/// Renews the snapshot on all replicas, or drops it.
fn keep(leader: &Arc<Leader>, id: u64, keeps: bool) {
    let asking = Arc::clone(leader);
    leader.spawn(async move {
        asking.term.keep_pinned(id, keeps).await;
        Ok(())
    });
}

const INTERRUPTED: &str =
    "the beginning of the backup was interrupted by a change of leader or a long pause; start it again";
const LOST: &str =
    "the backup was interrupted by restarts of all replicas, a long pause or newer backups; start it again";
const OLD_READER: &str =
    "release 0.1.2 cannot back up this store: upgrade that program to release 0.1.6 or later";
const BACKUPS_MAX: usize = 4;
/// Well below the default timeout of a call.
const HOLD_MAX: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A reader takes the shards in turn, and renews them all meanwhile.
const IDLE_MAX: Duration = Duration::from_secs(120);
const PAGE_ROWS: Limit = Limit::new("rows of a page of a backup", 4_096, 1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::wire::Operation;
    use crate::leader::testing::with_leader;

    #[test]
    fn a_reader_of_0_1_2_is_rejected_with_the_way_to_upgrade() {
        with_leader(async |leader, caller| {
            let without_trailer = |_| Operation::Backup(1, BackupStep::Pause);
            let deadline = caller.0.deadline(None).into_std();
            let sent = caller.0.router.send(leader.term.store.id, 0, &without_trailer, deadline).await;
            assert_eq!(sent.map_err(|failed| failed.error), Err(Error::invalid(OLD_READER)));
        });
    }
}
