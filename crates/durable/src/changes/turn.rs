//! Adds the changes of a turn to the feeds of its kind. That needs none of the program's code.

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::{Unread, encode};

use super::header_in;
use crate::format::encoding::ordered;
use crate::format::rows::changes::{Backfill, StoredChange, Subject, backfill};
use crate::format::rows::collections::{Header, elements};
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{self, Write};
use crate::format::wire::TURN_BYTES_MAX;
use crate::leader::{Cached, Leader, State};
use crate::streams::leader::Planned;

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

/// What the feeds of a key's collections need to know about it before a turn.
#[derive(Default)]
pub(crate) struct Before {
    /// The value of its `S` row.
    state: Option<Bytes>,
    /// What earlier turns have left for the background, by feed. It is read only for a large turn.
    backfills: Vec<(String, Backfill)>,
}

/// The changes of one turn in one feed.
#[derive(Default)]
struct TurnChanges {
    now: Vec<StoredChange>,
    later: Option<Backfill>,
}

impl Before {
    pub(crate) fn read(
        state: &State,
        cached: &Cached<'_>,
        key: &Key,
        writes: &[Write],
    ) -> Result<Self, Unread> {
        let mut before = Self::default();
        for (name, ..) in state.streams.feeds_of(key.kind()).filter(|(_, subject, _)| subject.field.is_some())
        {
            before.state = cached.bytes(&state_row(key.as_str()))?;
            if is_large(key, writes) {
                before
                    .backfills
                    .extend(cached.get(&backfill(name, key))?.map(|rest| (name.to_owned(), rest)));
            }
        }
        Ok(before)
    }
}

/// Plans the changes. It turns off the feeds that this build does not have.
pub(crate) fn plan(leader: &Leader, state: &State, key: &Key, outcome: Outcome<'_>, planned: &mut Planned) {
    for (name, Subject { field, .. }, head) in state.streams.feeds_of(key.kind()) {
        // Without the kind, a leader only deletes keys, and finishes the turns that others have prepared.
        if leader.node.stream(name).is_none() && leader.node.kind(key.kind()).is_ok() {
            host::reached("a build without a feed turns it off");
            let mut head = head.clone();
            head.feed_mut().epoch = None;
            planned.set_head(name, head);
            continue;
        }
        let changes = match (outcome, field) {
            (Outcome::Deleted, _) => TurnChanges { now: vec![StoredChange::Deleted], later: None },
            (Outcome::Written { writes, .. }, None) => of_state(key, writes),
            (Outcome::Written { writes, before }, Some(field)) => {
                let old = before.state.as_ref().and_then(|row| header_in(row, field));
                let new = new_state(key, writes).and_then(|row| header_in(row, field));
                if new.is_none() {
                    planned.misfit = Some(format!("it has no collection `{field}` for the feed `{name}`"));
                }
                let earlier = before.backfills.iter().find(|(feed, _)| feed == name).map(|(_, rest)| rest);
                let taken_bytes = shards::rows::size(&planned.writes);
                let mut changes = of_rows(key, writes, (old, new), taken_bytes);
                changes.later = changes.later.map(|later| earlier.into_iter().fold(later, Backfill::union));
                changes
            }
        };
        if changes.now.is_empty() && changes.later.is_none() {
            continue;
        }
        let mut head = head.clone();
        for change in &changes.now {
            planned.writes.push(head.append_change(name, key, change));
        }
        if let Some(later) = changes.later {
            planned.writes.push((backfill(name, key), Some(encode(&later))));
            planned.has_backfill = true;
        }
        planned.set_head(name, head);
    }
}

fn new_state<'a>(key: &Key, writes: &'a [Write]) -> Option<&'a Bytes> {
    let row = state_row(key.as_str());
    writes.iter().rfind(|(written, _)| *written == row)?.1.as_ref()
}

fn of_state(key: &Key, writes: &[Write]) -> TurnChanges {
    match new_state(key, writes).filter(|_| !is_large(key, writes)) {
        Some(value) => TurnChanges { now: vec![StoredChange::State(value.clone())], later: None },
        None => TurnChanges { now: Vec::new(), later: Some(everything()) },
    }
}

/// `old` and `new` are the collection before and after the turn, whose other events have `taken_bytes`.
fn of_rows(
    key: &Key,
    writes: &[Write],
    (old, new): (Option<Header>, Option<Header>),
    taken_bytes: usize,
) -> TurnChanges {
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
    if is_replaced && (!removed.is_empty() || stored.len() as u64 != new.len()) {
        changes.later = Some(everything());
        return changes;
    }
    // The background sees only the rows that exist.
    if !removed.is_empty()
        && shards::rows::size(writes) + taken_bytes + event_bytes(key, &removed) > REMOVING_TURN_BYTES
    {
        return TurnChanges { now: vec![StoredChange::Deleted], later: Some(everything()) };
    }
    changes.now.extend(removed.into_iter().map(|(row, _)| StoredChange::Removed { row }));
    if is_large(key, writes) {
        let keys = || stored.iter().map(|(row, _)| row);
        let ends = keys().min().zip(keys().max());
        changes.later = ends.map(|(first, last)| Backfill { from: first.clone(), until: rows::after(last) });
    } else {
        let stored =
            stored.into_iter().filter_map(|(row, value)| Some(StoredChange::Set { row, value: value? }));
        changes.now.extend(stored);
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

fn everything() -> Backfill {
    let span = ordered::all();
    Backfill { from: span.from, until: span.until }
}

/// Whether a turn leaves its states and rows for the background.
fn is_large(key: &Key, writes: &[Write]) -> bool {
    shards::rows::size(writes) + event_bytes(key, writes) > TURN_BYTES.get()
}

/// About the size of an event for each of these writes.
fn event_bytes(key: &Key, writes: &[Write]) -> usize {
    shards::rows::size(writes) + writes.len() * (EVENT_BYTES + key.as_str().len() + key.kind().len())
}

/// A turn's rows and their changes together. Half of a turn's limit, so that declaring a feed makes no state too large.
pub(super) const TURN_BYTES: Limit = Limit::new("bytes of a turn with its changes", 512 << 10, 600);
/// It leaves room for a turn's receipt and its messages.
const REMOVING_TURN_BYTES: usize = TURN_BYTES_MAX / 8 * 7;
/// What an event takes besides the keys and the value, with the usual name of a field.
const EVENT_BYTES: usize = 64;
