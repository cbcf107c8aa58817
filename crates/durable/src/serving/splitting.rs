//! What a split needs from durable servers: whose rows and operations are whose, and when a leader has no open duties.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use keyed::Key;
use shards::rows::Span;
use shards::{Addressee, Broken, KeyHash, Owner, Owners, Splitting};

use super::Leaders;
use crate::client::transaction::lock_order;
use crate::format::encoding::ordered;
use crate::format::rows::changes::parse_backfill;
use crate::format::rows::indexes::{Registered, parse_registration};
use crate::format::rows::messages::outbox;
use crate::format::rows::turns::parse_tombstone;
use crate::format::rows::{Row, parse_keyed};
use crate::format::wire::{BackupStep, MessagePlace, Operation};
use crate::leader::{Leader, reads};

impl Splitting for Leaders {
    fn owners(&self, rows: &dyn Fn(&[u8]) -> Result<Vec<(Bytes, Bytes)>, Broken>) -> Result<Owners, Broken> {
        let kind_of_index = |(row, value): (Bytes, Bytes)| {
            let id = postcard::from_bytes::<Registered>(&value).ok()?.id;
            Some((id, parse_registration(&row)?.0.to_owned()))
        };
        let kinds = BTreeMap::from_iter(rows(Row::Index.prefix())?.into_iter().filter_map(kind_of_index));
        // A row without a key, such as an entry of a dropped index, is deleted by both halves.
        Ok(Arc::new(move |row| owner(row, &kinds).unwrap_or(Owner::Both)))
    }

    fn addressee(&self, operation: &[u8]) -> Addressee {
        let Ok(operation) = postcard::from_bytes::<Operation>(operation) else { return Addressee::AllKeys };
        let of = |key: &Key| Addressee::Key(KeyHash::of(key.as_str()));
        match &operation {
            // The snapshot of a backup may be older than the split.
            Operation::Prepare { .. }
            | Operation::Finish { .. }
            | Operation::FinishAll(_)
            | Operation::Resolve(_)
            | Operation::Backup(_, BackupStep::Read(..) | BackupStep::Close) => Addressee::Number,
            // A forwarded operation counts as a member's.
            _ if operation.is_internal() => Addressee::AllKeys,
            Operation::Call(call) => of(&call.key),
            Operation::Transact { parts, .. } => {
                let last = lock_order(parts).ok().and_then(|order| order.last().copied());
                last.map_or(Addressee::Number, |last| of(&parts[last].key))
            }
            Operation::Inspect(key)
            | Operation::Inbox(key)
            | Operation::EndTurn(key)
            | Operation::Retry { key: Some(key), .. }
            | Operation::Follow { key, .. }
            | Operation::HasMessage { to: key, place: MessagePlace::Inbox, .. }
            | Operation::HasReceipt { key, .. }
            | Operation::DescribeImport { key, .. }
            | Operation::Settle { key, .. } => of(key),
            Operation::Page { table, .. } | Operation::Count { table, .. } => {
                table.owner().map_or(Addressee::AllKeys, of)
            }
            // The check for readiness reads no key, so a split does not affect it.
            Operation::Scan { prefix, .. } if prefix == crate::client::caller::NO_KIND => Addressee::Number,
            Operation::Deliver { .. }
            | Operation::MergeRegister { .. }
            | Operation::Scan { .. }
            | Operation::Changes { .. }
            | Operation::Backup(..)
            | Operation::Retry { key: None, .. }
            | Operation::Events { .. }
            | Operation::RemoveConsumer { .. }
            | Operation::Catalog
            | Operation::SkipEvent { .. }
            | Operation::HasMessages { .. }
            | Operation::HasMessage { place: MessagePlace::Outbox, .. }
            | Operation::Flush(_)
            | Operation::Import(_)
            | Operation::ReadFeed { .. }
            | Operation::ScanFeed { .. }
            | Operation::Schemas(_)
            | Operation::Migrate(_) => Addressee::AllKeys,
        }
    }
}

/// `kinds` has the kind of each index, by its id.
fn owner(row: &[u8], kinds: &BTreeMap<u64, String>) -> Option<Owner> {
    owner_of(row, kinds, false)
}

