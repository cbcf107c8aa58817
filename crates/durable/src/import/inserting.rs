//! Commits the new keys of an import that have no rows in collections.
//!
//! Such a key is written at once, as an expired one is deleted: it has no task that could know its state. A receipt for each would
//! triple the writes. So several commit together, and the receipt of the first one has the [marks](ImportRow::mark) of all.

use bytes::Bytes;
use keyed::Key;
use shards::encode;

use super::reading::Imported;
use super::{ImportRow, Shard, Stop};
use crate::format::rows::transactions::{StateFate, TurnRecord};
use crate::format::rows::turns::{self, Receipt};
use crate::format::rows::{self, Expiring, Write};
use crate::leader::{Cached, State};
use crate::schedule;

pub(super) struct New<'a> {
    pub(super) key: &'a Key,
    pub(super) row: &'a ImportRow,
    pub(super) state: &'a Imported,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Inserted {
    Now,
    /// By an earlier attempt of this batch.
    Before,
    Exists,
    /// The key has a task or a prepared turn, which may be creating its state.
    Busy,
}

impl Shard<'_> {
    pub(super) async fn insert_all(&self, rows: &[New<'_>]) -> Result<Vec<Inserted>, Stop> {
        let (mut results, mut applied) = (Vec::with_capacity(rows.len()), Vec::new());
        while let Some(first) = rows.get(results.len()) {
            // A retry has the same rows, so it meets each receipt before the other rows that this names.
            if !applied.contains(&first.row.mark()) {
                applied = self.applied(first.key, first.row).await?;
            }
            if applied.contains(&first.row.mark()) {
                results.push(Inserted::Before);
                continue;
            }
            let rest = &rows[results.len()..];
            let mut bytes = 0;
            let fits = |new: &&New<'_>| {
                bytes += new.state.bytes();
                bytes <= GROUP_BYTES
            };
            let count = rest.iter().take(GROUP_ROWS).take_while(fits).count().max(1);
            results.extend(self.insert_group(&rest[..count]).await?);
        }
        Ok(results)
    }

    async fn insert_group(&self, group: &[New<'_>]) -> Result<Vec<Inserted>, Stop> {
        let leader = self.leader;
        tokio::task::coop::consume_budget().await;
        leader.room().await;
        let now_ms = leader.state().gate.time_ms();
        let records = Vec::from_iter(group.iter().map(|new| self.record(new, now_ms)));
        let read = |state: &State, cached: &Cached<'_>| {
            let of_key = |(new, (row, record)): (&New<'_>, &(Bytes, TurnRecord))| {
                Ok((cached.bytes(row)?.is_some(), record.read_replaced(state, cached, new.key)?))
            };
            group.iter().zip(&records).map(of_key).collect::<Result<Vec<_>, _>>()
        };
        let (mut state, found) = leader.lock_with(read).await?;
        let state = &mut *state;
        let (mut writes, mut releases) = (Vec::new(), Vec::new());
        let (mut results, mut marks) = (Vec::new(), Vec::new());
        for (at, ((_, record), (exists, replaced))) in records.into_iter().zip(found).enumerate() {
            let New { key, row, .. } = group[at];
            let is_repeated = at > 0 && group[at - 1].key == key;
            if state.mailboxes.activity(key).is_some() || state.locks.contains(key) || is_repeated {
                results.push(Inserted::Busy);
            } else if exists {
                results.push(Inserted::Exists);
            } else {
                let planned = record.plan_admitted(leader, state, (key, &replaced));
                planned.apply(leader, state, (&mut writes, &mut releases));
                results.push(Inserted::Now);
                marks.push(row.mark());
            }
            // The row with the receipt is always among its marks.
            if marks.is_empty() {
                break;
            }
        }
        if !marks.is_empty() {
            writes.extend(self.receipt(&group[0], &marks, now_ms).into_iter().flatten());
            leader.submit(state, writes, releases);
        }
        Ok(results)
    }

    /// The row of a key's state, and the record that creates it.
    fn record(&self, New { key, state, .. }: &New<'_>, now_ms: u64) -> (Bytes, TurnRecord) {
        let (row, mut record) = (turns::state(key.as_str()), TurnRecord::default());
        let life_ms = self.kind.options().delete_after.map(schedule::milliseconds);
        let expires_ms = life_ms.map(|life_ms| now_ms.saturating_add(life_ms / 8));
        if let Some((used_ms, life_ms)) = expires_ms.zip(life_ms) {
            record.writes.push((rows::expiry(used_ms.saturating_add(life_ms), &row), Some(Bytes::new())));
        }
        record.writes.push((row.clone(), Some(encode(&Expiring { expires_ms, value: &state.state }))));
        record.fate =
            StateFate::Written { is_new: true, version: self.kind.version(), indexed: state.indexed.clone() };
        (row, record)
    }

    fn receipt(&self, first: &New<'_>, marks: &[u64], now_ms: u64) -> Option<[Write; 2]> {
        let row = (!first.row.id.is_empty()).then(|| turns::named_receipt(first.key, &first.row.id))?;
        let expires_ms = now_ms + schedule::milliseconds(self.kind.options().idempotency_ttl);
        let receipt = Expiring { expires_ms: Some(expires_ms), value: Receipt::of_marks(marks) };
        Some([(rows::expiry(expires_ms, &row), Some(Bytes::new())), (row, Some(encode(&receipt)))])
    }
}

/// The leader's lock is held for all of them.
const GROUP_ROWS: usize = 64;
/// Of their states and their values in indexes. They must fit into one entry of the log, also with a feed.
const GROUP_BYTES: usize = 64 << 10;
