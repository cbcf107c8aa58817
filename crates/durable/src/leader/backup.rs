//! A leader's part of a backup.
//!
//! All shards refuse each other's messages from before the first snapshot until after the last. Then a message that a snapshot has
//! received was also sent in one, and a message that has left an outbox was also received. So each is in the backup exactly once.

use std::sync::Arc;
use std::time::Duration;

use netkernel::Responder;
use shards::{Broken, Snapshot};
use tokio::time::Instant;

use super::{Leader, State};
use crate::error::Error;
use crate::wire::{BackupStep, Reply};

pub(super) struct Backup {
    id: u64,
    is_paused: bool,
    snapshot: Option<Snapshot>,
    /// When the backup is abandoned, unless its next step arrives before.
    deadline: Instant,
}

/// Whether messages from other shards have to wait. A pause that lasts too long fails its backup.
pub(super) fn is_paused(state: &mut State) -> bool {
    state.backup.take_if(|backup| backup.deadline <= Instant::now());
    state.backup.as_ref().is_some_and(|backup| backup.is_paused)
}

/// Every step may be retried.
pub(super) fn step(leader: &Arc<Leader>, id: u64, step: BackupStep, responder: Responder) {
    let mut state = leader.state();
    is_paused(&mut state);
    if state.backup.is_none() && matches!(step, BackupStep::Pause) {
        let deadline = Instant::now() + PAUSE_MAX;
        state.backup = Some(Backup { id, is_paused: true, snapshot: None, deadline });
        leader.spawn(release_when_abandoned(Arc::clone(leader), id));
    }
    let Some(backup) = state.backup.as_mut().filter(|backup| backup.id == id) else {
        let reason = if state.backup.is_some() { "another backup is running" } else { INTERRUPTED };
        drop(state);
        return Reply::Failed(Error::unavailable(reason)).send(responder);
    };
    match (step, backup.snapshot.clone()) {
        (BackupStep::Pause, _) | (BackupStep::Open, Some(_)) => {}
        (BackupStep::Open, None) => backup.snapshot = Some(leader.term.snapshot()),
        (BackupStep::Resume, _) => (backup.is_paused, backup.deadline) = (false, Instant::now() + IDLE_MAX),
        (BackupStep::Close, _) => state.backup = None,
        (BackupStep::Read(from, until), snapshot) => {
            backup.deadline = Instant::now() + IDLE_MAX;
            drop(state);
            leader.spawn(async move {
                let reply = match snapshot {
                    Some(snapshot) => Reply::done(&snapshot.scan(from, until, PAGE_ROWS).await?),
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
        let deadline = {
            let mut state = leader.state();
            is_paused(&mut state);
            state.backup.as_ref().filter(|backup| backup.id == id).map(|backup| backup.deadline)
        };
        let Some(deadline) = deadline else { return Ok(()) };
        tokio::time::sleep_until(deadline).await;
    }
}

const INTERRUPTED: &str = "the backup was interrupted by a change of leader or a long pause; start it again";
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A reader takes the shards in turn, and renews them all meanwhile.
const IDLE_MAX: Duration = Duration::from_secs(120);
const PAGE_ROWS: usize = 4_096;