/// `is_target`: another row points at this one, which therefore points no further.
fn owner_of(row: &[u8], kinds: &BTreeMap<u64, String>, is_target: bool) -> Option<Owner> {
    let rest = row.get(1..)?;
    let hash = |key| str::from_utf8(key).ok().map(KeyHash::of);
    let pointing_at = |target: &[u8]| {
        let owner = if is_target { None } else { owner_of(target, kinds, true) }?;
        Some(if let Owner::CountedKey(key) = owner { Owner::Key(key) } else { owner })
    };
    match Row::of(row)? {
        Row::State => hash(rest).map(Owner::CountedKey),
        // Only a forced recovery divides a shard that has prepared turns.
        Row::EntriesOfKey | Row::Prepared => hash(rest).map(Owner::Key),
        Row::NamedReceipt | Row::Element | Row::Item | Row::Mark => {
            Some(Owner::Key(KeyHash::of(parse_keyed(row)?.0.as_str())))
        }
        Row::Backfill => Some(Owner::Key(KeyHash::of(parse_backfill(row)?.1.as_str()))),
        Row::Tombstone => Some(Owner::Key(parse_tombstone(row)?.0)),
        Row::Due | Row::Fallback | Row::Expiry => pointing_at(rest.get(size_of::<u64>()..)?),
        Row::Failing | Row::Garbage => pointing_at(rest),
        Row::IndexEntry => {
            let (id, entry) = rest.split_first_chunk()?;
            let (kind, name) = (kinds.get(&u64::from_be_bytes(*id))?, ordered::rest(entry)?);
            Some(Owner::Key(KeyHash::of(&format!("{kind}/{}", str::from_utf8(name).ok()?))))
        }
        // A quiet shard has no outbox, and a home keeps its number.
        Row::Outgoing | Row::Decision => Some(Owner::Parent),
        Row::Index
        | Row::Received
        | Row::LatestSet
        | Row::SlotReceipt
        | Row::StreamHead
        | Row::Event
        | Row::Schema
        | Row::Term => Some(Owner::Both),
    }
}

/// Waits until the turns that are prepared now are finished, the messages that wait now are delivered, and no backup is beginning.
pub(super) async fn duties_done(leader: &Leader) -> Result<(), Broken> {
    let prepared = leader.state().locks.all_prepared();
    let next_number = leader.state().gate.numbers().load(Ordering::Relaxed);
    reads::await_free(leader, prepared).await;
    for target in leader.view().shards().routes() {
        let mut span = Span::new(outbox(target.shard, 0), outbox(target.shard, next_number));
        while !span.is_empty() && leader.state().gate.counters.outbox_bytes > 0 {
            let reading = leader.state().gate.read(span.clone(), 1);
            let page = reading.page().await?;
            match page.rows.is_empty() {
                true => span.advance(page.next),
                false => tokio::time::sleep(DUTY_CHECK).await,
            }
        }
    }
    while leader.state().backups.is_paused() {
        tokio::time::sleep(DUTY_CHECK).await;
    }
    Ok(())
}

const DUTY_CHECK: Duration = Duration::from_millis(20);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::rows::{
        changes, collections, expiry, indexes, messages, reminders, transactions, turns,
    };

    #[test]
    fn every_row_of_a_key_follows_it() {
        let (key, kinds) = (Key::new("carts", "é/\0").unwrap(), BTreeMap::from([(7, "carts".to_owned())]));
        let (state, item) = (turns::state(key.as_str()), reminders::reminder(&key, "x"));
        let entry = |id| indexes::entry(id, &ordered::encode(&("a", 1)).unwrap(), &key);
        let garbage = |from: &[u8]| collections::garbage(from, Bytes::new()).0;
        let hash = KeyHash::of(key.as_str());
        assert_eq!(owner(&state, &kinds), Some(Owner::CountedKey(hash)));
        for row in [
            expiry(1, &state),
            expiry(1, &turns::named_receipt(&key, "i")),
            expiry(1, &turns::tombstone(hash, 3)),
            reminders::due(1, &item),
            reminders::fallback(1, &item),
            reminders::failing(&item),
            reminders::mark(&key),
            changes::backfill("carts/changes", &key),
            garbage(&collections::elements(&key, 0)),
            indexes::of_key(&key),
            transactions::prepared(&key),
            entry(7),
        ] {
            assert_eq!(owner(&row, &kinds), Some(Owner::Key(hash)), "{row:?}");
        }
        let (receipt, received) = (turns::slot_receipt((1, 2)), messages::received(1, 2));
        for row in [entry(8), garbage(&indexes::entries(7)), expiry(1, &receipt), receipt, received] {
            assert_eq!(owner(&row, &kinds).unwrap_or(Owner::Both), Owner::Both, "{row:?}");
        }
    }
}
