//! The pages and counts of a [`Query`](crate::Query). No server is loaded.
//!
//! States and the rows of all keys are read and converted as a feed's [scan] does it.

use std::sync::Arc;

use bytes::Bytes;
use keyed::Key;
use netkernel::{Responder, host};
use shards::rows::{BATCH_BYTES_MAX, Page, Span};
use shards::{Broken, Lookup};
use values::signature::Structure;

use crate::books::Cached;
use crate::changes::scan;
use crate::elements::pages as collections;
use crate::error::Error;
use crate::format::encoding::ordered;
use crate::format::rows::changes::{ScanPosition, StoredChange, Subject};
use crate::format::rows::indexes::Fingerprint;
use crate::format::rows::streams::StoredEvent;
use crate::format::rows::turns::{parse_state, state as state_row};
use crate::format::rows::{self, without_prefix};
use crate::format::schema::field_at;
use crate::format::wire::{Reply, Table};
use crate::indexes::{self, Entries};
use crate::leader::reads::{self, Extent, Found};
use crate::leader::{Leader, State};

/// A page whose values have yet to be converted to the current type.
#[derive(Default)]
struct Listed {
    /// One for each of `values`.
    keys: Vec<Bytes>,
    values: Vec<StoredEvent>,
    next: Option<Bytes>,
    example: Option<Bytes>,
}

/// The trailer has the fingerprint of the caller's function for an index.
pub(crate) fn answer(
    leader: &Arc<Leader>,
    (table, span, extent): (Table, Span, Extent),
    trailer: &[u8],
    responder: Responder,
) {
    let (reading, expected) = (Arc::clone(leader), postcard::from_bytes(trailer).unwrap_or(None));
    match table {
        Table::Collection { key, field } => {
            let find = move |state: &State, cached: &Cached<'_>| {
                collections::page(&reading, (state, cached), &key, &field, span.clone(), extent)
            };
            reads::answer(leader, find, responder);
        }
        Table::Index { kind, name } => {
            let find = move |state: &State, cached: &Cached<'_>| {
                Ok(match indexes::locate(&reading, (state, cached), (&kind, &name), expected)? {
                    Ok(Entries { prefix, example }) => {
                        Found::page_with(state, prefix, &span, extent, example)
                    }
                    Err(reply) => Found::Now(reply),
                })
            };
            reads::answer(leader, find, responder);
        }
        Table::IndexWithStates { .. } | Table::States { .. } | Table::Rows { .. } => {
            leader.spawn(answer_converted(reading, (table, span, extent), expected, responder));
        }
    }
}

async fn answer_converted(
    leader: Arc<Leader>,
    (table, span, extent): (Table, Span, Extent),
    expected: Option<Fingerprint>,
    responder: Responder,
) -> Result<(), Broken> {
    let _place = leader.running_reads.acquire().await;
    leader.room().await;
    if responder.is_cancelled() {
        return Ok(());
    }
    let (kind, limit) = (table.kind(), extent.limit);
    let field = if let Table::Rows { field, .. } = &table { Some(field.as_str()) } else { None };
    let listed = match (table.index(), field) {
        (Some(name), _) => entries_with_states(&leader, (kind, name), expected, &span, limit).await?,
        (None, Some(field)) => rows_of_all_keys(&leader, kind, field, &span, limit).await?,
        (None, None) => Ok(states(&leader, kind, &span, limit).await?),
    };
    let reply = match listed {
        Ok(mut listed) if !extent.only_counts => {
            scan::upgrade(&leader, Subject { kind, field }, &mut listed.values);
            let upgraded = scan::upgrade_foreign(&leader, kind, &mut listed.values);
            match tokio::time::timeout(responder.remaining(), upgraded).await {
                Ok(Ok(())) => listed.into_reply(extent),
                _ => Reply::retry("the kind's class has not upgraded its states"),
            }
        }
        Ok(listed) => listed.into_reply(extent),
        Err(reply) => reply,
    };
    leader.reply(&mut leader.state(), responder, reply);
    Ok(())
}

