//! Adds the changes of a turn to the feeds of its kind. That needs none of the program's code.

use bytes::Bytes;
use keyed::Key;
use netkernel::host::{self, Limit};
use shards::rows::Span;
use shards::{Unread, encode};

use super::header_in;
use crate::format::encoding::ordered;
use crate::format::rows::changes::{Backfill, StoredChange, Subject, backfill};
use crate::format::rows::collections::{Header, elements};
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{self, Write};
use crate::leader::{Cached, Leader, State};
use crate::streams::leader::Planned;

/// What has happened to a key.
#[derive(Clone, Copy)]
pub(crate) enum Outcome<'a> {
    /// `writes` has its new state and rows. `old` is from [`read_old_state`].
    Written {
        writes: &'a [Write],
        old: Option<&'a [u8]>,
    },
    Deleted,
}

/// The changes of one turn in one feed.
#[derive(Default)]
struct TurnChanges {
    now: Vec<StoredChange>,
    /// The rows that a [`Backfill`] adds. Any span stands for the state.
    later: Option<Span>,
}

/// The value of a key's `S` row, if a feed follows one of its collections.
pub(crate) fn read_old_state(state: &State, cached: &Cached<'_>, key: &Key) -> Result<Option<Bytes>, Unread> {
    match state.streams.feeds_of(key.kind()).any(|(_, subject, _)| subject.field.is_some()) {
        true => cached.bytes(&state_row(key.as_str())),
        false => Ok(None),
    }
}

/// Plans the changes. It turns off the feeds that this build does not have.
pub(crate) fn plan(leader: &Leader, state: &State, key: &Key, outcome: Outcome<'_>, planned: &mut Planned) {
    let own_bytes = match outcome {
        Outcome::Written { writes, .. } => shards::rows::size(writes),
        Outcome::Deleted => 0,
    };
    let mut room = TURN_BYTES.get().saturating_sub(own_bytes);
    for (name, Subject { field, .. }, head) in state.streams.feeds_of(key.kind()) {
        let mut head = head.clone();
        // Without the kind, a leader only deletes keys, and finishes the turns that others have prepared.
        if leader.node.stream(name).is_none() && leader.node.kind(key.kind()).is_ok() {
            host::reached("a build without a feed turns it off");
            head.feed_mut().epoch = None;
        } else {
            let changes = match (outcome, field) {
                (Outcome::Deleted, _) => TurnChanges { now: vec![StoredChange::Deleted], later: None },
                (Outcome::Written { writes, .. }, None) => of_state(key, writes, &mut room),
                (Outcome::Written { writes, old }, Some(field)) => {
                    let new = new_state(key, writes).and_then(|row| header_in(row, field));
                    if new.is_none() {
                        planned.misfit =
                            Some(format!("it has no collection `{field}` for the feed `{name}`"));
                    }
                    of_rows(key, writes, (old.and_then(|row| header_in(row, field)), new), &mut room)
                }
            };
            if changes.now.is_empty() && changes.later.is_none() {
                continue;
            }
            for change in &changes.now {
                planned.writes.push(head.append_change(name, key, change));
            }
            if let Some(Span { from, until, .. }) = changes.later {
                let rest = Backfill { feed: name.to_owned(), from, until };
                planned.writes.push((backfill(key, state.gate.next_number()), Some(encode(&rest))));
                planned.has_backfill = true;
            }
        }
        planned.set_head(name, head);
    }
}

fn new_state<'a>(key: &Key, writes: &'a [Write]) -> Option<&'a Bytes> {
    let row = state_row(key.as_str());
    writes.iter().rfind(|(written, _)| *written == row)?.1.as_ref()
}

fn of_state(key: &Key, writes: &[Write], room: &mut usize) -> TurnChanges {
    match new_state(key, writes) {
        Some(value) if take(room, value.len()) => {
            TurnChanges { now: vec![StoredChange::State(value.clone())], later: None }
        }
        _ => TurnChanges { now: Vec::new(), later: Some(ordered::all()) },
    }
}

/// `old` and `new` are the collection before and after the turn.
fn of_rows(
    key: &Key,
    writes: &[Write],
    (old, new): (Option<Header>, Option<Header>),
    room: &mut usize,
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
    let written = written_rows(key, new, writes);
    let has_removals = written.iter().any(|(_, value)| value.is_none());
    let bytes = shards::rows::size(&written) + written.len() * (CHANGE_BYTES + key.as_str().len());
    // It has come from another field, or earlier steps of a put-back have written its rows.
    if is_replaced && (has_removals || written.len() as u64 != new.len()) {
        changes.later = Some(ordered::all());
    } else if take(room, bytes) {
        changes.now.extend(written.into_iter().map(|(row, value)| match value {
            Some(value) => StoredChange::Set { row, value },
            None => StoredChange::Removed { row },
        }));
    } else if has_removals {
        changes = TurnChanges { now: vec![StoredChange::Deleted], later: Some(ordered::all()) };
    } else {
        let keys = || written.iter().map(|(row, _)| row);
        changes.later =
            keys().min().zip(keys().max()).map(|(first, last)| Span::new(first.clone(), rows::after(last)));
    }
    changes
}

/// The writes to a collection, by their ordered keys. A log loses entries only at its beginning, which its header shows.
fn written_rows(key: &Key, header: Header, writes: &[Write]) -> Vec<Write> {
    let prefix = elements(key, header.id());
    let is_map = matches!(header, Header::Map { .. });
    let own = writes.iter().filter(|(row, value)| row.starts_with(&prefix) && (is_map || value.is_some()));
    let mut span = ordered::all();
    header.clamp(&mut span);
    own.map(|(row, value)| (row.slice(prefix.len()..), value.clone()))
        .filter(|(row, _)| (&span.from..&span.until).contains(&row))
        .collect()
}

/// Takes some of the room, if there is enough.
fn take(room: &mut usize, bytes: usize) -> bool {
    let fits = bytes <= *room;
    if fits {
        *room -= bytes;
    }
    fits
}

/// A turn's rows and their changes together. Half of a turn's limit, so that declaring a feed makes no state too large.
pub(super) const TURN_BYTES: Limit = Limit::new("bytes of a turn with its changes", 512 << 10, 400);
/// About what the event of a row takes besides the keys and the value.
const CHANGE_BYTES: usize = 96;
