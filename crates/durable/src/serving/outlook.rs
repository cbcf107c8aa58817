//! What a leader is doing and will do next, so that a unit test knows how far its clock may jump.

use std::time::Duration;

use shards::Broken;
use tokio::time::Instant;

use super::expiry::EXPIRY_PERIOD;
use crate::format::rows::reminders::{STANDBY_MS, due, parse_scheduled};
use crate::format::rows::{self, Row};
use crate::leader::Leader;
use crate::reminders::overdue;

/// Whether a commit, a message, a transaction or a batch of events is under way.
pub(super) fn is_busy(leader: &Leader) -> bool {
    let state = leader.state();
    state.is_over()
        || !state.gate.is_empty()
        || state.gate.counters.outbox_bytes > 0
        || !state.transactions.is_empty()
        || state.streams.is_consuming()
}

/// When the next reminder, message or expiry is due. That is now, if the rows change while it reads them.
pub(super) async fn next_due(
    leader: &Leader,
    may_be_late: fn(&str, &str) -> bool,
) -> Result<Option<Instant>, Broken> {
    let now = Instant::now();
    if is_busy(leader) {
        return Ok(Some(now));
    }
    let entries = leader.state().gate.totals().entries;
    let reminder = until_reminder(leader, may_be_late).await?;
    let expiry = until_expiry(leader).await?;
    let has_due_items = !overdue::sample(leader).await?.is_empty();
    if has_due_items || is_busy(leader) || leader.state().gate.totals().entries != entries {
        return Ok(Some(now));
    }
    Ok(reminder.into_iter().chain(expiry).min().and_then(|wait| now.checked_add(wait)))
}

async fn until_reminder(
    leader: &Leader,
    may_be_late: fn(&str, &str) -> bool,
) -> Result<Option<Duration>, Broken> {
    let health = &leader.term.health;
    let now_ms = leader.term.clock.now().earliest_ms;
    let end = due(STANDBY_MS, &[]);
    let mut from = due(now_ms + 1, &[]);
    while let Some((index, _)) = leader.first(from, &end).await? {
        let (due_ms, row) = health.parsed(rows::parse_index(&index))?;
        let (key, name) = health.parsed(parse_scheduled(&row))?;
        if name.is_none_or(|name| !may_be_late(key.kind(), name)) {
            return Ok(Some(Duration::from_millis(due_ms - now_ms)));
        }
        from = rows::after(&index);
    }
    Ok(None)
}

async fn until_expiry(leader: &Leader) -> Result<Option<Duration>, Broken> {
    let time_ms = leader.state().gate.time_ms();
    let first = leader.first(rows::expiry(0, &[]), &rows::end_of(Row::Expiry.prefix())).await?;
    let Some((index, _)) = first else { return Ok(None) };
    let (expires_ms, _) = leader.term.health.parsed(rows::parse_index(&index))?;
    // The task that deletes rows runs only once in a period.
    Ok(Some(Duration::from_millis(expires_ms.saturating_sub(time_ms)) + EXPIRY_PERIOD.millis()))
}
