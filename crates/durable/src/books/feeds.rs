//! Adds the changes of a turn to the feeds of its kind. That needs none of the program's code.

use bytes::Bytes;
use keyed::Key;
use netkernel::host;
use shards::{Unread, encode};

use super::Cached;
use super::streams::{Planned, Streams};
use crate::format::encoding::ordered;
use crate::format::rows::Write;
use crate::format::rows::changes::{Backfill, StoredChange, Subject, backfill};
use crate::format::rows::collections::{Header, elements, header_in};
use crate::format::rows::turns::state as state_row;
use crate::node::Node;

/// What has happened to a key.
#[derive(Clone, Copy)]
pub(crate) enum Outcome<'a> {
    /// `writes` has its new state and rows.
    Written {
        writes: &'a [Write],
        before: &'a Before,
    },
    Deleted,
}

/// The value of a key's `S` row before a turn, if a feed follows one of its collections.
#[derive(Default)]
pub(crate) struct Before(Option<Bytes>);

/// The changes of one turn in one feed.
#[derive(Default)]
struct TurnChanges {
    now: Vec<StoredChange>,
    /// The turn has not seen all the rows that the collection now has.
    needs_backfill: bool,
}

impl Before {
    pub(crate) fn read(streams: &Streams, cached: &Cached<'_>, key: &Key) -> Result<Self, Unread> {
        if streams.feeds_of(key.kind()).any(|(_, subject, _)| subject.field.is_some()) {
            return Ok(Self(cached.bytes(&state_row(key.as_str()))?));
        }
        Ok(Self(None))
    }
}

/// Plans the changes. It turns off the feeds that this build does not have.
pub(crate) fn plan(node: &Node, streams: &Streams, key: &Key, outcome: Outcome<'_>, planned: &mut Planned) {
    for (name, Subject { field, .. }, head) in streams.feeds_of(key.kind()) {
        // Without the kind, a leader only deletes keys, and finishes the turns that others have prepared.
        if node.stream(name).is_none() && node.kind(key.kind()).is_ok() {
            host::reached("a build without a feed turns it off");
            let mut head = head.clone();
            head.feed_mut().epoch = None;
            planned.set_head(name, head);
            continue;
        }
        let changes = match (outcome, field) {
            (Outcome::Deleted, _) => TurnChanges { now: vec![StoredChange::Deleted], needs_backfill: false },
            (Outcome::Written { writes, .. }, None) => {
                let now = Vec::from_iter(new_state(key, writes).cloned().map(StoredChange::State));
                TurnChanges { needs_backfill: now.is_empty(), now }
            }
            (Outcome::Written { writes, before }, Some(field)) => {
                let old = before.0.as_ref().and_then(|row| header_in(row, field));
                let new = new_state(key, writes).and_then(|row| header_in(row, field));
                if new.is_none() {
                    planned.misfit = Some(format!("it has no collection `{field}` for the feed `{name}`"));
                }
                of_rows(key, writes, old, new)
            }
        };
        if changes.now.is_empty() && !changes.needs_backfill {
            continue;
        }
        let mut head = head.clone();
        for change in &changes.now {
            planned.changes.push(head.append_change(name, key, change));
        }
        if changes.needs_backfill {
            let all = ordered::all();
            planned
                .changes
                .push((backfill(name, key), Some(encode(&Backfill { from: all.from, until: all.until }))));
            planned.has_backfill = true;
        }
        planned.set_head(name, head);
    }
}

fn new_state<'a>(key: &Key, writes: &'a [Write]) -> Option<&'a Bytes> {
    let row = state_row(key.as_str());
    writes.iter().rfind(|(written, _)| *written == row)?.1.as_ref()
}

/// `old` and `new` are the collection before and after the turn.
fn of_rows(key: &Key, writes: &[Write], old: Option<Header>, new: Option<Header>) -> TurnChanges {
    let mut changes = TurnChanges::default();
    let is_replaced = old.map(Header::id) != new.map(Header::id);
    match (old, new) {
        (Some(old), _) if is_replaced && old.len() > 0 => changes.now.push(StoredChange::Deleted),
        (Some(Header::Log { first: before, .. }), Some(Header::Log { first, .. }))
            if !is_replaced && first > before =>
        {
            changes.now.push(StoredChange::DroppedBefore(first));
        }
        _ => {}
    }
    let Some(new) = new else { return changes };
    let (stored, removed): (Vec<_>, Vec<_>) =
        written_rows(key, new, writes).into_iter().partition(|(_, value)| value.is_some());
    // It has come from another field, or earlier steps of a put-back have written its rows.
    changes.needs_backfill = is_replaced && (!removed.is_empty() || stored.len() as u64 != new.len());
    if !changes.needs_backfill {
        changes.now.extend(removed.into_iter().chain(stored).map(|(row, value)| match value {
            Some(value) => StoredChange::Set { row, value },
            None => StoredChange::Removed { row },
        }));
    }
    changes
}

/// The writes to a collection, by their ordered keys. A log loses entries only at its beginning, which its header shows.
fn written_rows(key: &Key, header: Header, writes: &[Write]) -> Vec<Write> {
    let prefix = elements(key, header.id());
    let mut span = ordered::all();
    header.clamp(&mut span);
    let own = writes.iter().filter(|(row, _)| row.starts_with(&prefix));
    own.map(|(row, value)| (row.slice(prefix.len()..), value.clone()))
        .filter(|(row, _)| (&span.from..&span.until).contains(&row))
        .collect()
}
