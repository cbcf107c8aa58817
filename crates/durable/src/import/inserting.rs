//! Commits the new keys of an import that have no rows in collections.
//!
//! Such a key is written at once, as an expired one is deleted: it has no task that could know its state. Its receipt commits with it.

use bytes::Bytes;
use keyed::Key;
use shards::encode;

use super::reading::Imported;
use super::{ImportRow, Shard, Stop};
use crate::books::Cached;
use crate::format::rows::transactions::{StateFate, TurnRecord};
use crate::format::rows::turns::{self, Lifetime, Receipt};
use crate::format::rows::{self, Expiring};
use crate::leader::State;
use crate::schedule;

pub(super) struct New<'a> {
    pub(super) key: &'a Key,
    pub(super) row: &'a ImportRow,
    pub(super) state: &'a Imported,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Inserted {
    Now,
    /// By an earlier attempt or import.
    Before,
    Exists,
    /// The key has a task or a prepared turn, which may be creating its state.
    Busy,
}

impl Shard<'_> {
    pub(super) async fn insert_all(&self, rows: &[New<'_>]) -> Result<Vec<Inserted>, Stop> {
        let mut results = Vec::with_capacity(rows.len());
        while results.len() < rows.len() {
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
            let of_key = |(new, record): (&New<'_>, &Record)| {
                let has_receipt =
                    record.receipt.as_ref().map_or(Ok(None), |row| cached.bytes(row))?.is_some();
                let exists = cached.bytes(&record.state)?.is_some();
                Ok((has_receipt, exists, record.turn.read_replaced(state, cached, new.key)?))
            };
            group.iter().zip(&records).map(of_key).collect::<Result<Vec<_>, _>>()
        };
        let (mut state, found) = leader.lock_with(read).await?;
        let state = &mut *state;
        let (mut writes, mut releases, mut results) = (Vec::new(), Vec::new(), Vec::new());
        for (at, (record, (has_receipt, exists, replaced))) in records.into_iter().zip(found).enumerate() {
            let key = group[at].key;
            let is_repeated = at > 0 && group[at - 1].key == key;
            results.push(if has_receipt {
                Inserted::Before
            } else if state.mailboxes.activity(key).is_some() || state.locks.contains(key) || is_repeated {
                Inserted::Busy
            } else if exists {
                Inserted::Exists
            } else {
                record.turn.apply_admitted(leader, state, (key, &replaced), (&mut writes, &mut releases));
                Inserted::Now
            });
        }
        if !writes.is_empty() {
            leader.submit(state, writes, releases);
        }
        Ok(results)
    }

    fn record(&self, New { key, row, state }: &New<'_>, now_ms: u64) -> Record {
        let (state_row, mut turn) = (turns::state(key.as_str()), TurnRecord::default());
        let lifetime = self.kind.options().delete_after.map(|idle| Lifetime::starting_at(now_ms, idle));
        turns::write_state(&mut turn.writes, (state_row.clone(), &state.state), lifetime, None);
        turn.fate =
            StateFate::Written { is_new: true, version: self.kind.version(), indexed: state.indexed.clone() };
        // The command line of 0.1.6 gives an insertion no id.
        let receipt = (!row.id.is_empty()).then(|| turns::named_receipt(key, &row.id));
        if let Some(receipt) = &receipt {
            let expires_ms =
                now_ms.saturating_add(schedule::milliseconds(self.kind.options().idempotency_ttl));
            let value = Receipt { call: 0, reply: Ok(Bytes::new()) };
            turn.writes.push((rows::expiry(expires_ms, receipt), Some(Bytes::new())));
            turn.writes
                .push((receipt.clone(), Some(encode(&Expiring { expires_ms: Some(expires_ms), value }))));
        }
        Record { state: state_row, receipt, turn }
    }
}

/// What creates a key, and the rows of its state and its receipt.
struct Record {
    state: Bytes,
    receipt: Option<Bytes>,
    turn: TurnRecord,
}

/// The leader's lock is held for all of them.
const GROUP_ROWS: usize = 64;
/// Of their states and their values in indexes. They must fit into one entry of the log, also with a feed.
const GROUP_BYTES: usize = 64 << 10;
