//! Finds the rows of some keys in the archive.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use serde::de::DeserializeOwned;
use shards::rows::Span;
use shards::{Archive, ArchiveError, History, Host, KeyHash, PastRows, Route};
use tokio::time::{Instant, sleep};

use super::{Chosen, Past, PastError, PastKey, headers};
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::rows::collections::elements;
use crate::format::rows::transactions::{Prepared, decision, parse_prepared};
use crate::format::rows::{self, Expiring, Row, turns};
use crate::format::selection::KEY_BYTES_MAX;
use crate::node::Node;

pub(crate) async fn read(
    node: &Arc<Node>,
    host: &Host,
    (kind, chosen): (&str, Chosen<'_>),
    time: SystemTime,
) -> Result<Past, PastError> {
    let unset =
        || ArchiveError::Setting { reason: "this node has none: set `CLUSTERLUCK_ARCHIVE`".to_owned() };
    let archive = host.archive().ok_or_else(unset)?;
    let spans = spans(kind, chosen)?;
    let history = history_until(host, archive, time).await?;
    if history.store() != node.client.store(node.client.deadline(None)).await?.id {
        return Err(ArchiveError::OtherStore { location: archive.to_string(), store: history.store() }.into());
    }
    let in_shard = |route: Route| {
        let own = spans.iter().filter(|(key, _)| key.is_none_or(|key| route.owns(key)));
        own.map(|(_, span)| span.clone()).collect()
    };
    let mut past = history.rows(time, &in_shard).await?;
    finish_prepared(&history, time, &mut past).await?;
    let mut keys = Vec::new();
    for (route, rows) in &past.shards {
        for (row, value) in rows.iter().filter(|(row, _)| row.starts_with(Row::State.prefix())) {
            let key = turns::parse_state(row).ok_or_else(malformed)?;
            if route.owns(KeyHash::of(key.as_str())) {
                let state = decode::<Expiring<Tagged>>(value)?.value;
                keys.push(PastKey {
                    node: Arc::clone(node),
                    rows: collections(&key, &state, rows),
                    key,
                    state,
                });
            }
        }
    }
    keys.sort_by(|one, other| one.key.cmp(&other.key));
    Ok(Past { time: past.time, keys })
}

/// Lists the archive. For a time just after its end, it has the shards upload, and waits for that.
async fn history_until(host: &Host, archive: &Archive, time: SystemTime) -> Result<History, ArchiveError> {
    let began = Instant::now();
    loop {
        let history = archive.history().await?;
        let is_on_its_way = match history.periods().last() {
            Some(last) => time > last.until && time <= last.until + IDLE_LAG && began.elapsed() < IDLE_LAG,
            None => began.elapsed() < FIRST_POINT_WITHIN,
        };
        if !is_on_its_way {
            return Ok(history);
        }
        host.archive_now();
        sleep(Duration::from_secs(1).max(began.elapsed() / 8)).await;
    }
}

/// How the key of a row contains the key of its server.
enum Layout {
    /// It is all that follows the letter.
    Plain,
    /// As [`rows::of_key`] writes it.
    WithLength,
}

/// `None` for the rows that are no part of a key's past.
#[expect(clippy::match_same_arms, reason = "each group has its own reason")]
fn layout(row: Row) -> Option<Layout> {
    match row {
        Row::State | Row::Prepared => Some(Layout::Plain),
        Row::Element => Some(Layout::WithLength),
        // Those of the prepared turns are read afterwards.
        Row::Decision => None,
        // They follow from the state.
        Row::Index | Row::IndexEntry | Row::EntriesOfKey | Row::Garbage | Row::Expiry => None,
        // A key that is put back keeps its present items, receipts, messages and events.
        Row::Item | Row::Due | Row::Failing | Row::Fallback | Row::LatestSet | Row::Mark => None,
        Row::NamedReceipt
        | Row::SlotReceipt
        | Row::Tombstone
        | Row::Outgoing
        | Row::Received
        | Row::StreamHead
        | Row::Backfill
        | Row::Schema
        | Row::Term
        | Row::Event => None,
    }
}

/// Where the rows of the chosen keys are, each with the hash of its key if it is for one key.
fn spans(kind: &str, chosen: Chosen<'_>) -> Result<Vec<(Option<KeyHash>, Span)>, Error> {
    let under = |prefix: Bytes| Span::new(prefix.clone(), rows::end_of(&prefix));
    let mut spans = Vec::new();
    for &row in Row::ALL {
        let Some(layout) = layout(row) else { continue };
        match chosen {
            Chosen::Keys(names) => {
                for name in names {
                    let key = Key::new(kind, name)?;
                    let span = match layout {
                        Layout::Plain => only(ordered::joined(row.prefix(), key.as_str().as_bytes())),
                        Layout::WithLength => under(rows::of_key(row, &key, &[])),
                    };
                    spans.push((Some(KeyHash::of(key.as_str())), span));
                }
            }
            Chosen::Prefix(prefix) => {
                Key::new(kind, "any")?;
                let prefix = format!("{kind}/{prefix}");
                let after =
                    |length: &[u8]| (None, under([row.prefix(), length, prefix.as_bytes()].concat().into()));
                match layout {
                    Layout::Plain => spans.push(after(&[])),
                    Layout::WithLength => {
                        spans.extend((0..=KEY_BYTES_MAX).map(|length| after(&length.to_be_bytes())));
                    }
                }
            }
        }
    }
    Ok(spans)
}

/// Applies the prepared turns whose transactions had committed, as a restored store would.
async fn finish_prepared(history: &History, time: SystemTime, past: &mut PastRows) -> Result<(), PastError> {
    let mut turns = Vec::new();
    for (route, rows) in &past.shards {
        for (_, value) in rows.iter().filter(|(row, _)| parse_prepared(row).is_some()) {
            turns.push((*route, decode::<Prepared>(value)?));
        }
    }
    let of_home = |route: Route| {
        let attempts =
            turns.iter().map(|(_, turn)| turn.attempt).filter(|attempt| attempt.home == route.shard);
        attempts.map(|attempt| only(decision(attempt.id))).collect()
    };
    let homes = history.rows(time, &of_home).await?.shards;
    let decisions = BTreeSet::from_iter(homes.into_values().flat_map(BTreeMap::into_keys));
    for (route, turn) in turns.into_iter().filter(|(_, turn)| decisions.contains(&decision(turn.attempt.id)))
    {
        netkernel::host::reached("a past key was in a committed transaction");
        let rows = past.shards.entry(route).or_default();
        for (row, value) in turn.record.writes {
            match value {
                Some(value) => rows.insert(row, value),
                None => rows.remove(&row),
            };
        }
    }
    Ok(())
}

/// The rows of a state's collections, without any that were waiting to be deleted.
fn collections(
    key: &Key,
    state: &Tagged,
    rows: &BTreeMap<Bytes, Bytes>,
) -> BTreeMap<u64, Vec<(Bytes, Bytes)>> {
    let mut collections = BTreeMap::new();
    for header in headers(state).into_values().filter(|header| header.id() > 0) {
        let (prefix, mut span) = (elements(key, header.id()), ordered::all());
        header.clamp(&mut span);
        let Span { from, until, .. } = ordered::under(&prefix, &span);
        let own = rows.range(from..).take_while(|(row, _)| **row < until);
        collections.insert(
            header.id(),
            own.map(|(row, value)| (row.slice(prefix.len()..), value.clone())).collect(),
        );
    }
    collections
}

fn only(row: Bytes) -> Span {
    let until = rows::after(&row);
    Span::new(row, until)
}

fn decode<T: DeserializeOwned>(value: &[u8]) -> Result<T, Error> {
    postcard::from_bytes(value).map_err(|_| malformed())
}

fn malformed() -> Error {
    Error::invalid("the archive has a row that this release cannot read")
}

/// An idle store uploads once a minute.
const IDLE_LAG: Duration = Duration::from_secs(70);
/// Of a small store whose archive has just begun.
const FIRST_POINT_WITHIN: Duration = Duration::from_secs(10);
