//! A leader's part of a backup.
//!
//! All shards refuse each other's messages from before the first snapshot until after the last. Then a message that a snapshot has
//! received was also sent in one, and a message that has left an outbox was also received. So each is in the backup exactly once.
//!
//! For that time they also prepare no turns, and a pause begins only when the prepared ones are finished. So no transaction is partly there.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use netkernel::Responder;
use netkernel::host::Limit;
use shards::{Broken, Snapshot};
use tokio::time::Instant;

use crate::error::Error;
use crate::format::rows::end_of;
use crate::format::wire::{BackupStep, Reply};
use crate::leader::Leader;

/// The running backups. Several may run, because the reader of one may have vanished without closing it.
#[derive(Default)]
pub(crate) struct Backups(Vec<Backup>);

struct Backup {
    id: u64,
    is_paused: bool,
    snapshot: Option<Snapshot>,
    /// When the backup is abandoned, unless its next step arrives before.
    deadline: Instant,
}

impl Backups {
    /// Whether messages from other shards have to wait. A pause that lasts too long fails its backup.
    pub(crate) fn is_paused(&mut self) -> bool {
        self.expire();
        self.0.iter().any(|backup| backup.is_paused)
    }

    pub(super) fn is_any(&mut self) -> bool {
        self.expire();
        !self.0.is_empty()
    }

    fn find(&mut self, id: u64) -> Option<&mut Backup> {
        self.expire();
        self.0.iter_mut().find(|backup| backup.id == id)
    }

    /// If too many run, the one that has been silent longest fails.
    fn begin(&mut self, id: u64) {
        self.0.sort_by_key(|backup| Reverse(backup.deadline));
        self.0.truncate(BACKUPS_MAX - 1);
        self.0.push(Backup { id, is_paused: true, snapshot: None, deadline: Instant::now() + PAUSE_MAX });
    }

    fn expire(&mut self) {
        self.0.retain(|backup| backup.deadline > Instant::now());
    }
}

/// Every step may be retried.
pub(crate) fn step(
    leader: &Arc<Leader>,
    (id, trailer): (u64, &[u8]),
    step: BackupStep,
    responder: Responder,
) -> Result<(), Broken> {
    // A reader of 0.1.2 would omit these rows. It copies values with field names, which only later releases can read.
    let has_rows = |letter| {
        leader.state().gate.first(Bytes::from_static(letter), &end_of(letter)).map(|row| row.is_some())
    };
    if trailer.is_empty() && matches!(step, BackupStep::Read(..)) && (has_rows(b"K")? || has_rows(b"U")?) {
        let reason =
            "release 0.1.2 cannot back up collections and streams: upgrade the program that takes the backup";
        Reply::Failed(Error::invalid(reason)).send(responder);
        return Ok(());
    }
    take_step(leader, id, step, responder);
    Ok(())
}

fn take_step(leader: &Arc<Leader>, id: u64, step: BackupStep, responder: Responder) {
    let mut state = leader.state();
    if state.backups.find(id).is_none() && matches!(step, BackupStep::Pause) {
        state.backups.begin(id);
        leader.spawn(release_when_abandoned(Arc::clone(leader), id));
    }
    if let Some(key) = state.locks.any_prepared().filter(|_| matches!(step, BackupStep::Pause)) {
        return Reply::retry(format_args!("`{key}` waits for the outcome of a transaction")).send(responder);
    }
    let Some(backup) = state.backups.find(id) else {
        drop(state);
        return Reply::Failed(Error::unavailable(INTERRUPTED)).send(responder);
    };
    match (step, backup.snapshot.clone()) {
        (BackupStep::Pause, _) | (BackupStep::Open, Some(_)) => {}
        (BackupStep::Open, None) => backup.snapshot = Some(leader.term.snapshot()),
        (BackupStep::Resume, _) => (backup.is_paused, backup.deadline) = (false, Instant::now() + IDLE_MAX),
        (BackupStep::Close, _) => state.backups.0.retain(|backup| backup.id != id),
        (BackupStep::Read(from, until), snapshot) => {
            backup.deadline = Instant::now() + IDLE_MAX;
            drop(state);
            leader.spawn(async move {
                let reply = match snapshot {
                    Some(snapshot) => Reply::done(&snapshot.scan(from, until, PAGE_ROWS.get()).await?),
                    None => Reply::Failed(Error::unavailable(INTERRUPTED)),
                };
                reply.send(responder);
                Ok(())
            });
            return;
        }
    }
    // Through the gate: earlier messages are then committed, and no other leader has accepted any.
    leader.reply(&mut state, responder, Reply::done(&leader.term.generation));
}

/// A snapshot keeps redb from reusing pages, so it must not outlive its reader.
async fn release_when_abandoned(leader: Arc<Leader>, id: u64) -> Result<(), Broken> {
    loop {
        let deadline = leader.state().backups.find(id).map(|backup| backup.deadline);
        let Some(deadline) = deadline else { return Ok(()) };
        tokio::time::sleep_until(deadline).await;
    }
}

const INTERRUPTED: &str =
    "the backup was interrupted by a change of leader, a long pause or newer backups; start it again";
const BACKUPS_MAX: usize = 4;
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A reader takes the shards in turn, and renews them all meanwhile.
const IDLE_MAX: Duration = Duration::from_secs(120);
const PAGE_ROWS: Limit = Limit::new("rows of a page of a backup", 4_096, 1);
