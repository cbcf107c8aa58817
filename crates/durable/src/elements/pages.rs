//! Reads of a collection that need no turn: pages, and the entries that a follower waits for.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use genserver::Tagged;
use keyed::Key;
use netkernel::Responder;
use shards::Unread;
use shards::rows::Span;

use crate::books::Cached;
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::rows::collections::{Header, elements};
use crate::format::rows::terms::TermId;
use crate::format::rows::turns::state as state_row;
use crate::format::rows::{self, Expiring};
use crate::format::wire::{Entries, Position, Reply};
use crate::leader::reads::{self, Extent, Found, Ready};
use crate::leader::terms::Witnessed;
use crate::leader::{Leader, State};

/// The collection in a field. `None` if it has never been stored.
fn header(
    leader: &Leader,
    (state, cached): (&State, &Cached<'_>),
    key: &Key,
    field: &str,
) -> Result<Result<Option<Header>, Error>, Unread> {
    let Some(Expiring { value: stored, .. }) = cached.get::<Expiring<Tagged>>(&state_row(key.as_str()))?
    else {
        return Ok(Ok(None));
    };
    Ok(state.followers.with_collections(&stored, |collections| {
        if let Some((_, header)) = collections.iter().find(|(path, _)| path == field) {
            return Ok(Some(*header));
        }
        let later_names = state.schemas.later_names(&leader.node, key.kind());
        if let Some(Err(reason)) = later_names.map(|names| names.check_state(&stored)) {
            return Err(Error::invalid(format_args!("`{key}` cannot be read: {reason}")));
        }
        // An older build may have stored the state, whose next turn adds or renames the field.
        let current =
            leader.node.kind(key.kind()).ok().and_then(|kind| kind.collections(&leader.node.system, &stored));
        if let Some((_, header)) = current.iter().flatten().find(|(path, _)| path == field) {
            return Ok(Some(*header).filter(|header| header.id() > 0));
        }
        let fields: BTreeSet<_> =
            collections.iter().chain(current.iter().flatten()).map(|(path, _)| path).collect();
        if fields.is_empty() {
            return Ok(None);
        }
        let fields: Vec<_> = fields.iter().take(FIELDS_SHOWN).map(|path| format!("`{path}`")).collect();
        Err(Error::invalid(format_args!("`{key}` has no collection `{field}`, only {}", fields.join(", "))))
    }))
}

pub(crate) fn page(
    leader: &Leader,
    (state, cached): (&State, &Cached<'_>),
    key: &Key,
    field: &str,
    mut span: Span,
    extent: Extent,
) -> Result<Found, Unread> {
    let header = match header(leader, (state, cached), key, field)? {
        Ok(Some(header)) => header,
        Ok(None) => return Ok(Found::Now(extent.reply(rows::Page::default(), ()))),
        Err(error) => return Ok(Found::Now(Reply::Failed(error))),
    };
    header.clamp(&mut span);
    let prefix = elements(key, header.id());
    let example = match header {
        Header::Map { len: 1.., .. } => any_key(cached, &prefix)?,
        Header::Map { .. } | Header::Log { .. } => None,
    };
    with_known_names(
        Found::page_with(state, prefix, &span, extent, example),
        (leader, state, cached),
        key,
        header.id(),
    )
}

/// Fails a page that has a field under a [later name](crate::later_names), which its caller would read as empty.
fn with_known_names(
    found: Found,
    (leader, state, cached): (&Leader, &State, &Cached<'_>),
    key: &Key,
    id: u64,
) -> Result<Found, Unread> {
    let Some(names) = state.schemas.later_names(&leader.node, key.kind()) else { return Ok(found) };
    let Some(Expiring { value: stored, .. }) = cached.get::<Expiring<Tagged>>(&state_row(key.as_str()))?
    else {
        return Ok(found);
    };
    Ok(found.checking(move |row| names.check_row(&stored, id, row)))
}

/// A key of a map, which shows a caller whether its bounds have the right type.
fn any_key(cached: &Cached<'_>, prefix: &[u8]) -> Result<Option<Bytes>, Unread> {
    let all = ordered::under(prefix, &ordered::all());
    for limit in [1, 32, DELETED_ROWS_MAX] {
        if let Some((row, _)) = cached.scan(&all.from, &all.until, limit)?.rows.first() {
            return Ok(Some(row.slice(prefix.len()..)));
        }
    }
    Ok(None)
}

/// Answers when the log has entries from a position on, or after a while.
pub(crate) fn follow(
    leader: &Arc<Leader>,
    key: Key,
    field: String,
    (from, seen): (Position, Option<TermId>),
    responder: Responder,
) {
    let changed = leader.state().followers.add(&key);
    let waiting = Arc::clone(leader);
    leader.spawn(async move {
        let reader = waiting.witness(seen).await?;
        let none = Reply::done(&Entries { from, values: Vec::new() });
        let find = |state: &State, cached: &Cached<'_>| {
            entries(&waiting, (state, cached), &key, &field, (from, reader))
        };
        let result = reads::await_rows(&waiting, &changed, find, none, responder).await;
        waiting.state().followers.remove(&key, changed);
        result
    });
}

fn entries(
    leader: &Leader,
    (state, cached): (&State, &Cached<'_>),
    key: &Key,
    field: &str,
    (from, reader): (Position, Witnessed),
) -> Result<Ready, Unread> {
    let (id, first, next) = match header(leader, (state, cached), key, field)? {
        Ok(Some(Header::Log { id, first, next })) => (id, first, next),
        Ok(None) => (0, 0, 0),
        Ok(Some(Header::Map { .. })) => {
            return Ok(Some(Found::Now(Reply::Failed(Error::invalid(format_args!("`{field}` is no log"))))));
        }
        Err(error) => return Ok(Some(Found::Now(Reply::Failed(error)))),
    };
    // A restored store keeps the log's id, and gives the numbers after its backup to other entries.
    let log = (id ^ leader.term.store.id).max(1);
    let is_replaced = from.log != 0 && from.log != log;
    if is_replaced || reader.is_lost || from.number < first || from.number > next {
        return Ok(Some(Found::Now(Reply::Failed(Error::Gap { first }))));
    }
    let count = (next - from.number).min(ENTRIES_MAX);
    let span = Span::new(ordered::number(from.number), ordered::number(from.number + count));
    let from = Position { log, ..from };
    let reply = move |values: Vec<Bytes>| Reply::done(&(Entries { from, values }, reader.term));
    let found =
        (count > 0).then(|| Found::dense(state, ordered::under(&elements(key, id), &span), count, reply));
    found.map(|found| with_known_names(found, (leader, state, cached), key, id)).transpose()
}

const ENTRIES_MAX: u64 = 256;
/// A queue may begin with any number of deleted rows, and they are passed under the leader's lock.
const DELETED_ROWS_MAX: usize = 1_024;
const FIELDS_SHOWN: usize = 16;
