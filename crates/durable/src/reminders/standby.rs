//! Reminders that become due when their server is lost. They are ordinary reminders with a due time that never comes.

use std::sync::Arc;
use std::time::Duration;

use keyed::Key;
use shards::Broken;

use crate::format::rows;
use crate::format::rows::reminders::{STANDBY_MS, due, parse_scheduled, reminder};
use crate::leader::mailbox::Advance;
use crate::leader::{Leader, reads};

/// Makes those of earlier leaders due. The timers then wake their keys as there is room.
pub(crate) async fn take_over(leader: Arc<Leader>) -> Result<(), Broken> {
    let prepared = leader.state().locks.standby_reminders();
    for (key, attempt, name) in prepared {
        leader.spawn(advance_prepared(Arc::clone(&leader), (key, attempt), name));
    }
    advance_all(&leader).await
}

/// The reminder of a turn that an earlier leader has prepared exists only once that has committed.
async fn advance_prepared(
    leader: Arc<Leader>,
    (key, attempt): (Key, u64),
    name: String,
) -> Result<(), Broken> {
    reads::await_free(&leader, vec![(key.clone(), attempt)]).await;
    let advance = Advance { from_ms: STANDBY_MS, to_ms: leader.term.clock.now().earliest_ms };
    leader.state().mailboxes.advance(&leader, &key, reminder(&key, &name), advance);
    Ok(())
}

async fn advance_all(leader: &Arc<Leader>) -> Result<(), Broken> {
    let (health, mut next) = (&leader.term.health, Some(due(STANDBY_MS, &[])));
    while let Some(from) = next {
        leader.room().await;
        next = {
            let until = due(STANDBY_MS + 1, &[]);
            let (mut state, page) =
                leader.lock_with(|_, cached| cached.scan(&from, &until, PAGE_ROWS)).await?;
            let advance = Advance { from_ms: STANDBY_MS, to_ms: leader.term.clock.now().earliest_ms };
            for (index, _) in page.rows {
                let (_, row) = health.parsed(rows::parse_index(&index))?;
                let (key, _) = health.parsed(parse_scheduled(&row))?;
                state.mailboxes.advance(leader, &key, row, advance);
            }
            page.next
        };
        if next.is_some() {
            tokio::time::sleep(PAGE_PAUSE).await;
        }
    }
    Ok(())
}

/// After a rollback, so that a turn which always fails is not repeated at full speed.
pub(super) const ROLLBACK_PAUSE_MS: u64 = 250;
const PAGE_ROWS: usize = 256;
const PAGE_PAUSE: Duration = Duration::from_millis(2);