/// The states are read after the entries, together with those entries again. So an entry that a turn has removed meanwhile is left out.
async fn entries_with_states(
    leader: &Leader,
    (kind, name): (&str, &str),
    expected: Option<Fingerprint>,
    span: &Span,
    limit: usize,
) -> Result<Result<Listed, Reply>, Broken> {
    let locate =
        |state: &State, cached: &Cached<'_>| indexes::locate(leader, (state, cached), (kind, name), expected);
    let (reading, Entries { prefix, example }) = match leader.lock_with(locate).await? {
        (state, Ok(entries)) => (state.gate.read(ordered::under(&entries.prefix, span), limit), entries),
        (_, Err(reply)) => return Ok(Err(reply)),
    };
    let files = reading.files();
    let Page { rows: entries, next } = without_prefix(reading.page().await?, &prefix);
    let owner =
        |(entry, _): &(Bytes, Bytes)| Key::new(kind, str::from_utf8(ordered::rest(entry)?).ok()?).ok();
    let owners: Vec<Key> = leader.term.health.parsed(entries.iter().map(owner).collect())?;
    let lookups = match leader.lock_with(locate).await? {
        (state, Ok(now)) if now.prefix == prefix => {
            let pair = |((entry, value), key): (&(Bytes, Bytes), &Key)| {
                let entry = state.gate.look_up(ordered::joined(&prefix, entry));
                [entry.found_in(&files, value.clone()), state.gate.look_up(state_row(key.as_str()))]
            };
            entries.iter().zip(&owners).flat_map(pair).collect()
        }
        _ => return Ok(Err(Reply::retry("the index is being built again"))),
    };
    let found = Lookup::all(lookups, BATCH_BYTES_MAX).await?;
    let (pairs, _) = found.as_chunks();
    let next = if pairs.len() < entries.len() { Some(span.after(&entries[pairs.len() - 1].0)) } else { next };
    let mut listed = Listed { next, example, ..Listed::default() };
    for (((entry, _), key), pair) in entries.into_iter().zip(owners).zip(pairs) {
        match pair {
            [Some(_), Some(state)] => listed.push(entry, StoredChange::State(state.clone()).event(&key, 0)),
            _ => host::reached("an entry changes while its state is read"),
        }
    }
    Ok(Ok(listed))
}

async fn states(leader: &Leader, kind: &str, span: &Span, limit: usize) -> Result<Listed, Broken> {
    let prefix = state_row(&format!("{kind}/"));
    let row = |bound| {
        first_name_from(bound).map_or_else(|| rows::end_of(&prefix), |name| ordered::joined(&prefix, &name))
    };
    let reading =
        leader.state().gate.read(Span { from: row(&span.from), until: row(&span.until), ..*span }, limit);
    let page = reading.page().await?;
    let place = |row: &Bytes| ordered::text_key(&row[prefix.len()..], &[]);
    let mut listed = Listed { next: page.next.as_ref().map(place), ..Listed::default() };
    for (row, state) in page.rows {
        let key = leader.term.health.parsed(parse_state(&row))?;
        listed.push(place(&row), StoredChange::State(state).event(&key, 0));
    }
    Ok(listed)
}

async fn rows_of_all_keys(
    leader: &Leader,
    kind: &str,
    field: &str,
    span: &Span,
    limit: usize,
) -> Result<Result<Listed, Reply>, Broken> {
    if span.is_reverse {
        return Ok(Err(Reply::Failed(Error::invalid(
            "the rows of all keys can be read only in ascending order",
        ))));
    }
    if lacks_field(leader, kind, field) {
        return Ok(Err(Reply::Failed(Error::invalid(format_args!("`{kind}` has no collection `{field}`")))));
    }
    let Some((name, row)) = ordered::text_key_from(&span.from) else { return Ok(Ok(Listed::default())) };
    let from = ScanPosition { name: name.into(), row: Bytes::copy_from_slice(row) };
    let (subject, until) = (Subject { kind, field: Some(field) }, first_name_from(&span.until));
    let (events, next) = scan::page(leader, subject, (&from, until.as_deref()), (0, limit), true).await?;
    let next = next.map(|next| ordered::text_key(&next.name, &next.row));
    let mut listed = Listed { next, ..Listed::default() };
    for event in events {
        let row = if let Ok(StoredChange::Set { row, .. }) = postcard::from_bytes(&event.value) {
            row
        } else {
            Bytes::new()
        };
        listed.push(ordered::text_key(event.key.name().as_bytes(), &row), event);
    }
    Ok(Ok(listed))
}

/// The first name of a key whose state is not below a bound. `None` if all are.
fn first_name_from(bound: &[u8]) -> Option<Bytes> {
    let (name, rest) = ordered::text_key_from(bound)?;
    Some(if rest.is_empty() { name.into() } else { rows::after(&name) })
}

/// Whether the kind's type shows that it has no such collection. A misspelt name would otherwise have no rows.
fn lacks_field(leader: &Leader, kind: &str, path: &str) -> bool {
    let Ok(kind) = leader.node.kind(kind) else { return false };
    let Some(state) = kind.options().schema.as_ref().map(|schema| &schema.current.structure) else {
        return false;
    };
    let mut part = state;
    for name in path.split('.') {
        match (part.opened(), field_at(part, name)) {
            (_, Some(field)) => part = field,
            (Structure::Struct(_), None) => return true,
            _ => return false,
        }
    }
    // Those may wrap a collection.
    !matches!(
        part.opened(),
        Structure::Log(_) | Structure::Rows(..) | Structure::Any | Structure::Option(_) | Structure::Enum(_)
    )
}

impl Listed {
    fn push(&mut self, key: Bytes, value: StoredEvent) {
        self.keys.push(key);
        self.values.push(value);
    }

    fn into_reply(self, extent: Extent) -> Reply {
        let rows = self.keys.into_iter().zip(self.values).map(|(key, event)| (key, event.value));
        extent.reply(Page { rows: rows.collect(), next: self.next }, self.example)
    }
}
