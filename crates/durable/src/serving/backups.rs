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

use std::sync::Arc;
use std::time::Duration;

use netkernel::Responder;
use netkernel::host::Limit;
use shards::Broken;
use shards::rows::{Page, Span};

use crate::books::Release;
use crate::error::Error;
use crate::format::wire::{BackupStep, Reply};
use crate::leader::Leader;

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
/// Well below the default timeout of a call.
const HOLD_MAX: Duration = Duration::from_secs(2);
const PAGE_ROWS: Limit = Limit::new("rows of a page of a backup", 4_096, 1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::wire::Operation;
    use crate::serving::testing::with_leader;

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
