//! Finds the items that stay due. It reads only the rows, so it also finds an item that the timers or its key have lost track of.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use shards::Broken;
use shards::rows::Span;
use tokio::time::Instant;

use crate::books::problems::Overdue;
use crate::format::rows::reminders::{SET_ASIDE, due, message, parse_scheduled, scheduled};
use crate::format::rows::{end_of, parse_index};
use crate::leader::Leader;
use crate::status::{DueItem, REPORTED_MAX};

/// It measures the wait itself. A due time also lies far back after an outage or a jump of the clock, or if a turn has chosen so.
pub(crate) async fn watch(leader: Arc<Leader>) -> Result<(), Broken> {
    let mut watched = BTreeMap::<Bytes, (DueItem, Instant)>::new();
    loop {
        let pause = if leader.state().overdue.0.is_empty() { PERIOD } else { PERIOD_WHILE_OVERDUE };
        tokio::time::sleep(pause).await;
        for (index, seen) in std::mem::take(&mut watched) {
            if index < future(&leader) && leader.read(|cached| cached.bytes(&index)).await?.is_some() {
                watched.insert(index, seen);
            }
        }
        for item in sample(&leader).await? {
            if watched.len() < WATCHED_MAX {
                watched.entry(item.index.clone()).or_insert((item, Instant::now()));
            }
        }
        let overdue = watched.values().filter(|(_, since)| since.elapsed() >= OVERDUE);
        leader.state().overdue = Overdue(overdue.take(REPORTED_MAX).cloned().collect());
    }
}

/// The first message of some inboxes, the reminders that have been due longest, and the one that became due last.
pub(crate) async fn sample(leader: &Leader) -> Result<Vec<DueItem>, Broken> {
    let health = &leader.term.health;
    let mut found = first_messages(leader).await?;
    let mut span = Span::new(due(1, &[]), future(leader));
    let enough = found.len() + SAMPLED;
    while !span.is_empty() && found.len() < enough {
        let page = leader.read(|cached| cached.scan(&span.from, &span.until, PAGE_ROWS)).await?;
        found.extend(page.rows.into_iter().map(|(index, _)| index));
        span.advance(page.next);
    }
    // In a backlog that moves, only the last one shows how long they wait.
    span.is_reverse = true;
    let mut last = None;
    while !span.is_empty() && last.is_none() {
        let reading = leader.state().gate.read(span.clone(), PAGE_ROWS);
        let page = reading.page().await?;
        last = page.rows.into_iter().next().map(|(index, _)| index);
        span.advance(page.next);
    }
    let last = last.or_else(|| found.pop());
    found.truncate(enough);
    found.into_iter().chain(last).map(|index| health.parsed(item(index))).collect()
}

/// Their rows in the index. A message that waits behind another is not due.
async fn first_messages(leader: &Leader) -> Result<Vec<Bytes>, Broken> {
    let health = &leader.term.health;
    let mut found = Vec::new();
    let mut from = due(0, &[]);
    for _ in 0..SAMPLED {
        let Some((index, _)) = leader.first(from, &due(1, &[])).await? else { break };
        let (_, row) = health.parsed(parse_index(&index))?;
        let (key, _) = health.parsed(parse_scheduled(&row))?;
        from = due(0, &end_of(&scheduled(&key)));
        if leader.first(message(&key, 0), &row).await?.is_none() {
            found.push(index);
        }
    }
    Ok(found)
}

/// The first row of the index that is not due.
fn future(leader: &Leader) -> Bytes {
    due(leader.term.clock.now().earliest_ms.saturating_add(1), &[])
}

fn item(index: Bytes) -> Option<DueItem> {
    let (_, row) = parse_index(&index)?;
    let (key, name) = parse_scheduled(&row)?;
    let reminder = name.filter(|name| !name.starts_with(SET_ASIDE)).map(str::to_owned);
    Some(DueItem { key: key.to_string(), reminder, index })
}

/// As long as a consumer may stall.
const OVERDUE: Duration = Duration::from_secs(30);
const PERIOD: Duration = Duration::from_secs(10);
/// The report ends soon after its cause.
const PERIOD_WHILE_OVERDUE: Duration = Duration::from_secs(1);
const SAMPLED: usize = 64;
const WATCHED_MAX: usize = 4 * SAMPLED;
const PAGE_ROWS: usize = 256;

#[cfg(test)]
mod tests {
    use genserver::Tagged;
    use tokio::time::sleep;

    use super::*;
    use crate::format::rows::reminders::{NEVER_MS, Scheduled, reminder, reschedule};
    use crate::serving::testing::{key_in, with_leader};

    #[test]
    fn items_that_nothing_wakes_are_reported_until_they_have_had_their_turn() {
        with_leader(async |leader, _| {
            sleep(PERIOD / 2).await;
            let [lost, held] = ["lost", "held"].map(|kind| key_in(leader, 0, kind));
            let mut writes = Vec::new();
            for (row, due_ms) in [
                (reminder(&lost, "due"), 5),
                (reminder(&lost, "later"), NEVER_MS),
                (message(&lost, 1), 0),
                (message(&lost, 2), 0),
                (message(&held, 3), NEVER_MS),
                (message(&held, 4), 0),
            ] {
                let sent = Tagged { tag: "m".to_owned(), version: 1, body: Bytes::new() };
                reschedule(&mut writes, row, None, Some(&Scheduled::once(due_ms, sent)));
            }
            leader.write(writes).await;
            let reported = || {
                let overdue = leader.state().overdue.0.clone();
                Vec::from_iter(overdue.into_iter().map(|(item, _)| (item.key, item.reminder)))
            };
            sleep(OVERDUE).await;
            assert_eq!(reported(), []);
            sleep(PERIOD).await;
            assert_eq!(reported(), [(lost.to_string(), None), (lost.to_string(), Some("due".to_owned()))]);
            leader.state().timers.expect_due(0);
            sleep(2 * PERIOD_WHILE_OVERDUE).await;
            assert_eq!(reported(), []);
        });
    }
}
